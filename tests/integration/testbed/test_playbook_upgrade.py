"""An upgrade of all hosts by the playbook, from one package to the next."""

from __future__ import annotations

import itertools
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.integration.testbed.conftest import NODES
from tests.integration.testbed.packages import install, installed, make_packages, version_of
from tests.integration.testbed.playbook import Playbook
from tests.integration.testbed.stage import PATIENCE_SECONDS, WAITS, Stage, machines, works

pytestmark = [
    pytest.mark.engine("docker"),
    pytest.mark.engine("ansible"),
    pytest.mark.slow,  # a package is made, and installed on five nodes, one after the other
    pytest.mark.timeout(3000),
    pytest.mark.parametrize("own_stage", [NODES], indirect=True),
]

STILL_SECONDS = 15.0
"""Five machines that work for four seconds each: without a start for so long the space stands still."""

NEVER_RAN = ("ended", 100, "factory restarted before the machine started")
"""A machine that was being made when the factory was restarted: it had no work yet that could be lost."""


def test_an_upgrade_loses_no_machine_and_no_outcome_and_the_space_never_stands_still(
    own_stage: Stage, tmp_path: Path, record_property
) -> None:
    stage = own_stage
    before, after = make_packages(tmp_path / "packages")
    install(stage.bed, before)
    playbook = Playbook(stage.bed, tmp_path / "admin")
    with ThreadPoolExecutor() as workers:  # from this checkout to the package
        list(workers.map(lambda node: stage.bed.run(node, [f"{node.directory}/restart"]), stage.nodes))
    stage.target("waits", WAITS, more="max_machines_per_factory = 1\n")
    stage.target("works", works(4), more="max_machines_per_factory = 1\n")
    stage.until(lambda: stage.running("waits") == NODES, PATIENCE_SECONDS, "a machine waits on each node")
    stage.until(lambda: stage.ended("works") > NODES, PATIENCE_SECONDS, "others come and go")
    waiting, old = _waiting(stage), _factories(stage)
    # As after a run that ended between the package and the restart.
    first = stage.nodes[0]
    stage.bed.run(first, ["apt-get", "install", "--yes", str(shutil.copy(after, first.directory))])
    assert installed(stage.bed) == {version_of(before), version_of(after)}

    playbook.write(vacnet_package=str(after))
    began = time.time()
    told = playbook.run()
    ended = time.time()
    assert (told.code, told.changed) == (0, {node.name for node in stage.nodes}), told.text
    assert installed(stage.bed) == {version_of(after)}
    assert not old & _factories(stage)
    assert _waiting(stage) == waiting

    stage.quiet()
    rows = stage.rows()
    assert {(row.state, row.code, row.text) for row in rows} <= {("ended", 200, "done"), NEVER_RAN}
    assert waiting <= {row.uuid for row in rows}
    starts = [row.created for row in rows if began < row.created < ended]
    longest = max(b - a for a, b in itertools.pairwise([began, *starts, ended]))
    words = f"{len(starts)} starts in {ended - began:.0f} s, the longest pause {longest:.1f} s"
    record_property("told", f"upgrade of {NODES} nodes: {len(rows)} machines, none lost; {words}")
    assert longest < STILL_SECONDS


def _waiting(stage: Stage) -> set[str]:
    name = stage.named("waits")
    return {one.uuid for node in stage.nodes for one in machines(node) if one.target == name}


def _factories(stage: Stage) -> set[tuple[str, int]]:
    """Return the processes of the factories."""
    return {(node.name, node.client().health().pid) for node in stage.nodes}
