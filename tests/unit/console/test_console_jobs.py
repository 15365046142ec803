"""What the tables and the first screen show of workers' states, jobs and memory."""

import msgspec
import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.test_worker_activity import deaf_site, site
from tests.support.answer_builders import NOW, drawn, make_factory, make_machine, make_target, make_view
from tests.support.job_scenes import TARGETS, WORKERS
from tests.unit.console.dashboard.screens import opened
from tests.unit.console.dashboard.sources import FakeSource
from tests.unit.console.test_console_queues import observed, targets
from tools.pages.sites import OVERLOADED, SILENT, Site, SiteSource
from tools.waiting import eventually
from vacnet.api.workers import CpuUse, JobRates
from vacnet.console.jobs import done_column, job_cells, job_facts
from vacnet.console.machine_details import details_view
from vacnet.console.machines import machines_view
from vacnet.console.space import space_view
from vacnet.console.targets import now_cell, pipe_facts, targets_view
from vacnet.view.space import with_marks

SPACE = make_view([make_factory("vac01.example.org", itself=True)], TARGETS)
BY_NAME = {one.name: one for one in TARGETS}
VIEWS = {
    "machines": lambda: machines_view(WORKERS, NOW),
    "targets": lambda: targets_view(SPACE, NOW),
    "space": lambda: space_view(SPACE, NOW),
}


def sums(*shown):
    return [fact.text for fact in job_facts(shown)]


@pytest.mark.parametrize("width", [80, 160])
@pytest.mark.parametrize("name", VIEWS)
def test_recorded_screen(name, width):
    wording.check_named(f"{name}-jobs-{width}", drawn(VIEWS[name](), width))


def test_recorded_details_of_workers():
    chosen = replace(WORKERS, machines=WORKERS.machines[1:4])
    wording.check_named("machine-details-80", drawn(details_view(chosen, NOW), 80))


def test_texts_of_another_factory_cannot_control_the_terminal():
    odd = replace(WORKERS.machines[0], worker_state="\x1b[2J", health="\x1b[2J", name="\x1b[2J")
    for view in (machines_view, details_view):
        assert "\x1b" not in drawn(view(replace(WORKERS, machines=(odd,)), NOW), 200)


def test_an_unknown_number_is_not_shown_as_zero():
    def texts(**rates):
        cells = job_cells(replace(TARGETS[0], jobs=JobRates(**rates)))
        return [cells[key].text for key in ("done", "failed", "oldest")]

    assert texts(done_per_minute=0) == ["0", "", ""]
    assert texts(done_per_minute=3, failed_per_hour=0, is_partial=True) == ["3+?", "", ""]
    assert texts(succeeded_per_hour=0, failed_per_hour=0, is_hour_partial=True) == ["", "", ""]


@pytest.mark.parametrize(
    ("rates", "title", "text", "line"),
    [
        (
            JobRates(done_per_minute=59, failed_per_minute=59, failed_per_hour=64),
            "done/min",
            "0",
            ["Jobs: 0 done/min", "64 failed/h"],
        ),
        (JobRates(done_per_minute=59), "ended/min", "59", ["Jobs: 59 ended/min"]),
        (
            JobRates(done_per_minute=59, succeeded_per_minute=50, failed_per_hour=9, is_estimated=True),
            "done/min",
            "~50",
            ["Jobs: ~50 done/min", "~9 failed/h"],
        ),
        (
            JobRates(succeeded_per_hour=36, failed_per_hour=4, is_hour_partial=True),
            "done/h",
            "36+",
            ["Jobs: 36+ done/h", "4+ failed/h"],
        ),
    ],
)
def test_only_jobs_that_have_succeeded_are_called_done(rates, title, text, line):
    target = replace(TARGETS[0], jobs=rates, jobs_running=None, waiting=None)
    column = done_column([target])
    assert column.title == title
    assert job_cells(target)[column.key].text == text
    assert sums(target) == line


def test_each_pipe_has_its_totals_and_pilots_without_cpu_time_are_pointed_out():
    def pilots(name, pipe, processors, efficiency, low_seconds=0.0):
        cpu = CpuUse(efficiency=efficiency, processors=processors, low_seconds=low_seconds)
        return make_target(name, pipe=pipe, processors=processors, due=8, cpu=cpu)

    targets = pilots("lhcb-mc", "lhcb", 6, 1.0), pilots("lhcb-user", "lhcb", 2, 0.0, 3600), TARGETS[0]
    assert [one.text for one in pipe_facts(targets)] == ["Pipes: lhcb has 8, due 16, cpu 75%"]
    assert now_cell(targets[1]).text == "almost no CPU for 1h00m"
    assert "CPU" not in now_cell(pilots("young", "", 2, 0.0, 3599)).text


@pytest.mark.medium
async def test_one_key_goes_through_all_plots():
    titles = ("processors really used", "jobs done per hour", "jobs failed per hour", "jobs waiting")
    async with opened(FakeSource(state=SPACE), overview=True, size=(120, 50)) as shown:
        for title in titles:
            await shown.press("v")
            await eventually(lambda title=title: f"{title}, last" in shown.text)
        assert titles[-1] not in await shown.press("v")


@pytest.mark.parametrize(
    ("succeeded", "failed", "is_failing"), [(0, 59, True), (1, 59, False), (0, 2, False)]
)
def test_a_target_whose_jobs_all_fail_is_not_called_running(succeeded, failed, is_failing):
    rates = JobRates(
        done_per_minute=succeeded + failed, succeeded_per_minute=succeeded, failed_per_minute=failed
    )
    assert (now_cell(replace(BY_NAME["billing"], jobs=rates)) != now_cell(BY_NAME["billing"])) is is_failing


def test_tasks_that_workers_have_prefetched_are_shown():
    target = replace(TARGETS[0], jobs=None, jobs_running=4, jobs_unacked=16, waiting=0)
    assert job_cells(target)["unacked"].text == "16"
    assert sums(target) == ["Jobs: 4 running", "16 unacked", "0 waiting"]


def test_prefetched_tasks_that_were_not_all_read_are_marked():
    target = replace(TARGETS[0], jobs=None, jobs_running=4, jobs_unacked=2000, is_unacked_partial=True)
    assert job_cells(target)["unacked"].text == "2000+"
    assert "2000+ unacked" in sums(target)


def test_a_sum_says_that_it_lacks_a_target_whose_workers_do_not_report():
    billing = BY_NAME["billing"]
    assert sums(billing, BY_NAME["imports"]) == ["Jobs: 12 done/min", "0 failed/h", "1 running", "0 waiting"]
    assert sums(billing, BY_NAME["no-reports"]) == ["Jobs: 12+ done/min", "1+ running", "5 waiting"]
    assert sums(BY_NAME["no-reports"]) == []


def many_hosts(shown):
    state = SiteSource(Site(hosts=300, troubles={40: SILENT, 12: OVERLOADED})).space()
    return FakeSource(state=replace(state, targets=shown))


@pytest.mark.medium
async def test_the_first_screen_has_the_jobs_of_a_dozen_targets_on_many_hosts():
    async with opened(many_hosts(TARGETS), overview=True) as shown:
        wording.check_named("first-screen-jobs", shown.text)
        assert all(one.name in shown.text for one in TARGETS)


@pytest.mark.medium
async def test_targets_that_do_not_fit_are_named_if_their_jobs_fail_or_wait():
    first = [replace(TARGETS[0], name=f"a{number}") for number in range(20)]
    async with opened(many_hosts((*first, *TARGETS[-1:])), overview=True) as shown:
        (line,) = (line for line in shown.text.splitlines() if "(press 1)" in line)
        assert line.count("thumbnails") == 2


@pytest.mark.medium
async def test_the_first_screen_has_no_column_that_no_target_fills():
    only_done = replace(BY_NAME["exports"], jobs=JobRates(done_per_minute=4))
    async with opened(many_hosts((only_done,)), overview=True) as shown:
        assert [title in shown.text for title in ("ended/min", "failed/h", "oldest")] == [True, False, False]
        assert "7 for 50m00s" in shown.text


@pytest.mark.medium
async def test_recorded_panes():
    async with opened(FakeSource(state=SPACE, machines={WORKERS.factory: WORKERS})) as shown:
        wording.check_named("targets-pane-jobs", shown.text)
        wording.check_named("machines-pane-jobs", await shown.press("3"))


# --- from the agents of a simulated space ---------------------------------------------------------


@pytest.mark.medium
def test_a_factory_and_an_observer_show_the_jobs_of_the_whole_space():
    run = site("jobs_per_hour = 14400\nwork_seconds = 2")
    assert (targets(run.until(2))["app"].jobs, targets(run)["app"].jobs_running) == (None, None)
    for target in (targets(run.until(300))["app"], observed(run)["app"]):
        assert target.jobs.done_per_minute == pytest.approx(240, rel=0.25)
        assert 0 < target.jobs_running <= 12


@pytest.mark.medium
def test_the_running_jobs_are_only_a_minimum_while_a_factory_is_down():
    run = site("work_seconds = 2\njobs = [[0, 99999]]").until(100)
    assert targets(run)["app"].workers_unreported == 0
    lost = len(run.nodes[1].workers)
    run.nodes[1].crash()
    assert 0 < lost == targets(run.until(200))["app"].workers_unreported


@pytest.mark.medium
def test_a_factory_lists_what_its_workers_do():
    (node,) = deaf_site(1).until(100).nodes
    (uuid,) = node.workers
    listed = with_marks(
        [make_machine(0, "app", "running", uuid=uuid), WORKERS.machines[-1]], node.agent, node.now
    )
    seen = [
        (one["worker_state"], one["jobs_running"], one["jobs_done"]) for one in msgspec.to_builtins(listed)
    ]
    assert seen == [("idle", 0, 0), ("", None, None)]
