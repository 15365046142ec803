"""The demo's screen: whatever the table has to say, the story below keeps its place."""

from __future__ import annotations

import pytest

from tests.support.answer_builders import make_factory, make_view
from tools.demo.picture import Canvas
from tools.demo.screen import TerminalScreen
from tools.demo.server import Progress
from tools.demo.story import Observation

PROGRESS = Progress(waiting=0, leased=0, done=0, total=4, drained=True, takers=0)


@pytest.mark.medium
@pytest.mark.parametrize("factories", [1, 3, 9])
def test_the_table_takes_as_many_lines_as_it_is_given(factories: int) -> None:
    screen = TerminalScreen(Canvas())
    rows = tuple(make_factory(f"factory{number}.demo.example") for number in range(factories))
    seen = Observation(make_view(rows, warnings=("this factory drains",) * factories), factories, PROGRESS)
    for height in range(8, 40):
        assert len(screen._table(seen, height)) == height


def test_so_does_the_wait_for_the_first_answer() -> None:
    assert len(TerminalScreen(Canvas())._table(Observation(None, 3, PROGRESS), 20)) == 20
