"""On a full site, a target without a count gets its probe after its back-off, as long as that is cheap."""

from itertools import pairwise

import pytest

from tests.simulation.competing_site import NO_JOBS, PILOTS, WORKERS, CompetingSite, backlog, jobs
from tests.simulation.test_shortage_shown import shown
from vacnet.console.targets import now_cell
from vacnet.decide.placement import PATIENCE_SECONDS_MAX
from vacnet.decide.time_slices import WAIT_SECONDS
from vacnet.quantities import duration
from vacnet.view.space import view_of
from vacnet.view.why import why_of

pytestmark = pytest.mark.medium

SELDOM_POLLED = WORKERS + "work_seconds = 60\n"
YIELDING = PILOTS + "yield_seconds = 10\n"
LARGE = PILOTS + "min_processors = 4\n"
BACK_OFF_SECONDS_MAX = 80
MARGIN_SECONDS = 30
"""For the hosts' turns, the running job, and the probe's boot."""


def starts(site, target, since=0.0):
    return [one.began for one in site.machines(target, since)]


@pytest.mark.parametrize(
    "giver",
    [(WORKERS, backlog(seconds=2)), (YIELDING, backlog(seconds=2, more="stays = true"))],
    ids=["long-running workers", "pilots with yield_seconds"],
)
def test_a_job_of_a_pilot_starts_after_one_back_off_beside_a_backlog(giver):
    site = CompetingSite(1, 4, shop=giver, grid=(PILOTS, jobs((150, 1))))
    assert site.until(150 + BACK_OFF_SECONDS_MAX + MARGIN_SECONDS).jobs_started("grid") == 1


@pytest.mark.parametrize(
    "payload", [NO_JOBS, "error_part = 1\nerror_code = 600"], ids=["no work", "broken pilots"]
)
def test_a_target_that_never_has_work_costs_one_request_for_each_back_off(payload):
    site = CompetingSite(2, 4, shop=(SELDOM_POLLED, backlog(seconds=5)), grid=(PILOTS, payload)).until(700)
    gaps = [later - earlier for earlier, later in pairwise(site.requests(since=300))]
    assert min(gaps) >= BACK_OFF_SECONDS_MAX
    assert max(gaps) <= BACK_OFF_SECONDS_MAX + 2 * MARGIN_SECONDS


def test_probes_that_fail_on_one_host_after_the_other_come_at_most_once_a_minute():
    broken = (PILOTS, "error_part = 1\nerror_code = 700")
    site = CompetingSite(3, 4, shop=(SELDOM_POLLED, backlog(seconds=5)), grid=broken).until(500)
    assert min(later - earlier for earlier, later in pairwise(site.requests())) >= 60


def test_one_host_makes_room_for_a_large_probe_and_does_not_do_so_again_soon():
    shop = (PILOTS + "yield_seconds = 900\n", backlog(seconds=600, more="stays = true"))
    site = CompetingSite(2, 4, shop=shop, grid=(LARGE, NO_JOBS)).until(2400)
    assert len(starts(site, "grid", since=60)) == 1
    assert len(site.requests()) == 4


def test_a_costly_probe_still_gets_its_turn_from_long_running_workers():
    patient = (PILOTS, f"{NO_JOBS}\nboot_seconds = 1200")
    site = CompetingSite(1, 4, shop=(SELDOM_POLLED, backlog(seconds=30)), grid=patient).until(5 * 3600)
    waits = [later.began - earlier.ended for earlier, later in pairwise(site.machines("grid", 0))]
    assert max(waits) < PATIENCE_SECONDS_MAX + WAIT_SECONDS + 2 * MARGIN_SECONDS


@pytest.mark.parametrize(
    ("at", "options", "boot"),
    [(30, "", 3), (30, "backoff_seconds = 200", 3), (420, "", 40)],
    ids=["once a minute", "back-off", "cost"],
)
def test_why_says_when_a_worker_is_asked_to_leave_for_the_next_probe(at, options, boot):
    shop = (WORKERS, backlog(seconds=5, boot=boot))
    site = CompetingSite(1, 4, shop=shop, grid=(PILOTS + options, NO_JOBS)).until(at)
    _, head = shown(site, "grid")
    due_at = at + why_of(site.nodes[0].agent, "grid", at).shortage.probe_in
    assert "next probe" in head
    assert site.until(due_at + 5).requests(since=at) == [pytest.approx(due_at + 2, abs=2)]


@pytest.mark.parametrize(("at", "boot"), [(30, 3), (420, 40)], ids=["after the back-off", "during it"])
def test_targets_gives_the_time_of_a_probe_that_is_due_later_than_the_back_off_ends(at, boot):
    site = CompetingSite(1, 4, shop=(WORKERS, backlog(seconds=5, boot=boot)), grid=(PILOTS, NO_JOBS))
    agent = site.until(at).nodes[0].agent
    (grid,) = (one for one in view_of(agent, at).targets if one.name == "grid")
    probe_in = why_of(agent, "grid", at).shortage.probe_in
    assert now_cell(grid).text.endswith(f" {duration(probe_in)}")
