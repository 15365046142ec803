"""A host with Docker and a project are two factories of one space, with the same targets of containers."""

import sqlite3
from collections import Counter
from contextlib import closing, contextmanager

import pytest

from tests.integration.docker.conftest import put_image
from tests.integration.docker.docker_site import socket_of_engine
from tests.integration.docker.docker_space import docker_space
from tests.integration.faults.scene import directory
from tests.integration.openstack.guests import DONE, Guests
from tests.integration.openstack.server_space import project_settings, wait_for
from tools.space import settings

pytestmark = [
    pytest.mark.engine("openstack"),
    pytest.mark.engine("docker"),
    pytest.mark.slow,
    pytest.mark.timeout(1200),
]

ON_THE_HOST, IN_THE_PROJECT = 3, 5
WINDOWS = 6


@contextmanager
def _space(project, targets):
    """Yield the space and the project's guests; the first factory is the host."""
    project.set_quota(cores=IN_THE_PROJECT)
    socket = socket_of_engine()
    with (
        directory() as home,
        docker_space(home, socket, put_image(socket), targets, most=8, factories=2) as stage,
        closing(Guests(project)) as guests,
    ):
        host, cloud = stage.members
        stage.space.settings("proof", '[defaults]\nproof = "job_started"\nmax_processors = 1\n')
        settings.add(host, "size", f"[factory]\nprocessors = {ON_THE_HOST}\n")
        settings.add(cloud, "project", project_settings(project))
        yield stage, guests


def _when_full(stage, ended=()):
    """Wait until all processors are used by machines other than the ended ones; return those by factory."""

    def full():
        running = [
            (member, one)
            for member in stage.members
            for one in member.client().machines().machines
            if one.state == "running" and one.uuid not in ended
        ]
        return len(running) == ON_THE_HOST + IN_THE_PROJECT and running

    return wait_for(full, "host and project are full")


def test_host_and_project_share_two_targets_by_their_shares(project):
    with _space(project, {"large": "proves", "small": "proves"}) as (stage, guests):
        host, cloud = stage.members
        stage.space.settings("shares", "[targets.large]\ntarget_share = 3\n")
        guests.working |= {"large", "small"}
        stage.space.start()
        ended = []
        for member, machine in _when_full(stage):  # the first ones went to whichever showed work first
            if member is host:
                (host.state / "machines" / machine.id / "joboutputs" / "go").touch()
            else:
                guests.last_words[machine.uuid] = DONE
            ended.append(machine.uuid)
            running = _when_full(stage, ended)
        assert Counter(machine.target for _, machine in running) == {"large": 6, "small": 2}
        assert sum(member is cloud for member, _ in running) == len(project.servers()) == IN_THE_PROJECT


def _read(member, query):
    with closing(sqlite3.connect(member.state / "vacnet.db", timeout=60)) as connection:
        return [value for (value,) in connection.execute(query)]


def test_an_empty_queue_costs_one_probe_a_window_for_both_together(project, record_property):
    with _space(project, {"empty": "empty"}) as (stage, guests):
        guests.last_words["empty"] = "300 no work"
        stage.space.start()

        def windows():
            """Return for each factory the window of each of its machines, and the last of all."""
            made = [
                _read(one, "SELECT window_number FROM machines WHERE state = 'ended'")
                for one in stage.members
            ]
            return made, max((number for some in made for number in some), default=0)

        _, met = windows()
        first = met + 2  # by then both have known of each other for a whole window

        def both_have_probed():
            made, last = windows()
            return last >= first + WINDOWS and all(
                any(first <= number < last for number in some) for some in made
            )

        wait_for(both_have_probed, "both have sent a probe")
        stage.space.stop()
        made, last = windows()
    probes = Counter(number for some in made for number in some if first <= number < last)
    record_property("told", f"probes of a host and a project: {probes.total()} in {last - first} windows")
    assert probes == Counter(range(first, last))
