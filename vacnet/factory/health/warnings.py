"""The current warnings of a factory, by topic."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import chain
from types import MappingProxyType

from vacnet.agent.events import Notify
from vacnet.api.conditions import Topic
from vacnet.config.file_problems import FileProblem
from vacnet.config.text import clean
from vacnet.factory.host import boot_seconds
from vacnet.problems import Problem

WARNINGS_MAX = 20
"""How many warnings a topic may have. A broken file can cause a thousand, but the first few are enough."""

INFO_TOPICS: Mapping[Topic, tuple[str, str]] = MappingProxyType(
    {
        Topic.RESTART: ("settings.waiting", "settings.waits-no-more"),
        Topic.OVERRIDE: ("override.in-force", "override.gone"),
    }
)
"""Topics that are shown but are not problems, with the events for their beginning and their end."""


def flatten(problem: Problem) -> Problem:
    """Move the place and key of a `FileProblem` into its text, because the control API has no such fields."""
    if not isinstance(problem, FileProblem):
        return problem
    located = FileProblem(problem.code, problem.text, place=problem.place, key=problem.key)
    return Problem(problem.code, str(located), clean(problem.remedy))


class Warnings:
    """The current warnings by topic (`settings`, `peers`, `keys`, `pipes` ...)."""

    def __init__(self, notify: Callable[[Notify], None]) -> None:
        """Call `notify` for each new warning, and for each topic whose last warning has gone."""
        self._notify = notify
        self._topics: dict[Topic, tuple[Problem, ...]] = {}
        self._shown_until: dict[Problem, float] = {}

    def replace(self, topic: Topic, problems: Iterable[Problem]) -> None:
        """Replace all warnings of a topic."""
        began, ended = INFO_TOPICS.get(topic, (f"{topic}.bad", f"{topic}.good"))
        before = self._topics.pop(topic, ())
        now = tuple(dict.fromkeys(map(flatten, problems)))[:WARNINGS_MAX]
        told = set(map(str, before))
        for why in dict.fromkeys(map(str, now)):  # targets that share a cause have the same words
            if why not in told:
                self._notify(Notify(began, {"why": why}, warning=topic not in INFO_TOPICS))
        if now:
            self._topics[topic] = now
        elif before:
            self._notify(Notify(ended))

    def show_for(self, seconds: float, problem: Problem) -> None:
        """Show a warning for some time. It is not logged, because its event is in the log already."""
        self._shown_until.pop(problem, None)
        self._shown_until[problem] = boot_seconds() + seconds
        while len(self._shown_until) > WARNINGS_MAX:
            del self._shown_until[next(iter(self._shown_until))]

    def about(self, topic: Topic) -> tuple[Problem, ...]:
        return self._topics.get(topic, ())

    def temporary(self) -> tuple[Problem, ...]:
        """Return the warnings of `show_for` whose time is not up."""
        now = boot_seconds()
        return tuple(problem for problem, until in self._shown_until.items() if now < until)

    def notices(self) -> tuple[Problem, ...]:
        """Return what is shown on this host, but is no problem for `vacnet health`."""
        return (*chain.from_iterable(map(self.about, INFO_TOPICS)), *self.temporary())

    def current(self) -> tuple[Problem, ...]:
        """Return all warnings: those of topics, oldest topic first, then the temporary ones."""
        return (*chain.from_iterable(self._topics.values()), *self.temporary())
