"""The work and the incidents that a factory finds in its snapshots."""

import sqlite3
from contextlib import closing

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.answer_builders import drawn, make_factory, make_target, make_view
from tests.unit.factory.test_timeline import DAY, HOUR, START
from vacnet.api.answers import SpaceHistory
from vacnet.api.shortage import Shortage
from vacnet.api.space import RolloutState, Trouble
from vacnet.api.timeline import OTHERS, timeline_of
from vacnet.api.work import TARGETS_MAX
from vacnet.api.workers import CpuUse, JobRates, WorkTotals
from vacnet.console.history import history_view
from vacnet.console.plot import measures
from vacnet.factory.past import incidents
from vacnet.factory.past import timeline as condensing
from vacnet.factory.past.snapshots import FILE, SnapshotContent, Snapshots, packed
from vacnet.problems import Problem
from vacnet.record.snapshots import SnapshotLog

OWN, OTHER = "vac01.example.org", "vac02.example.org"
NO_MEMORY = Shortage(resource="memory", holders=(), machines_due=1, has_share=True, turn_in=None)
OUTAGE = Problem("queue.unreachable", "Redis at broker:6379 refuses connections")


def target(name="mail", **changes):
    return make_target(name, **{"totals": WorkTotals(), "processors": 2} | changes)


def space(*targets, other=None, troubles=()):
    hosts = make_factory(OWN, itself=True), make_factory(OTHER, **other or {})
    return replace(make_view(hosts, targets), factory=OWN, troubles=troubles)


def store(directory, state_at, times):
    """Store a snapshot for each of these seconds after `START`."""
    with closing(SnapshotLog(directory / FILE)) as log:
        for seconds in times:
            state = replace(state_at(seconds), time=START + seconds)
            log.add(state.time, packed(SnapshotContent(state, ())))


async def ask(directory, seconds, points=1, age=0):
    snapshots = Snapshots(directory)
    with closing(sqlite3.connect(directory / FILE)) as connection:
        (count,) = connection.execute("SELECT count(*) FROM pictures").fetchone()
    for _ in range(count // condensing.BATCH + 1):
        found = await snapshots.work(START, START + seconds, points, START + seconds + age)
    await snapshots.close()
    return found


def steady(seconds):
    totals = WorkTotals(succeeded=3 * seconds, failed=seconds // 10, empty_seconds=seconds // 2)
    return space(target(totals=totals, cpu=CpuUse(efficiency=0.25, processors=2), waiting=7))


@pytest.mark.parametrize("age", [0, DAY, 80 * DAY])
async def test_the_work_adds_up_exactly_in_steps_of_every_length(tmp_path, age):
    store(tmp_path, steady, range(0, 601, 10))
    work = (await ask(tmp_path, HOUR, age=age)).points[0].by_target["mail"]
    assert work.succeeded == pytest.approx(1800)
    assert work.failed == pytest.approx(60)
    assert work.empty_seconds == pytest.approx(300)
    assert work.cpu_efficiency == pytest.approx(0.25)
    assert not work.is_partial


@pytest.mark.parametrize(
    ("measure", "title", "rate"),
    [
        (measures.CPU, "processors really used", 0.5),
        (measures.DONE, "jobs done per minute", 180),
        (measures.FAILED, "jobs failed per hour", 360),
        (measures.WAITING, "jobs waiting", 7),
    ],
)
async def test_a_measure_is_plotted_as_a_rate_with_gaps(tmp_path, measure, title, rate):
    store(tmp_path, steady, range(0, 601, 10))
    shown = measures.plotted(await ask(tmp_path, 1200, 2), measure, timeline_of((), 0, 1, 1))
    first, second = shown.timeline.points
    assert shown.title == title
    assert first.by_target == {"mail": pytest.approx(rate)}
    assert second is None


async def test_a_plot_names_the_targets_that_it_lacks(tmp_path):
    store(tmp_path, lambda _: space(target()), range(0, 61, 10))
    shown = measures.plotted(await ask(tmp_path, 60, 2), measures.FAILED, timeline_of((), 0, 1, 1))
    assert shown.note == "unknown for mail"
    assert shown.timeline.points == (None, None)


async def test_after_a_restart_the_totals_go_on_and_are_partial(tmp_path):
    store(tmp_path, steady, range(0, 101, 10))
    store(tmp_path, lambda seconds: steady(seconds - 400), range(400, 501, 10))
    found = await ask(tmp_path, 600)
    work = found.points[0].by_target["mail"]
    assert work.succeeded == pytest.approx(600)
    assert work.is_partial
    assert [(one.kind, one.began - START, one.ended - START) for one in found.incidents] == [
        ("gap", 100, 400)
    ]


async def test_the_jobs_of_a_gap_make_no_peak_and_the_plot_says_that_some_are_missing(tmp_path):
    store(tmp_path, steady, [*range(0, 101, 10), *range(400, 501, 10)])
    found = await ask(tmp_path, 600)
    assert found.points[0].by_target["mail"].succeeded == pytest.approx(600)
    assert measures.plotted(found, measures.DONE, timeline_of((), 0, 1, 1)).note == "partial for mail"


def test_joined_incidents_end_with_the_last():
    long, short = (incidents.gap(*times, OWN) for times in ((1, 900), (50, 60)))
    assert incidents.joined([long, short]) == [long]


async def test_a_step_has_a_bounded_number_of_targets(tmp_path):
    store(tmp_path, lambda seconds: space(*(target(f"t{seconds}-{n}") for n in range(40))), (0, 10, 20))
    by_target = (await ask(tmp_path, 30)).points[0].by_target
    assert len(by_target) == TARGETS_MAX
    assert by_target[OTHERS].processor_seconds == pytest.approx(20 * (80 - TARGETS_MAX + 1))
    assert all(one.is_partial for one in by_target.values())


def night(seconds):
    """A rollout that stops, a backlog, a dead Redis that returns briefly, and a dead host."""
    rollout = (
        RolloutState(outdated=1, on_trial=0, is_stopped=seconds >= 150) if 120 <= seconds < 240 else None
    )
    mail = replace(steady(seconds).targets[0], version=2 if seconds < 120 else 4, rollout=rollout, waiting=0)
    reports = target("reports", totals=WorkTotals(unjudged=seconds // 60), waiting=0)
    if 300 <= seconds < 600:
        jobs = JobRates(oldest_seconds=seconds - 300)
        reports = replace(reports, waiting=seconds, shortage=NO_MEMORY, jobs=jobs)
    troubles = ()
    if 660 <= seconds < 720 or 750 <= seconds < 840:
        age = (seconds - 660) % 90
        trouble = Trouble(
            name="queues", target="", status="WARNING", factories=(OWN,), seconds=age, problems=(OUTAGE,)
        )
        troubles = tuple(replace(trouble, target=name) for name in ("mail", "reports"))
    other = {"state": "silent", "heard_seconds": seconds - 900} if seconds >= 920 else None
    return space(mail, reports, other=other, troubles=troubles)


@pytest.mark.usefixtures("utc")
async def test_each_incident_is_told_once_with_its_times(tmp_path):
    store(tmp_path, night, range(0, 1201, 10))
    found = await ask(tmp_path, 1200)
    assert [(one.kind, one.began - START, one.ended and one.ended - START) for one in found.incidents] == [
        ("deployment", 120, 240),
        ("backlog", 300, 600),
        ("warning", 660, 840),
        ("absence", 900, None),
    ]
    assert found.points[0].by_target["reports"].short_seconds == {"memory": pytest.approx(300)}
    now = START + 1200
    history = SpaceHistory(factory=OWN, time=now, since=START, tallies=(), counted=2, missing={}, work=found)
    wording.check(drawn(history_view(history, now, "target", START), 80))


async def test_a_short_absence_and_a_short_wait_are_no_incidents(tmp_path):
    def hiccup(seconds):
        is_short = seconds == 20
        waiting = target(waiting=int(is_short), shortage=NO_MEMORY)
        return space(waiting, other={"state": "unknown", "heard_seconds": None} if is_short else None)

    store(tmp_path, hiccup, range(0, 61, 10))
    assert (await ask(tmp_path, 60)).incidents == ()


@pytest.mark.parametrize(
    ("before", "after", "texts"),
    [
        pytest.param({}, {"revision": "b", "version": 2}, ["deployed by push 1"], id="the first push"),
        pytest.param({"version": 3}, {"revision": "b"}, ["changed on a host"], id="a second edit"),
        pytest.param({"pipe": "lhcb"}, {"revision": "b"}, ["changed by its pipe"], id="a pipe"),
        pytest.param({}, {"revision": "b", "restarts": 1}, ["restarted"], id="a restart"),
        pytest.param({"revision": ""}, {"revision": "a", "version": 8}, [], id="this factory has started"),
    ],
)
def test_each_change_of_a_target_is_a_deployment(before, after, texts):
    first = target(**{"revision": "a"} | before)
    lasting, _ = incidents.follow({}, space(first), space(replace(first, **after)))
    assert [one.text for one in lasting.values()] == texts
