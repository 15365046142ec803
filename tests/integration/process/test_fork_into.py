"""A payload's process is in its cgroups before it runs, whichever way this kernel allows."""

import os
from pathlib import Path

import pytest

from vacnet.drivers.process import limits, processes, supervisor


@pytest.fixture
def groups():
    made = [Path(tree.base, f"vacnet-test-{os.getpid()}") for tree in limits.cgroup_trees()]
    for group in made:
        group.mkdir()
    yield [str(group) for group in made]
    for group in made:
        group.rmdir()


@pytest.mark.parametrize("refuses", [False, True], ids=["clone3", "no clone3"])
def test_a_child_is_in_each_cgroup(groups, monkeypatch, refuses):
    if refuses:
        monkeypatch.setattr(supervisor, "_syscall", lambda *_: -1)
    child = supervisor.fork_into(groups)
    if child == 0:
        for group in groups:
            supervisor.enter(group)
        os._exit(sum(os.getpid() not in processes.members([group]) for group in groups))
    assert os.waitpid(child, 0) == (child, 0)
