"""Targets whose queue says how many jobs wait, and targets that are woken."""

import pytest
from msgspec.structs import replace

from tests.simulation.workers import ASKS, QUICK, Run, at_hour
from vacnet.agent.events import AskQueue, QueueAnswered, SettingsChanged, WakeOrdered
from vacnet.agent.queues.asking import RETRY_SECONDS
from vacnet.agent.readiness import Host
from vacnet.agent.space_target import SpaceTarget
from vacnet.decide.backoff import WindowState
from vacnet.simulate.node import Node

pytestmark = pytest.mark.medium

SHARE = "target_share = 1\n"
LONG_BACK_OFF = "backoff_seconds = 600\nbackoff_max_seconds = 4800\n"


def jobs(*batches, seconds=30):
    return f"work_seconds = {seconds}\njobs = {[[at_hour(at), count] for at, count in batches]}"


def break_command(monkeypatch, is_broken, *, after=0.1):
    """Let `work_command` fail after some seconds, on the nodes for which `is_broken` is true."""
    do = Node.do

    def failing(node, effect):
        if isinstance(effect, AskQueue) and is_broken(node):
            node.clock.after(after, node.tell, QueueAnswered(effect.target.name, None))
        else:
            do(node, effect)

    monkeypatch.setattr(Node, "do", failing)


def test_an_empty_queue_costs_no_machine_and_no_window_and_one_factory_asks():
    run = Run(5, 4, {"t": (SHARE + ASKS, jobs((0, 0)))}).until(300)
    assert (run.machines("t"), run.log.windows) == ([], {})
    assert run.status("t").state is WindowState.EMPTY
    assert len(run.askers(since=20)) == 1
    assert 55 <= sum(at >= 20 for at, _ in run.asked) <= 57


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("hosts", "processors", "count"),
    [(1, 2, 1), (1, 512, 100), (3, 4, 1), (3, 4, 7), (20, 8, 3), (20, 8, 90), (4, 128, 300)],
)
def test_as_many_machines_start_as_jobs_wait_and_soon(hosts, processors, count, seed):
    run = Run(hosts, processors, {"t": (SHARE + ASKS, jobs((60, count), seconds=600))}, seed).until(120)
    began = [span.began - 60 for span in run.machines("t")]
    assert len(began) == count
    assert min(began) < 8
    assert max(began) < 15


@pytest.mark.slow
@pytest.mark.parametrize(("hosts", "processors", "count"), [(3, 4, 100), (2, 64, 1000)])
@pytest.mark.fuzz(but=["3-4-100"])
def test_a_long_queue_keeps_all_processors_busy_and_few_machines_find_it_dry(hosts, processors, count):
    run = Run(hosts, processors, {"t": (SHARE + ASKS, jobs((0, count), seconds=60))}).until(200)
    assert run.processors()["t"] >= 0.9 * hosts * processors
    run.until(900)
    assert not run.processors()
    assert run.useless("t") <= 0.05 * hosts * processors + 1
    assert run.status("t").state is WindowState.EMPTY


@pytest.mark.slow
def test_a_trickle_of_jobs_waits_for_no_back_off():
    batches = [(60 + 47 * number, 1) for number in range(20)]
    run = Run(3, 4, {"t": (SHARE + ASKS + LONG_BACK_OFF, jobs(*batches) + "\nstays = true")}).until(1100)
    workload = run.nodes[0].workloads["t"]
    assert len(workload.queue.taken_at) == 20
    assert run.status("t").window.ends_at() < run.clock.now


@pytest.mark.slow
def test_machines_that_find_nothing_although_jobs_wait_back_off_and_then_probe():
    run = Run(3, 4, {"t": (SHARE + ASKS, "odd_300_part = 1")}).until(60)
    assert run.log.windows["t"]
    run.until(660)
    assert len(run.machines("t", since=60)) <= 10
    assert run.status("t").window.length_seconds == 80


def test_an_answer_of_zero_ends_a_back_off():
    payload = f"odd_300_part = 1\nempty_hours = [[{at_hour(100)}, 9]]"
    run = Run(3, 4, {"t": (SHARE + ASKS + LONG_BACK_OFF, payload)}).until(90)
    assert run.status("t").state is WindowState.BACK_OFF
    window = run.status("t").window
    run.until(125)
    for node in range(3):
        assert run.status("t", node).window == replace(
            run.status("t", node).window, number=window.number, length_seconds=0.0, streak=0
        )


@pytest.mark.parametrize("after", [0.1, 10.0], ids=["fails", "hangs"])
def test_when_the_command_fails_on_one_host_the_next_asks_and_no_machine_probes(monkeypatch, after):
    run = Run(5, 4, {"t": (SHARE + ASKS, jobs((0, 0)))}).until(60)
    (first,) = run.askers(since=30)
    break_command(monkeypatch, lambda node: node.name == first, after=after)
    run.until(400)
    assert run.machines("t") == []
    assert len(run.askers(since=100) - {first}) == 1
    assert sum(factory == first for at, factory in run.asked if at > 100) <= 5


def test_when_the_factory_that_asks_dies_the_next_asks_and_no_machine_probes():
    run = Run(5, 4, {"t": (SHARE + ASKS, jobs((0, 0)))}).until(60)
    (first,) = run.askers(since=30)
    next(node for node in run.nodes if node.name == first).agent = None
    run.until(200)
    assert run.machines("t") == []
    assert len(run.askers(since=100)) == 1


@pytest.mark.parametrize("hosts", [1, 4])
def test_without_answers_machines_probe_until_the_command_works_again(monkeypatch, hosts):
    run = Run(hosts, 4, {"t": (SHARE + ASKS, jobs((0, 0)))}).until(60)
    break_command(monkeypatch, lambda node: node.clock.now < 300)
    run.until(500)
    probes = [span.began for span in run.machines("t")]
    assert 70 <= probes[0] <= 80
    assert probes[-1] < 300 + RETRY_SECONDS + 10
    assert len(probes) <= len(run.log.windows["t"]) + 1


@pytest.mark.parametrize(("payload", "machines"), [("", 5), ("\nerror_part = 1\nerror_code = 600", 0)])
def test_the_first_count_after_an_outage_ends_a_back_off_unless_it_is_for_errors(
    monkeypatch, payload, machines
):
    run = Run(3, 4, {"t": (SHARE + ASKS + LONG_BACK_OFF, jobs((150, 5)) + payload)}).until(30)
    break_command(monkeypatch, lambda node: node.clock.now < 160)
    assert run.until(160).status("t").state is WindowState.BACK_OFF
    assert len(run.until(260).machines("t", since=160)) == machines


def test_each_side_of_a_partition_asks_for_itself():
    run = Run(4, 4, {"t": (SHARE + ASKS, jobs((0, 0)))}).until(60)
    side = {node.address: number % 2 for number, node in enumerate(run.nodes)}
    for node in run.nodes:
        node.network.receivers[node.address] = lambda data, source, node=node: (
            side[source] == side[node.address] and node.receive(data, source)
        )
    run.until(200)
    assert sorted(side[node.address] for node in run.nodes if node.name in run.askers(since=120)) == [0, 1]


def test_while_a_factory_has_older_rules_all_probe_by_machines(monkeypatch):
    row = Host.row

    def announced(host, *arguments, **more):
        is_old = host.settings.factory == run.nodes[0].name and run.clock.now < 200
        return replace(row(host, *arguments, **more), rule_version=2 if is_old else 3)

    run = Run(3, 4, {"t": (SHARE + ASKS, jobs((0, 0)))})
    monkeypatch.setattr(Host, "row", announced)
    run.until(199)
    assert run.askers(since=10) <= {run.nodes[0].name}
    assert len(run.machines("t")) >= 3
    run.until(500)
    assert run.machines("t", since=230) == []


def test_a_cap_holds_however_many_jobs_wait():
    run = Run(3, 4, {"t": (SHARE + ASKS + "max_machines_running = 5", "work_seconds = 600")}).until(100)
    assert run.processors()["t"] == 5


# --- waking -------------------------------------------------------------------------------------------------


def in_back_off(options=QUICK, payload=None):
    payload = payload or jobs((100, 50), seconds=600)
    run = Run(3, 4, {"t": (SHARE + LONG_BACK_OFF + options, payload)}).until(100)
    assert run.status("t").state is WindowState.BACK_OFF
    return run


def test_waking_on_one_host_ends_the_back_off_everywhere():
    run = in_back_off()
    run.nodes[1].tell(WakeOrdered("t"))
    assert run.until(103).processors()["t"] == 1
    assert run.until(160).processors()["t"] == 12


def test_a_hook_that_wakes_all_the_time_does_not_hold_up_growth():
    run = in_back_off()
    for tenth in range(600):
        run.until(100 + tenth / 10).nodes[tenth % 3].tell(WakeOrdered("t"))
    assert run.processors()["t"] == 12


@pytest.mark.slow
@pytest.mark.parametrize("options", [QUICK, ASKS])
def test_a_hook_does_not_turn_off_the_back_off_of_a_broken_target(options):
    run = in_back_off(options, "error_part = 1\nerror_code = 600")
    for quarter in range(1200):
        run.until(100 + quarter / 4).nodes[0].tell(WakeOrdered("t"))
    assert 4 <= len(run.machines("t", since=100)) <= 10
    assert run.status("t").window.streak >= 6


def test_a_shorter_interval_counts_at_once():
    run = Run(3, 4, {"t": (SHARE + ASKS + "work_seconds = 3600", jobs((200, 2), seconds=600))}).until(100)
    for node in run.nodes:
        (target,) = node.settings.targets
        node.tell(SettingsChanged(replace(node.settings, targets=(replace(target, work_seconds=5),))))
    assert (run.until(210).processors()["t"], run.useless("t")) == (2, 0)


def test_hosts_that_emptied_the_queue_start_again_when_it_counts_jobs():
    payload = jobs((0, 12), (100, 12), seconds=30) + "\nstays = true\ndrained_code = 290"
    run = Run(3, 4, {"t": (SHARE + ASKS + "work_seconds = 300", payload)}).until(100)
    run.nodes[0].tell(WakeOrdered("t"))
    assert run.until(115).processors()["t"] == 12


@pytest.mark.slow
def test_waking_in_vain_costs_one_probe_and_begins_with_the_shortest_back_off():
    run = in_back_off(payload=jobs((0, 0))).until(2000)
    assert run.status("t").window.length_seconds > 600
    run.nodes[0].tell(WakeOrdered("t"))
    assert len(run.until(2500).machines("t", since=2000)) == 1
    assert run.status("t").window.length_seconds == 600


def test_waking_while_the_probe_has_already_looked_is_not_lost():
    run = Run(3, 4, {"t": (SHARE + LONG_BACK_OFF + QUICK, jobs((0, 0)))})
    while not run.machines("t"):
        run.until(run.clock.now + 0.1)
    run.until(run.clock.now + 5.5).nodes[2].tell(WakeOrdered("t"))
    assert len(run.until(300).machines("t")) == 2


def test_waking_ends_the_pauses_of_hosts_on_which_machines_failed():
    run = Run(3, 4, {"t": (SHARE + LONG_BACK_OFF + QUICK, "error_part = 1\nerror_code = 500")}).until(100)
    workload = run.nodes[0].workloads["t"]
    workload.payload = replace(workload.payload, error_part=0.0)
    run.nodes[0].tell(WakeOrdered("t"))
    assert run.until(200).processors()["t"] == 12


def test_waking_asks_the_queue_at_once():
    run = Run(3, 4, {"t": (SHARE + ASKS + "work_seconds = 600", jobs((100, 2), seconds=600))}).until(100)
    run.nodes[2].tell(WakeOrdered("t"))
    assert run.until(104).processors()["t"] == 2


def test_an_edit_of_the_target_ends_its_back_off_on_the_first_and_the_last_host():
    run = in_back_off(payload=jobs((0, 0)))
    probes = []
    for number, node in enumerate(run.nodes):
        (target,) = node.settings.targets
        node.tell(SettingsChanged(replace(node.settings, targets=(replace(target, gain=2),))))
        since = run.clock.now
        probes.append(len(run.until(150 + 50 * number).machines("t", since)))
    assert probes == [1, 0, 1]


# --- workers that say that they have emptied the queue ------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(("hosts", "processors", "count"), [(3, 4, 100), (2, 64, 1000)])
@pytest.mark.fuzz(but=["3-4-100"])
def test_workers_that_say_290_are_followed_by_probes_alone(hosts, processors, count):
    def useless(code):
        payload = jobs((0, count), seconds=20) + f"\nstays = true\ndrained_code = {code}"
        return Run(hosts, processors, {"t": (SHARE + QUICK + LONG_BACK_OFF, payload)}).until(500).useless("t")

    assert useless(290) == 0 < useless(200)


@pytest.mark.medium
def test_an_empty_queue_that_another_factory_polls_causes_no_update(monkeypatch):
    run = Run(3, 4, {"app": ("target_share = 1\n" + ASKS, "jobs = [[99, 1]]")}).until(100)
    updates, update = [], SpaceTarget.update
    monkeypatch.setattr(SpaceTarget, "update", lambda *given: updates.append(given) or update(*given))
    run.until(400)
    assert not updates
    assert all(run.status("app", node).answered_at > 385 for node in range(3))
