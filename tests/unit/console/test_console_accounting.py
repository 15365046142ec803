"""The table of `vacnet accounting`."""

import pytest

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import drawn
from vacnet.accounting.sums import Sum
from vacnet.console.accounting import accounting_view

HOUR = 3600.0
SUMS = (
    Sum(
        name="/atlas/Role=production",
        machines=1210,
        wall_seconds=9_680 * HOUR,
        processor_seconds=77_440 * HOUR,
        cpu_seconds=70_470 * HOUR,
        score_seconds=1_331_968 * HOUR,
    ),
    Sum(name="hello", machines=3, wall_seconds=1.5 * HOUR, processor_seconds=1.5 * HOUR, cpu_seconds=12.0),
)


@pytest.mark.parametrize(
    ("sums", "width"),
    [(SUMS, 60), (SUMS, 120), (SUMS[:1], 120), ((), 120)],
    ids=["several-60", "several-120", "one-120", "none-120"],
)
def test_recorded_screen(sums, width, request):
    view = accounting_view("vac01.example.org", scenes.NOW - 30 * 24 * HOUR, scenes.NOW, sums, "group")
    wording.check_named(f"accounting-{request.node.callspec.id}", drawn(view, width))
