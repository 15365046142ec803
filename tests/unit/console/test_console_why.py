"""`vacnet why` as text, in every state of a window; the pages in docs/ show some of them."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.answer_builders import make_factory, make_machine, make_target
from tests.support.scenes import HEALTHY, NOW, space
from vacnet.api.answers import DecisionState, Machines
from vacnet.api.client import ClientError
from vacnet.api.rules import ADVICE, NO_START, Decision, Reason, Rule
from vacnet.api.space import OutcomeState
from vacnet.api.vetoes import Veto
from vacnet.api.why import (
    Candidate,
    FactoryCounts,
    GrowthFacts,
    HoldFacts,
    QueueFacts,
    RoomFacts,
    RoomHolder,
    Why,
    WindowFacts,
)
from vacnet.console.why import past, proof
from vacnet.console.why_answer import answer, last_bad_machine
from vacnet.decide.shares import Choice, Contender, Deficit, Quota
from vacnet.decide.tickets import NO_CAP
from vacnet.view.vetoes import problem_of

DOCS = Path(__file__).parents[3] / "docs"
NAMES = ("vac01.example.org", "vac02.example.org", "vac03.example.org")
LOTS = ("358baed30bab630a", "85e627dab4f62cec", "a51052e40da0c508")

HAS = FactoryCounts(
    factory=NAMES[0],
    live=True,
    weight=1.0,
    machines_running=0,
    machines_starting=0,
    processors=0,
    can=2,
    proven=0,
    unproven=0,
    proofs=0,
    noworks=0,
    uncontradicted=0,
    tickets=(),
    claim=-1,
    kept=0,
    last_code=0,
    last_ago=None,
    error_code=0,
    error_ago=None,
)
WINDOW = WindowFacts(
    number=3,
    opener=NAMES[2],
    opened_ago=3.4,
    length=20.0,
    streak=3,
    open=False,
    state="back-off",
    ends_in=16.6,
    gain=1,
    proofs=0,
    noworks=0,
    uncontradicted=0,
    unproven=0,
    tickets_out=0,
)
LOT = Deficit(target="worker", group="worker", share=1.0, due=11.0, running=5.0, weight=6.0)
DRAWN = Choice(lots=(LOT,), running=5.0, free=6.0, mark=0.3, chosen="worker")
IDLE = Why(
    target="idle",
    factory=NAMES[0],
    share=1.0,
    group="idle",
    hold=None,
    window=WINDOW,
    has=(
        HAS,
        replace(HAS, factory=NAMES[1], can=3),
        replace(HAS, factory=NAMES[2], can=3, last_code=300, last_ago=3.4),
    ),
    next_ticket=0,
    candidates=tuple(Candidate(*row) for row in zip(NAMES, LOTS, range(3), strict=True)),
    growth=None,
    kept=None,
    reason=Reason("idle", "window.back-off", f"back-off ends in 16s; {NAMES[2]} opened window 3"),
    vetoes=(),
    choice=DRAWN,
    choice_ago=2.1,
)
BUSY = (
    replace(HAS, machines_running=3, processors=3, can=0, proofs=2, unproven=1, tickets=(0, 2, 4, 5, 6)),
    replace(HAS, factory=NAMES[1], live=False, machines_running=2, processors=2, noworks=1, can=0),
    replace(HAS, factory=NAMES[2], machines_starting=1, processors=1, error_code=500, error_ago=9.0),
)
GROWING = replace(
    IDLE,
    target="worker",
    window=replace(WINDOW, state="growing", ends_in=-61.0, proofs=2, noworks=1, tickets_out=5, streak=1),
    has=BUSY,
    next_ticket=1,
    candidates=(Candidate(NAMES[2], LOTS[2], 0),),
    reason=Reason("worker", "ticket.waiting", "this factory is number 2 of 2 in line for ticket 1"),
    vetoes=(Reason("", "host.draining", "draining since 11:40: new \x1b[2J DIMMs"),),
    choice=replace(
        DRAWN,
        lots=(
            replace(LOT, share=3.0, group="work", due=9.0, running=6.0, weight=2.0),
            Deficit("other", "work", 1.0, 3.0, 4.0, 0.0),
        ),
    ),
)
SCENES = {
    "back-off": IDLE,
    "probing": replace(
        IDLE, window=replace(WINDOW, state="probing", ends_in=-0.5), candidates=(), next_ticket=0
    ),
    "growing": GROWING,
    "all-taken": replace(GROWING, next_ticket=-1, candidates=(), vetoes=(), reason=None),
    "open": replace(
        GROWING,
        window=replace(GROWING.window, state="open", open=True, number=0),
        growth=GrowthFacts(processors=12, proven=4, allowance=4.0, unproven=1, candidates=2, chance=1.0),
        choice=None,
    ),
}
DECISION = Decision(
    at=1.0,
    chosen="worker",
    reasons=(
        Reason("worker", "chosen", "claims ticket 3 for a machine with 1 processor"),
        Reason("idle", "window.back-off", f"back-off ends in 16s; {NAMES[2]} opened window 3"),
    ),
    choice=IDLE.choice,
)


def steps(text):
    """Return the steps of an answer by their titles, each in one line."""
    parts = re.split(r"^([A-Z]\w+) +", text, flags=re.MULTILINE)
    return {title: " ".join(step.split()) for title, step in zip(parts[1::2], parts[2::2], strict=True)}


@pytest.mark.parametrize("scene", SCENES)
@pytest.mark.parametrize(("form", "explain"), [("why-brief", answer), ("why", proof)])
def test_recorded_answer_and_proof(form, explain, scene):
    text = explain(SCENES[scene], 80)
    wording.check_named(f"{form}-{scene}-80", text)
    assert "\x1b" not in text


def test_prose_is_broken_to_the_width_of_the_terminal():
    assert all(len(line) <= 80 for line in proof(IDLE, 80).splitlines())


def test_a_path_is_never_broken():
    path = "/etc/vacnet/files-of-the-site/x509cert.pem"
    words = (
        f"user_data_proxy is true, but the certificate {path} cannot be used to make a proxy: put a "
        "certificate there"
    )
    why = replace(IDLE, vetoes=(Reason("idle", "target.credentials", words),))
    assert all(path in proof(why, width) for width in range(30, 120))


def test_growth_without_candidates_does_not_divide_by_zero():
    growth = GrowthFacts(processors=12, proven=4, allowance=4.0, unproven=0, candidates=0, chance=1.0)
    text = proof(replace(SCENES["open"], growth=growth), 100)
    wording.check(steps(text)["Growth"])
    assert "/ 0" not in text


def _kept(running, group_running=0.0):
    """Return the room for a target with half of 32 processors, in a group with another of no share."""
    contenders = (
        Contender("big", "large", 50.0, running),
        Contender("huge", "large", 0.0, group_running),
        Contender("small", "small", 50.0, 8.0),
    )
    quota = Quota(target="big", contenders=contenders, capacity=32.0, size=8.0, startable=3, left=NO_CAP)
    return RoomFacts(
        quota=quota,
        lack=quota.deficit,
        allowed=quota.allowed,
        starved_for=37.0,
        begins_in=42.0,
        processors=0,
        ends_in=None,
    )


@pytest.mark.parametrize(
    "kept",
    [_kept(8.0), _kept(8.0, 4.0), _kept(16.0)],
    ids=["below", "group nearly at its share", "at its share"],
)
def test_room_for_a_large_target_follows_from_its_deficit(kept):
    wording.check(steps(proof(replace(IDLE, target="big", kept=kept), 300))["Room"])


def test_a_choice_shows_what_was_taken_to_end_elsewhere():
    choice = replace(DRAWN, lots=(replace(LOT, ending=4.0, weight=10.0),))
    wording.check(steps(proof(replace(IDLE, choice=choice), 200))["Share"])


def test_a_hold_is_shown_once_with_its_current_age():
    hold = HoldFacts(number=1, author=NAMES[1], ago=300.0, held=True, reason="bad image")
    held = steps(proof(replace(IDLE, hold=hold), 100))["Hold"]
    wording.check([held, steps(proof(replace(IDLE, hold=replace(hold, held=False)), 100))["Hold"]])
    shown = steps(proof(replace(IDLE, hold=hold, reason=Reason("idle", "hold.space", "out of date")), 100))
    assert (shown["Here"], "Hold" in shown) == (f"{held} (hold.space)", False)


@pytest.mark.parametrize(("chance", "verdict"), [(0.5, ADVICE["open.not-drawn"].verdict), (0.0, NO_START)])
def test_an_open_target_is_promised_a_machine_only_if_it_has_a_chance(chance, verdict):
    growth = replace(SCENES["open"].growth, chance=chance)
    reason = Reason("worker", "open.not-drawn", f"open: probability {chance}")
    text = answer(replace(SCENES["open"], vetoes=(), reason=reason, growth=growth), 100)
    assert text.splitlines()[0].endswith(f": {verdict}")


def test_a_veto_of_the_host_is_shown_once():
    draining = "draining since 11:40: new DIMMs"
    why = replace(
        IDLE, vetoes=(Reason("", "host.draining", draining),), reason=Reason("idle", "host.veto", draining)
    )
    assert proof(why, 100).count(draining) == 1
    assert "host.veto" not in proof(why, 100)


def test_the_short_answer_shows_only_the_deciding_reason():
    text = answer(replace(IDLE, vetoes=(Reason("", "host.draining", "DIMMs"),)), 100)
    assert text.splitlines()[0].endswith(NO_START)
    assert list(steps(text)) == ["Here", "Space", "Do", "More"]
    assert steps(text)["Here"].startswith("DIMMs (host.draining)")
    assert steps(text)["Do"] == ADVICE["host.draining"].remedy


def test_each_obstacle_has_its_remedy():
    vetoes = (Reason("", "host.overload", "load 9"), Reason("", "host.draining", "draining"))
    text = answer(replace(IDLE, vetoes=vetoes, reason=Reason("idle", "hold.here", "held")), 100)
    remedies = (ADVICE[rule].remedy for rule in ("host.overload", "host.draining", "hold.here"))
    assert steps(text)["Do"] == " ".join(remedies).format(target="idle")


def test_back_off_decides_before_lack_of_room():
    shown = steps(answer(replace(IDLE, reason=Reason("idle", "fit.none", "full")), 100))
    alone = steps(answer(IDLE, 100))
    assert shown["Do"] == alone["Do"]
    assert shown["Here"] == alone["Here"].replace("(window.back-off)", "full (fit.none)")


@pytest.mark.parametrize("rule", ["fit.none", "quota.used-up", "room.kept", "room.superslot"])
def test_an_empty_queue_decides_before_any_lack_of_room(rule):
    why = replace(IDLE, window=replace(WINDOW, state="empty"), reason=Reason("idle", rule, "full"))
    assert answer(why, 100).splitlines()[0].endswith(ADVICE["queue.empty"].verdict)


def test_lack_of_room_names_the_targets_that_use_it():
    holders = (RoomHolder(target="atlas", machines=4, processors=4, max_wallclock_seconds=86_400),)
    reason = Reason("worker", "fit.none", "no room: needs 1 processor (0 free)")
    why = replace(GROWING, vetoes=(), reason=reason, holders=holders, room_in=80_000.0)
    shown = steps(answer(why, 100))
    wording.check([shown["Room"], shown["Do"]])


@pytest.mark.parametrize(
    ("rule", "has_verdict"),
    [
        ("ticket.claimed", True),
        ("ticket.none-free", False),
        ("share.other", True),
        ("cap.space", True),
        ("local.back-off", False),
    ],
)
def test_a_rule_has_a_verdict_and_leaves_calculations_to_the_proof(rule, has_verdict):
    text = answer(replace(GROWING, vetoes=(), reason=Reason("worker", rule, "so")), 100)
    assert text.splitlines()[0].endswith(ADVICE[rule].verdict if has_verdict else NO_START)
    assert steps(text).keys() <= {"Here", "Space", "Do", "More"}


def test_a_rule_of_a_newer_release_is_shown_without_advice():
    text = answer(replace(GROWING, vetoes=(), reason=Reason("worker", "moon.full", "so")), 100)
    assert text.splitlines()[0].endswith(NO_START)
    assert (steps(text)["Here"], "Do" in steps(text)) == ("so (moon.full)", False)


def test_many_factories_are_counted_and_not_named():
    has = tuple(replace(HAS, factory=f"f{number}", machines_running=number) for number in range(6))
    wording.check(steps(answer(replace(IDLE, has=has), 100))["Space"])


def test_a_past_decision():
    state = DecisionState(factory=NAMES[0], time=NOW, made=NOW - 3600, decision=DECISION)
    wording.check_named("why-past", past(state, "", 100) + "\n")
    assert "window.back-off" not in past(state, "worker", 100)
    wording.check(steps(past(state, "nosuch", 100))["Reasons"])
    unknown = DecisionState(factory=NAMES[0], time=NOW, made=None, decision=None)
    wording.check(past(unknown, "", 100))


def answer_on_an_overloaded_host():
    """Return the answer for a target with a queue, whose workers fill the other two hosts."""
    settings = SimpleNamespace(overload_per_processor=1.25)
    host = SimpleNamespace(
        facts=SimpleNamespace(load_excess=0.0, vetoes={}), load=7.2, load_limit=5.0, settings=settings
    )
    queue = QueueFacts(
        is_used=True, is_expected=False, waiting=3, asked_by=NAMES[1], asked_ago=2.0, claimed=0, fails_on=()
    )
    here = replace(HAS, can=0)
    why = replace(
        IDLE,
        target="shop",
        window=replace(WINDOW, state="open"),
        has=(here, *(replace(here, factory=name, machines_running=4, processors=4) for name in NAMES[1:])),
        queue=replace(queue, is_command=False, running=8, slots=8, idle_seconds=120, names=("celery",)),
        reason=Reason("shop", Rule.HOST_VETO),
        vetoes=(Reason("", Veto.OVERLOAD, str(problem_of(Veto.OVERLOAD, host))),),
    )
    factories = tuple(
        make_factory(one.factory, itself=one is here, processors_total=4, processors_free=4 - one.processors)
        for one in why.has
    )
    return answer(why, 100, space(factories, (make_target("shop", share=1.0, processors=8),)))


def test_the_pages_show_what_is_printed():
    pages = ("operating/troubleshooting.md", "development/decisions/by-hand.md")
    text = "".join((DOCS / page).read_text(encoding="utf-8") for page in pages)
    blocks = [block for block in text.split("```")[1::2] if block.startswith("text")]
    assert blocks[0].strip("\n") == f"text\n$ vacnet why shop\n{answer_on_an_overloaded_host()}"
    assert blocks[1].strip("\n") == f"text\n$ vacnet why idle\n{answer(IDLE, 100)}"
    assert blocks[2].strip("\n") == f"text\n$ vacnet why idle --full\n{proof(IDLE, 100)}"


@pytest.mark.parametrize(("processors", "is_well"), [(6, True), (5, False)])
def test_a_target_with_its_share_on_a_full_host_needs_nothing(processors, is_well):
    target = replace(HEALTHY.targets[0], name=IDLE.target, processors=processors, due=6)
    window = replace(IDLE.window, state="open")
    why = replace(IDLE, window=window, reason=Reason(IDLE.target, "fit.none", "no room"))
    text = answer(why, 100, replace(HEALTHY, targets=(target,)), NOW + 600)
    assert ("Next" in steps(text), "Here" in steps(text)) == (is_well, not is_well)
    wording.check(text)


@pytest.mark.parametrize("answers", [True, False], ids=["its host answers", "it does not"])
@pytest.mark.parametrize(
    ("kind", "message", "waiting"), [("error", "600 token expired", None), ("nowork", "300 no tasks", 10)]
)
def test_a_target_that_gets_nothing_done_shows_its_last_message(kind, message, waiting, answers):
    code, host = int(message[:3]), NAMES[1]
    ends = (OutcomeState(kind=kind, code=code, factory=host, ago_seconds=3.0),)
    target = replace(HEALTHY.targets[0], name="idle", state="back-off", outcomes=ends, waiting=waiting)
    space = replace(HEALTHY, targets=(replace(target, last_factory=host, last_code=code),))
    machine = make_machine(1, "idle", "ended", ended=NOW - 3, factory=host, outcome=kind, message=message)

    def machines_of(factory, _ended):
        if not answers:
            raise ClientError("remote.no-answer", "no answer")
        return Machines(factory=factory, time=NOW, machines=(machine,) * (factory == host))

    text = answer(IDLE, 100, space, last=last_bad_machine(space, "idle", machines_of))
    assert (message in text, f"logs {machine.id} --factory {host}" in text) == (answers, answers)
    wording.check(text)


@pytest.mark.parametrize("rule", [Rule.WINDOW_BACK_OFF, Rule.TICKET_WAITING])
@pytest.mark.parametrize("stays", [True, False])
def test_rules_of_pilots_are_not_named_for_long_running_workers(rule, stays):
    state = space((make_factory(IDLE.factory, itself=True),), (make_target(IDLE.target, stays=stays),))
    assert (rule in answer(replace(IDLE, reason=Reason(IDLE.target, rule)), 100, state)) != stays
