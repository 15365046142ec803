"""A CernVM-FS repository that hangs or dies costs only the targets that need it, and only while it does."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from signal import SIGCONT, SIGSTOP

import pytest

from tests.integration.factory.conftest import MakeSpace, target_in
from tests.integration.factory.test_drain import finish, running, vacnet
from tools.space.space import Member
from tools.waiting import until

PATIENCE_SECONDS = 120.0
NOTICED_SECONDS = 60.0
NAME = "a.example.org"
RUN = """
from pathlib import Path
import vacnet.drivers.host
vacnet.drivers.host.CVMFS = Path({tree!r})
from vacnet.cli import main
main()
"""


class Repository:
    """A read-only FUSE file system, as CernVM-FS is one; its server can be stopped and killed."""

    def __init__(self, directory: Path) -> None:
        """Mount one below `directory`, which is as /cvmfs is."""
        self.path = directory / NAME
        self.path.mkdir(parents=True)
        self._image = directory.with_suffix(".sqfs")
        command = ["mksquashfs", str(Path(__file__).parent), str(self._image), "-quiet", "-no-progress"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        self.mount()

    def mount(self) -> None:
        """Start its server."""
        self.server = subprocess.Popen(["squashfuse", "-f", "-o", "allow_other", self._image, self.path])
        until(self.path.is_mount, PATIENCE_SECONDS, "it is mounted")

    def kill(self) -> None:
        """End its server, stopped or not; the mount stays."""
        self.server.kill()
        self.server.wait()

    def unmount(self, *options: str) -> str:
        """Return what umount says."""
        command = ["umount", *options, str(self.path)]
        return subprocess.run(command, check=False, capture_output=True, text=True).stderr


@pytest.fixture
def repository(directory: Path) -> Iterator[Repository]:
    made = Repository(directory / "cvmfs")
    yield made
    made.kill()
    made.unmount("-l")


@pytest.fixture
def fragment(directory: Path) -> str:
    other = target_in(directory)
    needy = other.replace("[targets.worker]", "[targets.needy]")
    return f'{other}{needy}cvmfs_repositories = ["{NAME}"]\n'


def _machines(member: Member) -> dict[str, list[str]]:
    """Return the running machines of each target."""
    found: dict[str, list[str]] = {"needy": [], "worker": []}
    for machine in running(member):
        found[machine.target].append(machine.id)
    return found


def _here(member: Member, name: str) -> str:
    """Return why a target's next machine does not start."""
    space = member.space()
    return next((target.here for target in space.targets if target.name == name), "") if space else ""


def _codes(member: Member) -> set[str]:
    return {one.problem.code for one in member.client().health().conditions}


def _replaced(member: Member, name: str) -> None:
    """End a machine of a target and wait for the next."""
    before = _machines(member)[name]
    finish(next(machine for machine in running(member) if machine.id == before[0]))
    until(
        lambda: len(set(_machines(member)[name]) - {before[0]}) == len(before), PATIENCE_SECONDS, "replaced"
    )


@pytest.mark.slow
@pytest.mark.engine("apptainer")  # which brings squashfuse
# Only root may mount what other users see. `unit/agent/test_constraints.py` holds the rule on any host.
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a mount that other users see")
def test_only_targets_that_need_it_are_out_and_they_come_back(
    make_space: MakeSpace, directory: Path, repository: Repository
) -> None:
    (member,) = make_space(1).members
    member.start((sys.executable, "-c", RUN.format(tree=str(directory / "cvmfs")), "run", "--config"))
    until(lambda: [*map(len, _machines(member).values())] == [2, 2], PATIENCE_SECONDS, "all run")
    assert "busy" in repository.unmount(), "an automounter could unmount it"

    repository.server.send_signal(SIGSTOP)
    until(lambda: "cvmfs.hung" in _codes(member), NOTICED_SECONDS, "it is noticed")
    assert NAME in _here(member, "needy")
    for command in (("why", "needy"), ("health",), ("events",), ("targets",)):
        assert NAME in vacnet(member, *command).stdout
    needy = _machines(member)["needy"]
    finish(next(machine for machine in running(member) if machine.id == needy[0]))
    until(lambda: needy[0] not in _machines(member)["needy"], PATIENCE_SECONDS, "it has ended")
    _replaced(member, "worker")
    assert _machines(member)["needy"] == needy[1:], "none ended for it, none started"

    repository.server.send_signal(SIGCONT)
    until(lambda: len(_machines(member)["needy"]) == 2, PATIENCE_SECONDS, "it is back by itself")

    repository.kill()
    until(lambda: "cvmfs.process-died" in _codes(member), NOTICED_SECONDS, "it is noticed")
    assert len(_machines(member)["needy"]) == 2
    repository.unmount("-l")
    repository.mount()
    until(lambda: "cvmfs.process-died" not in _codes(member), PATIENCE_SECONDS, "it is back")
    _replaced(member, "needy")
