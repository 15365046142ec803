"""Filters and sorts the items of a pane, and keeps track of the selected one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar

import msgspec

Item = TypeVar("Item")


class SortOrder(msgspec.Struct, Generic[Item], frozen=True):
    """A way to sort items, with its name for the heading."""

    name: str
    key: Callable[[Item], Any]


def matches(text: str, query: str) -> bool:
    """Return whether a text has all words of a filter, but none of those marked with `!`; case is ignored."""
    text = text.lower()
    return all(
        word[1:] not in text if len(word) > 1 and word[0] == "!" else word in text
        for word in query.lower().split()
    )


class Listing(msgspec.Struct, Generic[Item], kw_only=True):
    """The items of a pane as the user has filtered and sorted them, and the selected item.

    The selected item is remembered by its id, so it stays selected when other items appear, disappear or are
    sorted again. If it disappears itself, the item that takes its place is selected.
    """

    orders: tuple[SortOrder[Item], ...]
    id_of: Callable[[Item], str]
    text_of: Callable[[Item], str]
    """Returns the text that the filter searches."""
    follows: bool = False
    """Select the newest item until the user selects another, as in a log."""
    filter: str = ""
    order: int = 0
    reversed: bool = False
    top: int = 0
    """The index of the first visible item."""
    at: int = 0
    """The index of the selected item."""
    all: Sequence[Item] = ()
    shown: list[Item] = msgspec.field(default_factory=list)
    _selected_id: str = ""
    _preferred_id: str = ""
    """The id of the item that the user selected; while a filter hides it, another one is selected instead."""
    _pinned: bool = False
    """Whether the user selected an item that is not the newest."""

    def put(self, items: Sequence[Item]) -> None:
        """Replace all items. If it is the same sequence object as before, nothing is sorted again."""
        if items is not self.all:
            self.all = items
            self._arrange()

    def set_filter(self, query: str) -> None:
        self.filter = query
        self._arrange(self._preferred_id)

    def sort(self) -> None:
        """Sort by the next order."""
        self.order = (self.order + 1) % len(self.orders)
        self.reversed = False
        self._arrange()

    def reverse(self) -> None:
        self.reversed = not self.reversed
        self._arrange()

    @property
    def selected(self) -> Item | None:
        return self.shown[self.at] if self.shown else None

    def move(self, by: int) -> None:
        """Move the selection by a number of lines, at most to the first or last item."""
        self.select(self.at + by)

    def select(self, index: int) -> None:
        """Select the item at an index, or the nearest one."""
        self.at = max(0, min(index, len(self.shown) - 1))
        self._selected_id = self._preferred_id = self.id_of(self.shown[self.at]) if self.shown else ""
        self._pinned = self.at != self._newest

    def window(self, rows: int) -> list[Item]:
        """Return the items that are visible in a pane with `rows` rows; it scrolls to the selected item."""
        rows = max(1, rows)
        self.top = min(max(self.top, self.at - rows + 1), self.at)
        self.top = max(0, min(self.top, len(self.shown) - rows))
        return self.shown[self.top : self.top + rows]

    @property
    def _newest(self) -> int:
        return 0 if self.reversed else max(0, len(self.shown) - 1)

    def _arrange(self, preferred_id: str = "") -> None:
        """Filter and sort again, then select `preferred_id` if it is visible, or else the same item."""
        items = self.all
        if self.filter:
            items = [item for item in items if matches(self.text_of(item), self.filter)]
        self.shown = sorted(items, key=self.orders[self.order].key, reverse=self.reversed)
        if not self.shown:  # keep the selection: it may be visible again after the next letter of the filter
            self.at = 0
        elif self.follows and not self._pinned:
            self.select(self._newest)
        else:
            ids = [self.id_of(item) for item in self.shown]
            wanted = next((one for one in (preferred_id, self._selected_id) if one and one in ids), "")
            self.at = ids.index(wanted) if wanted else min(self.at, len(ids) - 1)
            self._selected_id = ids[self.at]
