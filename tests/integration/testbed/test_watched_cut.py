"""The dashboard on a real terminal while the network of a real space is cut apart and put together."""

from __future__ import annotations

import pytest

from tests.integration.testbed.stage import PATIENCE_SECONDS, WAITS, Stage
from tests.unit.cli.terminal import terminal

pytestmark = [pytest.mark.engine("docker")]


@pytest.mark.slow
@pytest.mark.parametrize("own_stage", [5], indirect=True)
def test_a_cut_and_its_end_are_seen_on_an_open_screen(own_stage: Stage) -> None:
    stage = own_stage  # the shared one reports the nodes that other tests have removed, above all others
    stage.target("t", WAITS)
    one, two, *others = stage.nodes
    with terminal(one.socket, patience_seconds=PATIENCE_SECONDS) as shown:
        shown.wait_for("q quit")
        shown.type("2")
        shown.wait_for(".example: live")  # the cursor stays on whichever host was listed first
        stage.bed.partition([[one, two], others])
        shown.wait_for("12 silent")  # processors
        stage.bed.heal()
        shown.wait_for("100% of 20 processors in use")
        shown.type("2\r")
        shown.wait_for("3 Machines")
        shown.type("q")
        assert shown.code() == 0
    stage.go()
