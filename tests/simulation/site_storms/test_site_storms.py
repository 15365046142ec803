"""Storms with fixed seeds, and tests that storms draw everything."""

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest

import vacnet
from tests.simulation.site_storms.faults import (
    FOR_ANY_TARGET,
    STANDSTILLS,
    Flaw,
    Kind,
    Push,
    facts_of,
    facts_of_push,
)
from tests.simulation.site_storms.plan import PILOT, RABBITMQ, draw
from tests.simulation.site_storms.run import COMMAND, failure_of
from tests.simulation.site_storms.storm import Storm
from vacnet.agent.events import AgentSettings
from vacnet.agent.host_facts import HostFacts
from vacnet.config.model import Target
from vacnet.config.values import declared_in

QUICK = (117, 5902, 8053)
WITH_GOSSIP = 339
TRAPS = ("guest_boot_seconds", "cold_cache_seconds", "benchmark_seconds", "copying_part", "ask_again_seconds")
SOURCE = Path(vacnet.__file__).parent
ONLY_FOR_GOSSIP = {
    "space",
    "factory",
    "advertise",
    "exclude",
    "settings_digest",
    "software_version",
    "conditions",
}


@pytest.mark.parametrize("number", QUICK)
def test_a_site_survives_a_storm(number):
    assert failure_of(draw(number)) == ""


@pytest.mark.medium
def test_a_site_with_real_gossip_breaks_no_promise_during_a_storm():
    Storm(draw(WITH_GOSSIP)).rage()


@pytest.mark.slow
def test_a_site_with_real_gossip_survives_a_storm():
    assert failure_of(draw(WITH_GOSSIP)) == ""


@pytest.mark.medium
def test_a_host_that_returns_during_a_storm_waits_for_its_delivery():
    plan = draw(4410042)
    assert Push.DELIVERED in [fault.detail for fault in plan.faults]
    assert failure_of(plan) == ""


@pytest.mark.slow
def test_workers_do_not_flap_beside_machines_for_one_job_each():
    assert failure_of(draw(533686686)) == ""


@pytest.mark.slow
def test_workers_do_not_stay_back_for_other_workers_after_a_large_probe():
    assert failure_of(draw(539701500)) == ""


@pytest.mark.slow
def test_large_workers_get_their_overdue_turn_beside_large_machines_for_short_jobs():
    assert failure_of(draw(4410235)) == ""


@pytest.mark.slow
def test_a_rollout_keeps_its_floor_while_another_target_takes_room_back():
    assert failure_of(draw(783281255, may_have_pilot=False)) == ""


@pytest.mark.slow
def test_a_probe_does_not_wait_ever_longer_for_the_room_of_spare_workers():
    assert failure_of(draw(5209810)) == ""


def test_those_storms_have_every_kind_of_fault_on_sites_where_it_matters():
    plans = [draw(seed) for seed in (*QUICK, WITH_GOSSIP)]
    assert {fault.kind for plan in plans for fault in plan.faults} >= set(FOR_ANY_TARGET)
    assert min(len(plan.hosts) for plan in plans) > 1
    assert max(len(plan.targets) for plan in plans) > 1
    assert any(plan.has_datagrams for plan in plans)
    options = {name for plan in plans for one in plan.targets.values() for name in one.options}
    assert {"spare_machines", "idle_seconds"} <= options


def test_versions_with_every_flaw_are_drawn():
    details = [fault.detail for seed in range(100) for fault in draw(seed).faults]
    assert {one for one in details if isinstance(one, Flaw)} == set(Flaw)


def test_every_standstill_of_workers_is_drawn():
    assert {fault.kind for seed in range(100) for fault in draw(seed).faults} >= set(STANDSTILLS)


def test_celery_on_rabbitmq_is_drawn():
    targets = (target for seed in range(100) for target in draw(seed).targets.values())
    assert any(target.options.get("queue") == RABBITMQ for target in targets)


def test_pilots_with_every_trap_are_drawn():
    plans = [plan for plan in map(draw, range(100)) if PILOT in plan.targets]
    pilots = [plan.targets[PILOT] for plan in plans]
    assert [trap for trap in TRAPS if not any(getattr(one.payload, trap) for one in pilots)] == []
    assert any(one.spins for one in pilots)
    assert any(plan.clouds for plan in plans)


def attributes(tree):
    return {node.attr for node in ast.walk(tree) if isinstance(node, ast.Attribute)}


def options_that_decisions_read():
    files = [file for room in ("agent", "decide") for file in (SOURCE / room).rglob("*.py")]
    read = {name for file in files for name in attributes(ast.parse(file.read_text()))} - {"digest"}
    for node in ast.walk(ast.parse((SOURCE / "config/model.py").read_text())):
        if isinstance(node, ast.FunctionDef) and node.name in read:
            read |= attributes(node)
    return read & {option.field for option in declared_in(Target).values()}


@pytest.mark.medium
def test_every_option_of_a_target_that_decisions_read_is_drawn():
    drawn = {key for seed in range(100) for target in draw(seed).targets.values() for key in target.options}
    read = options_that_decisions_read()
    assert {"spare_machines", "cvmfs_repositories"} < read
    assert read - {declared_in(Target)[key].field for key in drawn} == set()


def test_every_setting_and_fact_of_a_host_is_drawn():
    plans = [draw(seed) for seed in range(100)]
    settings = {name for plan in plans for host in plan.hosts for name in host}
    facts = {name for plan in plans for fault in plan.faults for name in facts_of(fault, 0)}
    pushes = [fault for plan in plans for fault in plan.faults if fault.kind is Kind.MISSED_PUSH]
    assert {fault.detail for fault in pushes} == set(Push)
    facts |= facts_of_push(pushes[0], (), has_got_it=False).keys()
    assert set(AgentSettings.__struct_fields__) - ONLY_FOR_GOSSIP == settings | {"targets"}
    assert set(HostFacts.__struct_fields__) - ONLY_FOR_GOSSIP == facts


@pytest.mark.slow
@pytest.mark.parametrize("seed", ["5902", "25"])
def test_a_seed_gives_the_same_storm_in_every_process(seed):
    words = [sys.executable, *COMMAND.split()[1:], seed, "--trace"]
    first, second = (subprocess.check_output(words, env=os.environ | {"PYTHONHASHSEED": one}) for one in "12")
    assert first == second
    assert b" starts " in first
