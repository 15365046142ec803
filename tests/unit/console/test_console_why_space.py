"""`vacnet why` answers for the space: a dead queue, a dead host, and hosts that can run what this cannot."""

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.answer_builders import make_factory, make_target
from tests.support.scenes import NOW, space
from tests.unit.console.test_console_why import HAS, IDLE, NAMES, WINDOW
from vacnet.api.answers import WhyState
from vacnet.api.causes import OUTAGE
from vacnet.api.client import ClientError
from vacnet.api.conditions import Topic
from vacnet.api.rules import Reason, Rule
from vacnet.api.space import Trouble
from vacnet.api.vetoes import Veto
from vacnet.api.why import QueueFacts, describe_queue
from vacnet.console.why_answer import answer
from vacnet.console.why_space import ASKED_MAX, FAILURES_MAX, survey_of
from vacnet.problems import Problem

HERE, SMALL, GPU = NAMES
NO_GPU = "too large for this host: needs 1 GPU (this factory offers 0)"
UNFIT = replace(HAS, can=0)
TRAIN = replace(
    IDLE,
    target="train",
    window=replace(WINDOW, state="open"),
    has=(UNFIT, replace(UNFIT, factory=SMALL), replace(UNFIT, factory=GPU, possible=4)),
    reason=Reason("train", Rule.FIT_NEVER, NO_GPU),
)
FULL = replace(TRAIN, reason=Reason("train", Rule.CAP_FACTORY, "max_machines_per_factory is 1"))
DRAINING = replace(
    TRAIN,
    reason=Reason("train", Rule.HOST_VETO, "draining: new fans"),
    vetoes=(Reason("", Veto.DRAINING, "draining: new fans"),),
)
SILENT = QueueFacts(
    is_used=True, is_expected=False, waiting=None, asked_by="", asked_ago=40.0, claimed=0, fails_on=(HERE,)
)
REFUSED = Problem(OUTAGE, "Redis at db:6379 refuses connections", "start it")


def site(gpu_state="live", **more):
    factories = (
        make_factory(HERE, itself=True),
        make_factory(SMALL),
        make_factory(GPU, state=gpu_state, heard_seconds=35.0),
    )
    return replace(space(factories, (make_target("train"),)), **more)


def without_gpu_host(why=TRAIN):
    return replace(why, has=(*why.has[:2], replace(why.has[2], live=False)))


class Hosts:
    """Answers for other hosts; one that has no answer fails."""

    def __init__(self, answers):
        self.answers, self.asked = answers, []

    def why_of(self, factory, _target):
        self.asked.append(factory)
        if factory not in self.answers:
            raise ClientError("remote.no-answer", "no answer")
        return WhyState(factory=factory, time=NOW, why=replace(self.answers[factory], factory=factory))


def page(here, state, others):
    text = answer(here, 100, state, survey=survey_of(here, Hosts(others).why_of))
    wording.check(text)
    return text.partition("\n")[0], text


@pytest.mark.parametrize("state", ["silent", "departed"])
def test_the_dead_host_that_had_the_only_gpu_comes_first(state):
    head, text = page(without_gpu_host(), site(state), {SMALL: TRAIN})
    assert GPU in head
    assert text.count("needs 1 GPU") == 1


def test_a_host_that_has_only_just_died_comes_first_too():
    assert GPU in page(TRAIN, site(), {SMALL: TRAIN})[0]


def test_a_host_that_cannot_be_asked_is_not_taken_for_dead():
    def why_of(_factory, _target):
        raise ClientError("remote.too-old", "its release is too old")

    assert answer(TRAIN, 100, site(), survey=survey_of(TRAIN, why_of)) == answer(TRAIN, 100, site())


def test_an_absent_host_is_not_blamed_unless_it_could_run_the_target():
    head, text = page(replace(TRAIN, has=TRAIN.has[:2]), site("departed"), {SMALL: TRAIN})
    assert (GPU in head, GPU in text) == (False, True)


def test_a_drain_does_not_hide_that_a_host_is_too_small():
    here = without_gpu_host(replace(DRAINING, too_large=NO_GPU))
    head, text = page(here, site("silent"), {SMALL: TRAIN})
    assert (GPU in head, "undrain" in text) == (True, False)


def test_the_drain_of_the_only_host_that_fits_is_shown_with_its_remedy():
    _, text = page(TRAIN, site(), {SMALL: TRAIN, GPU: DRAINING})
    assert ("new fans" in text, "undrain" in text) == (True, True)


def test_a_target_that_fits_nowhere_is_not_left_to_larger_hosts():
    assert page(TRAIN, site(), {SMALL: TRAIN, GPU: TRAIN})[1] != answer(TRAIN, 100, site())


@pytest.mark.parametrize("here", [TRAIN, DRAINING], ids=["small", "draining"])
def test_a_host_that_can_run_the_target_gives_the_answer(here):
    head, text = page(here, site(), {SMALL: TRAIN, GPU: FULL})
    assert GPU in head
    assert (FULL.reason.words in text, here.reason.words in text) == (True, True)
    assert ("undrain" in text) == (here is DRAINING)


@pytest.mark.parametrize(
    ("here", "asked"),
    [
        (TRAIN, [GPU]),
        (FULL, []),
        (replace(DRAINING, vetoes=(Reason("", Veto.OVERLOAD, "load"),)), []),
        (replace(TRAIN, too_large=NO_GPU, reason=Reason("train", Rule.HOLD_SPACE)), []),
    ],
)
def test_others_are_asked_only_if_this_host_cannot_run_it_and_the_likeliest_first(here, asked):
    hosts = Hosts({SMALL: TRAIN, GPU: FULL})
    survey_of(here, hosts.why_of)
    assert hosts.asked == asked


@pytest.mark.parametrize(("do_answer", "asked"), [(True, ASKED_MAX), (False, FAILURES_MAX)])
def test_few_hosts_of_a_large_space_are_asked_and_nothing_is_claimed_of_the_rest(do_answer, asked):
    names = [f"wn{number}" for number in range(100)]
    here = replace(TRAIN, has=(UNFIT, *(replace(UNFIT, factory=name) for name in names)))
    hosts = Hosts(dict.fromkeys(names * do_answer, TRAIN))
    assert answer(here, 100, site(), survey=survey_of(here, hosts.why_of)) == answer(here, 100, site())
    assert len(hosts.asked) == asked


def outage(**more):
    values = {"status": "CRITICAL", "factories": (HERE,), "seconds": 40.0, "said_by": HERE} | more
    return site(troubles=(Trouble(name=Topic.QUEUES, target="train", problems=(REFUSED,), **values),))


def test_a_dead_broker_comes_before_lack_of_room_and_is_said_once():
    here = replace(TRAIN, queue=SILENT, reason=Reason("train", Rule.FIT_NONE, "no room"))
    head, text = page(here, outage(), {})
    assert head == f"train: {REFUSED.text}"
    assert (text.count(REFUSED.text), text.count(REFUSED.remedy)) == (1, 1)


def test_a_dead_queue_comes_first_before_its_warning_has_arrived():
    assert page(replace(FULL, queue=SILENT), site(), {})[0] != answer(FULL, 100, site()).partition("\n")[0]


@pytest.mark.parametrize("changes", [{"waiting": 3}, {"is_held": True}], ids=["others-poll", "held"])
def test_a_failed_poll_that_stops_nothing_does_not_come_first(changes):
    head, text = page(replace(FULL, queue=replace(SILENT, **changes)), outage(), {})
    assert (REFUSED.text in head, REFUSED.text in text) == (False, True)


def test_more_jobs_than_the_workers_are_sized_for_are_explained():
    queue = replace(SILENT, waiting=0, asked_by=HERE, running=8, slots=4, fails_on=(HERE, SMALL))
    wording.check(describe_queue(queue))


def test_tasks_that_a_crashed_worker_may_have_left_are_named():
    stranded = site(targets=(make_target("train", jobs_unacked=5),))
    assert "5 tasks" in page(FULL, stranded, {})[1]
