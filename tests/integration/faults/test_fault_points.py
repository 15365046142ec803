"""A factory killed around every durable write and engine call of the table loses nothing and doubles nothing.

Each point has a scene of its own: a real factory with real processes is killed there, a plain one is started
after it, and when that has come to rest the payloads' book is held against the record.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.faults.kinds import KINDS, PROCESS, Kind
from tests.integration.faults.scene import play
from tests.integration.faults.stories import ENGINE_ROWS, STORIES, engine_points_of, points_of
from vacnet.machines.lifecycle import fault_points

AT_ONCE = 4
"""Scenes that are played side by side: most of their time they wait."""

ROWS = tuple(dict.fromkeys(point.split(".", maxsplit=1)[0] for point in fault_points()))

Tell = Callable[[str, object], None]


def _other_points_of(row: str) -> list[str]:
    return [point for point in points_of(row) if point not in engine_points_of(row)]


def _costs(row: str, points: list[str], kind: Kind, passing: int, tell: Tell) -> str:
    """Play points of a row and return what was wrong, point by point."""
    with ThreadPoolExecutor(AT_ONCE) as pool:
        wrong = list(pool.map(lambda point: play(STORIES[row], kind, point, passing), points))
    bad = [(point, lines) for point, lines in zip(points, wrong, strict=True) if lines]
    tell(
        "told", f"{kind.model:<10}{row:<17}passing {passing}{len(points):>4} kills, {len(bad)} cost something"
    )
    return "\n".join(f"{point}: {line}" for point, lines in bad for line in lines)


@pytest.mark.slow
@KINDS
@pytest.mark.parametrize("row", ENGINE_ROWS)
def test_a_kill_beside_an_engine_call_costs_nothing(row: str, kind: Kind, record_property: Tell) -> None:
    costs = _costs(row, engine_points_of(row), kind, 1, record_property)
    assert not costs, costs


@pytest.mark.fuzz
@pytest.mark.parametrize("row", [row for row in ROWS if _other_points_of(row)])
def test_a_kill_at_any_other_fault_point_costs_nothing(row: str, record_property: Tell) -> None:
    costs = _costs(row, _other_points_of(row), PROCESS, 1, record_property)
    assert not costs, costs


@pytest.mark.slow
@pytest.mark.fuzz(but=["starting-next-2"])
@pytest.mark.parametrize("passing", [2, 3])
@pytest.mark.parametrize("row", [row for row in ROWS if STORIES[row].again])
def test_a_kill_at_a_later_passing_costs_nothing(row: str, passing: int, record_property: Tell) -> None:
    costs = _costs(row, points_of(row), PROCESS, passing, record_property)
    assert not costs, costs


def test_every_row_with_fault_points_has_a_story() -> None:
    assert set(STORIES) == set(ROWS)
