"""`vacnet why` as text, in every state of a window; the page in docs/ shows one of them."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.console.scenes import NOW
from vacnet.agent.claims import Step
from vacnet.agent.events import Decision, Reason
from vacnet.console.why import REMEDIES, STEPS_OF, VERDICTS, answer, past, proof
from vacnet.decide.shares import Choice, Contender, Deficit, Quota
from vacnet.decide.tickets import NO_CAP
from vacnet.factory.api.types import DecisionState
from vacnet.view.types import (
    Candidate,
    FactoryCounts,
    GrowthFacts,
    HoldFacts,
    RoomFacts,
    RoomHolder,
    Why,
    WindowFacts,
)

PAGE = Path(__file__).parents[3] / "docs" / "why.md"
SOURCES = Path(__file__).parents[3] / "vacnet"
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


@pytest.mark.parametrize("scene", SCENES)
@pytest.mark.parametrize("width", [80, 100])
@pytest.mark.parametrize(("form", "told"), [("why-brief", answer), ("why", proof)])
def test_the_answer_at_a_glance_and_the_proof_read_as_they_did(form, told, scene, width):
    text = told(SCENES[scene], width)
    wording.check_named(f"{form}-{scene}-{width}", text + "\n")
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


def test_an_open_target_that_nobody_can_start_divides_by_nothing():
    growth = GrowthFacts(processors=12, proven=4, allowance=4.0, unproven=0, candidates=0, chance=1.0)
    text = proof(replace(SCENES["open"], growth=growth), 100)
    assert "no factory can start a machine now" in text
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
    ("kept", "room"),
    [
        (
            _kept(8.0),
            (
                "below its share by 8 (processors x weight): due 50 / 100 x 32 = 16 in the space, has 8\n"
                "short of 1 machine (8 / 8 per machine, rounded up); the window allows 3 now, so 1 factory"
            ),
        ),
        (_kept(8.0, 4.0), "below its share by 4 (processors x weight, capped at its group's shortfall): due"),
        (
            _kept(16.0),
            (
                "the target is not below its share (processors x weight): due 50 / 100 x 32 = 16 in the "
                "space, has 16"
            ),
        ),
    ],
)
def test_room_for_a_large_target_is_reckoned_by_what_it_lacks(kept, room):
    told = proof(replace(IDLE, target="big", kept=kept), 300)
    assert room in told.replace("\n         ", "\n")
    assert ("short of" in told) == (kept.lack > 0)


def test_a_hold_that_lasts_is_told_from_one_that_is_over():
    hold = HoldFacts(number=1, author=NAMES[1], ago=300.0, held=True, reason="bad image")
    held = f"held across the space for the last 5m00s by {NAMES[1]}: bad image"
    released = f"released across the space 5m00s ago by {NAMES[1]}: bad image"
    assert held in proof(replace(IDLE, hold=hold), 100)
    assert released in proof(replace(IDLE, hold=replace(hold, held=False)), 100)
    old = Reason("idle", "hold.space", "held for 3s in the whole space")
    told = proof(replace(IDLE, hold=hold, reason=old), 100)
    assert told.count("across the space") == 1, "the words of the last decision are out of date"
    assert f"{held} (hold.space)" in told


@pytest.mark.parametrize(
    ("chance", "verdict"), [(0.5, "a machine may start any second"), (0.0, "no machines will start for now")]
)
def test_an_open_target_is_promised_a_machine_only_if_it_has_a_chance(chance, verdict):
    growth = replace(SCENES["open"].growth, chance=chance)
    reason = Reason("worker", "open.not-drawn", f"open: probability {chance}")
    told = answer(replace(SCENES["open"], vetoes=(), reason=reason, growth=growth), 100)
    assert told.splitlines()[0].endswith(f": {verdict}")


def test_what_holds_the_whole_host_is_told_once():
    draining = "draining since 11:40: new DIMMs"
    why = replace(
        IDLE, vetoes=(Reason("", "host.draining", draining),), reason=Reason("idle", "host.veto", draining)
    )
    assert proof(why, 100).count(draining) == 1
    assert "host.veto" not in proof(why, 100)


def test_what_settles_it_stands_alone_and_the_rest_is_a_word_away():
    drained = replace(IDLE, vetoes=(Reason("", "host.draining", "draining: new DIMMs"),))
    lines = answer(drained, 100).splitlines()
    assert lines[0].endswith(": no machines will start for now")
    assert lines[1] == "Here     draining: new DIMMs (host.draining)"
    assert not any(line.startswith(("Window", "Tickets", "Share")) for line in lines)
    assert lines[-2:] == [
        "Do       unless this is a downtime, run `vacnet undrain` or remove `draining = true` from [factory]",
        "More     `vacnet why idle --full` shows every number",
    ]


def test_what_helps_is_told_of_each_thing_that_is_against_it():
    vetoes = (Reason("", "host.overload", "load 9"), Reason("", "host.draining", "draining"))
    told = answer(replace(IDLE, vetoes=vetoes, reason=Reason("idle", "hold.here", "held")), 100)
    remedies = told.partition("\nDo       ")[2].splitlines()
    assert remedies[0].startswith("wait for the load to drop")
    assert (
        remedies[2].strip()
        == "unless this is a downtime, run `vacnet undrain` or remove `draining = true` from [factory]"
    )
    assert remedies[3].strip().startswith("run `vacnet target release idle`")


def test_in_back_off_the_window_is_told_whatever_else_is_against_it():
    told = answer(
        replace(IDLE, reason=Reason("idle", "fit.none", "no room: needs 1 processor (0 free)")), 100
    )
    assert "\nWindow   number 3" in told
    assert "\nHere     back-off ends in 16s; vac03.example.org opened window 3" in told, (
        "more room would change nothing"
    )
    assert "\nDo       nothing, if there is no work" in told


def test_a_target_without_room_hears_who_has_it_until_when_and_what_to_set():
    holders = (RoomHolder(target="atlas", machines=4, processors=4, max_wallclock_seconds=86_400),)
    reason = Reason("worker", "fit.none", "no room: needs 1 processor (0 free)")
    why = replace(GROWING, vetoes=(), reason=reason, holders=holders, room_in=80_000.0)
    told = " ".join(answer(why, 100).split())
    assert (
        "Room taken by machines of atlas with 4 processors; a machine will fit in 22h13m at the latest"
        in told
    )
    assert "lower max_wallclock_seconds of atlas (86400 now)" in told


@pytest.mark.parametrize(
    ("rule", "verdict", "step"),
    [
        ("ticket.claimed", "about to start", "Tickets"),
        ("ticket.none-free", "no machines will start", "Tickets"),
        ("share.other", "another target goes first", "Share"),
        ("cap.space", "no machines will start", "Runs"),
        ("local.back-off", "no machines will start", ""),
    ],
)
def test_a_rule_has_its_verdict_and_the_step_it_stands_on(rule, verdict, step):
    head, *told = answer(replace(GROWING, vetoes=(), reason=Reason("worker", rule, "so")), 100).splitlines()
    assert verdict in head
    shown = {line.split()[0] for line in told if not line.startswith(" ")} - {"Here", "Space", "Do", "More"}
    assert shown == ({step} if step else set())


def test_every_rule_of_the_tables_is_one_that_is_told():
    files = (path for room in ("agent", "decide") for path in (SOURCES / room).glob("*.py"))
    sources = "".join(path.read_text() for path in files)
    told = {rule for rule in re.findall(r'"([a-z]+(?:\.[a-z-]+)?)"', sources) if rule}
    told |= {f"ticket.{step.value.replace(' ', '-')}" for step in Step}
    words = {rule.partition(".")[0] for rule in told if "." in rule}
    assert {*VERDICTS, *STEPS_OF, *REMEDIES} <= told | words | {""}


def test_many_factories_are_counted_and_not_named():
    has = tuple(replace(HAS, factory=f"f{number}", machines_running=number) for number in range(6))
    assert (
        "15 machines: f5 5, f4 4, f3 3 and 2 more; able to start a machine: f0, f1, f2 and 3 more"
        in answer(replace(IDLE, has=has), 100)
    )


def test_a_moment_gone_by_is_told_from_the_record():
    state = DecisionState(factory=NAMES[0], time=NOW, made=NOW - 3600, decision=DECISION)
    wording.check_named("why-past", past(state, "", 100) + "\n")
    assert "window.back-off" not in past(state, "worker", 100)
    assert "nosuch was not a target" in past(state, "nosuch", 100)
    assert "nothing was said" not in past(state, "worker", 100)
    unknown = DecisionState(factory=NAMES[0], time=NOW, made=None, decision=None)
    assert "no recorded decisions go back that far" in past(unknown, "", 100)


def test_the_page_shows_what_is_printed():
    blocks = PAGE.read_text(encoding="utf-8").split("```")[1::2]
    assert blocks[0].strip("\n") == f"$ vacnet why idle\n{answer(IDLE, 100)}"
    assert blocks[1].strip("\n") == f"$ vacnet why idle --full\n{proof(IDLE, 100)}"
