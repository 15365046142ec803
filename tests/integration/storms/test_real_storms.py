"""Storms on three real factories, for what the simulator does not model. `STORM_SEEDS="7 8"` runs others."""

import math
import os
from itertools import chain

import pytest

from tests.engines.loopback import only_loopback
from tests.integration.factory.conftest import directory_with_work
from tests.integration.storms.real_storm import RealStorm, options_of
from tests.simulation.site_storms.faults import FOR_ANY_TARGET, Kind
from tests.simulation.site_storms.plan import Pace, definition, draw
from tests.simulation.site_storms.storm import HEAL_SECONDS, NOT_WHOLE
from tools.space.space import Space
from tools.waiting import until
from vacnet.api.answers import ENDED_MAX

pytestmark = [pytest.mark.slow, pytest.mark.engine("nftables"), pytest.mark.timeout(1500)]

SECONDS = Pace(hosts=(3, 3), storm=(120, 180), life=(3, 30), boot=(1, 3), work_seconds=(2, 5), backoff=(2, 5))
SEEDS = (102, 596)
CHOSEN = [int(seed) for seed in os.environ.get("STORM_SEEDS", "").split()]
RECOVERY_SECONDS = 900


def faults_around(storm, machine, kinds):
    """Return the faults that may have been in force when a machine was created."""
    at = machine.created - storm.began
    return [
        one for one in storm.plan.faults if one.kind in kinds and one.at - 1 < at < one.until + HEAL_SECONDS
    ]


def beside(machine, machines):
    """Return the machines that existed just after one was created. That time is in whole seconds."""
    return [one for one in machines if one.created < machine.created + 1 < (one.ended or math.inf)]


def check_room(storm, host, machines):
    for machine in machines:
        resized = [
            one.detail for one in faults_around(storm, machine, {Kind.HOST_RESIZED}) if host in one.hosts
        ]
        for resource in ("processors", "memory_bytes"):
            most = max(size[resource] for size in (storm.plan.hosts[host], *resized))
            assert sum(getattr(one, resource) for one in beside(machine, machines)) <= most, machine


def check_caps(storm, machines):
    for machine in machines:
        if not faults_around(storm, machine, {Kind.EDIT, *NOT_WHOLE}):
            options = storm.plan.targets[machine.target].options
            same = [one for one in beside(machine, machines) if one.target == machine.target]
            sizes = [one.processors for one in same]
            assert sum(one.factory == machine.factory for one in same) <= options.get(
                "max_machines_per_factory", math.inf
            ), machine
            assert len(sizes) <= options.get("max_machines_running", math.inf), machine
            assert sum(sizes) <= options.get("max_processors_running", math.inf), machine


def fits_somewhere(plan, name):
    target = definition(name, options_of(plan.targets[name].options))
    hosts = (plan.hosts[number] for number in plan.targets[name].hosts)
    room = (min(one["processors"], one["memory_bytes"] // target.memory_bytes_per_processor) for one in hosts)
    return max(room) >= target.min_processors


def check_recovery(storm):
    names = [name for name in storm.plan.targets if fits_somewhere(storm.plan, name)]
    for name in storm.plan.targets:
        for job in storm.waiting(name):
            job.unlink(missing_ok=True)
        storm.submit(name, 3)

    def are_taken():
        storm.check_running()
        return not any(map(storm.waiting, names))

    print(f"new jobs were taken after {until(are_taken, RECOVERY_SECONDS, 'new jobs are taken'):.0f} s")


@pytest.mark.parametrize("number", CHOSEN or [SEEDS[0], pytest.param(SEEDS[1], marks=pytest.mark.fuzz)])
def test_real_factories_survive_a_storm_within_their_limits_and_serve_new_jobs(number):
    plan = draw(number, SECONDS)
    with only_loopback(), directory_with_work() as directory, Space.make(directory / "s", 3) as space:
        storm = RealStorm(plan, space, directory / "storm")
        storm.rage()
        check_recovery(storm)
        machines = [member.client().machines(ENDED_MAX).machines for member in space.members]
        print(*plan.hosts, *plan.faults, sep="\n")
        for one in chain(*machines):
            life = f"{one.created - storm.began:.1f} to {(one.ended or math.inf) - storm.began:.1f}"
            print(one.name, one.target, one.processors, life, one.state, one.message)
        print("orders that were carried out:", *sorted(storm.obeyed))
        assert storm.obeyed or number not in SEEDS
        for host, member in enumerate(space.members):
            check_room(storm, host, machines[host])
            assert "Traceback" not in member.log.read_text()
        check_caps(storm, list(chain(*machines)))


def test_the_fixed_seeds_have_every_kind_of_fault_that_needs_no_reports_of_workers():
    """A script cannot report as Celery does, so standstills are left to the tests with real workers."""
    assert {fault.kind for seed in SEEDS for fault in draw(seed, SECONDS).faults} == set(FOR_ANY_TARGET)
