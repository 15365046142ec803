"""`why`, `targets` and the dashboard say which resource is short, who has it, and what a minimum lacks."""

import pytest

from tests import wording
from tests.simulation.competing_site import (
    NO_JOBS,
    ONE_JOB_EACH,
    WORKERS,
    CompetingSite,
    backlog,
    jobs,
    memory,
    with_share,
)
from tests.simulation.test_minimum import NO_QUEUE, minimum
from tests.simulation.test_starving import GPU
from vacnet.agent.room.standing import Standings
from vacnet.api.answers import SpaceState
from vacnet.api.rules import ADVICE, Rule
from vacnet.console import targets
from vacnet.console.why_answer import answer
from vacnet.view.space import view_of
from vacnet.view.why import why_of

pytestmark = pytest.mark.medium


def shown(site, name):
    """Check the wording of all views of a target; return its state and the first line of `why`."""
    agent, now = site.nodes[0].agent, site.clock.now
    view = view_of(agent, now)
    space = SpaceState(
        time=now,
        space="site",
        version="",
        warnings=(),
        factory=agent.settings.factory,
        factories=view.factories,
        targets=view.targets,
        processors=view.processors,
        starts_last_minute=0,
    )
    (target,) = (one for one in view.targets if one.name == name)
    page = answer(why_of(agent, name, now), 100, space, first_end=now + 86_000)
    wording.check([targets.now_cell(target).text, targets.detail(target), page])
    assert "23h" not in page
    return target, page.partition("\n")[0]


def holders(target):
    return [(one.target, one.amount, one.leaving) for one in target.shortage.holders]


def test_a_target_that_lacks_memory_is_told_who_has_it():
    reports = (WORKERS + memory(8), backlog(seconds=900))
    site = CompetingSite(1, 8, reports=reports, mail=(WORKERS, jobs((60, 1)))).until(100)
    mail, _ = shown(site, "mail")
    assert (mail.shortage.resource, holders(mail)) == ("memory", [("reports", 16, 1)])


def test_a_share_of_the_memory_is_a_share_although_it_is_few_processors():
    site = CompetingSite(
        1, 16, reports=(WORKERS + memory(8), backlog()), images=(WORKERS + memory(4), backlog())
    )
    reports, _ = shown(site.until(200), "reports")
    assert (reports.processors < reports.due, reports.shortage.machines_due) == (True, 2)
    assert reports.shortage.has_share


def test_a_target_that_waits_for_its_turn_is_told_when_it_comes():
    site = CompetingSite(1, 4, gpus=1, a=(GPU, backlog()), b=(GPU, backlog(60))).until(300)
    waiting, head = shown(site, "b")
    assert (waiting.shortage.resource, holders(waiting)) == ("gpus", [("a", 1, 0)])
    assert waiting.shortage.turn in head
    assert site.until(300 + waiting.shortage.turn_in).workers("b") == 1


def test_a_target_that_stays_back_is_told_for_whom_and_how_long():
    others = {
        "large": (with_share(ONE_JOB_EACH, 2) + "min_processors = 3", backlog(130, seconds=600)),
        "short": (ONE_JOB_EACH, jobs((100, 1), seconds=80)),
    }
    site = CompetingSite(1, 8, app=(with_share(WORKERS, 3), backlog(seconds=5)), **others).until(300)
    assert site.nodes[0].agent.scheduler.targets["app"].reason.rule == Rule.CHOICE_GAVE_WAY
    shown(site, "app")


def test_no_turn_is_promised_beside_workers_that_never_give_way():
    site = CompetingSite(1, 4, gpus=1, a=minimum(1, GPU), b=(GPU, backlog(60)), c=(GPU, backlog(60)))
    assert shown(site.until(300), "b")[0].shortage.turn_in is None


@pytest.mark.parametrize("options", [WORKERS, NO_QUEUE], ids=["empty-queue", "no-queue"])
def test_a_minimum_that_is_met_lacks_nothing_on_a_full_host(options):
    site = CompetingSite(1, 4, app=minimum(1, options), video=(WORKERS, backlog(30))).until(100)
    app, head = shown(site, "app")
    assert (app.minimum.missing, app.shortage, app.waiting) == (0, None, 0 if options is WORKERS else None)
    assert head.endswith(ADVICE[Rule.QUEUE_EMPTY if options is WORKERS else Rule.MINIMUM_MET].verdict)


def test_a_target_below_its_minimum_does_not_have_its_share():
    app, _ = shown(CompetingSite(1, 2, app=minimum(3, NO_QUEUE)).until(100), "app")
    assert (app.minimum.workers, app.minimum.missing) == (3, 1)
    assert not app.shortage.has_share


def test_the_view_works_out_no_shares_for_targets_without_jobs(monkeypatch):
    site = CompetingSite(1, 2, app=minimum(2), mail=(WORKERS, NO_JOBS)).until(100)
    monkeypatch.delattr(Standings, "of")
    assert [one.shortage for one in view_of(site.nodes[0].agent, 100).targets] == [None, None]


def test_a_host_without_the_gpu_knows_that_and_which_host_has_one():
    site = CompetingSite(1, 4, more_hosts="count = 1\nprocessors = 4\ngpus = 1", a=(GPU, backlog())).until(
        100
    )
    small, large = (why_of(node.agent, "a", site.clock.now) for node in site.nodes)
    assert (bool(small.too_large), bool(large.too_large)) == (True, False)
    assert [one.factory for one in small.has if one.possible] == [large.factory]
