"""How a machine ended: every code, every malformed message, and the order of causes."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from vacnet.outcomes import (
    CODE_CLASSES,
    MESSAGE_BYTES_MAX,
    QUEUE_EMPTY,
    Blame,
    Ending,
    Kind,
    Message,
    Outcome,
    Policy,
    judge,
    parse_message,
)

POLICY = Policy(fizzle_seconds=600, exit_codes={0: 200, 3: 300, 5: 150})
OLD, YOUNG = 3600.0, 5.0

EXPECTED = {
    1: (Kind.NEUTRAL, Blame.NOBODY),
    2: (Kind.OK, Blame.NOBODY),
    3: (Kind.NOWORK, Blame.TARGET),
    4: (Kind.ERROR, Blame.TARGET),
    5: (Kind.ERROR, Blame.FACTORY),
    6: (Kind.ERROR, Blame.TARGET),
    7: (Kind.ERROR, Blame.FACTORY),
    8: (Kind.ERROR, Blame.FACTORY),
    9: (Kind.ERROR, Blame.FACTORY),
}
"""By the code's first digit."""

endings = st.builds(
    Ending,
    lived_seconds=st.floats(0, 1e6),
    message=st.none() | st.binary(max_size=40) | st.integers(0, 1200).map(lambda n: f"{n} text".encode()),
    start_failure=st.sampled_from(["", "exec format error"]),
    no_program=st.sampled_from(["", "user_data is empty"]),
    stopped=st.sampled_from(["", "drain"]),
    memory_used_bytes=st.integers(0, 1 << 40),
    memory_limit_bytes=st.sampled_from([0, 1 << 30]),
    over_disk=st.booleans(),
    heartbeat=st.sampled_from(["", "not created", "not updated"]),
    exit_code=st.none() | st.integers(0, 6),
)


def _judged(**known: object) -> tuple[Kind, Blame, Message]:
    outcome = judge(Ending(**{"lived_seconds": OLD, **known}), POLICY)  # type: ignore[arg-type]
    return outcome.kind, outcome.blame, outcome.message


def test_every_valid_code_has_the_outcome_of_its_class_in_the_machines_own_words() -> None:
    for code in set(range(100, 1000)) - {QUEUE_EMPTY}:
        outcome = judge(Ending(lived_seconds=YOUNG, message=f"{code} why".encode()), POLICY)
        assert (outcome.kind, outcome.blame) == EXPECTED[code // 100]
        assert (outcome.message, outcome.by_vacnet) == (Message(code, "why"), False)


def test_the_classes_of_codes_cover_100_to_999_once() -> None:
    covered = [code for found in CODE_CLASSES for code in range(found.low, found.high + 1)]
    assert covered == list(range(100, 1000))


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"\n",
        b"99 too low",
        b"1000 too high",
        b"012 zero first",
        b"2000",
        b"20",
        b"-200",
        b"ok",
        b"\xff\xfe\x00",
        b"done\n200 second line",
        "٢٠٠ x".encode(),
        b"2 00",
        b"\n" * MESSAGE_BYTES_MAX + b"200 after more than is read",
    ],
)
def test_what_is_no_message_counts_as_none_and_is_kept_escaped(raw: bytes) -> None:
    assert parse_message(raw) is None
    outcome = judge(Ending(lived_seconds=OLD, message=raw), POLICY)
    assert (outcome.kind, outcome.by_vacnet, outcome.unreadable) == (Kind.NEUTRAL, True, True)
    assert outcome.message.text.isprintable()
    assert not judge(Ending(lived_seconds=OLD, message=raw, stopped="drain"), POLICY).unreadable
    assert not judge(Ending(lived_seconds=OLD), POLICY).unreadable


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        (b"200", Message(200)),
        (b"200 ", Message(200)),
        (b"200 done\nmore", Message(200, "done")),
        (b"300 nothing\r\n", Message(300, "nothing")),
        (b"700 a\x1b[31mred", Message(700, r"a\x1b[31mred")),
        (b"700 \xff", Message(700, r"\xff")),
        ("600 käse".encode(), Message(600, "käse")),
        ("600 \u202eevil".encode(), Message(600, r"\u202eevil")),
        (b"300: no more work", Message(300, "no more work")),
        (b" 300 blank", Message(300, "blank")),
        (b"\t300\ttabs", Message(300, "tabs")),
        (b"300x", Message(300, "x")),
        (b"300\x00", Message(300, r"\x00")),
        (b"\r\n\n \n300 after empty lines\r\nmore", Message(300, "after empty lines")),
        ("\ufeff300 after a byte order mark".encode(), Message(300, "after a byte order mark")),
        ("\u200b\u2060300 after zero-width marks".encode(), Message(300, "after zero-width marks")),
        ("300 käse\r\n".encode("utf-16"), Message(300, "käse")),
        ("\ufeff300 käse".encode("utf-16-be"), Message(300, "käse")),
        ("300 käse".encode("utf-16-le"), Message(300, "käse")),
        ("300 käse".encode("utf-16-be"), Message(300, "käse")),
        ("300 käse".encode("utf-32"), Message(300, "käse")),
    ],
)
def test_a_message_is_its_first_line_in_printable_text(raw: bytes, message: Message) -> None:
    assert parse_message(raw) == message


def test_a_first_line_without_end_is_cut() -> None:
    found = parse_message(b"200 " + b"x" * 10 * MESSAGE_BYTES_MAX)
    assert found is not None
    assert len(found.text) == MESSAGE_BYTES_MAX - len("200 ")


@given(st.binary(max_size=3 * MESSAGE_BYTES_MAX))
def test_any_bytes_are_a_message_of_a_valid_code_or_none(raw: bytes) -> None:
    found = parse_message(raw)
    if found is not None:
        assert 100 <= found.code <= 999
        assert str(found.code).encode() in raw.replace(b"\0", b"")
        assert found.text.isprintable()


@given(endings)
def test_every_end_has_an_outcome_in_one_printable_line_and_no_error_blames_nobody(ending: Ending) -> None:
    outcome = judge(ending, POLICY)
    assert 100 <= outcome.message.code <= 999
    assert str(outcome.message).isprintable()
    assert (outcome.kind is Kind.ERROR) == (outcome.message.code >= 400)
    assert (outcome.blame is Blame.NOBODY) == (outcome.kind in {Kind.OK, Kind.NEUTRAL})


@given(endings)
def test_only_a_start_that_failed_or_our_hand_outweighs_the_machines_own_message(ending: Ending) -> None:
    own = parse_message(ending.message)
    if own is None or ending.start_failure or ending.no_program:
        return
    outcome = judge(ending, POLICY)
    if own.code // 100 == 2 or not (ending.stopped or ending.heartbeat):
        assert outcome.message == own
    elif own.code // 100 == 1 and not ending.heartbeat:
        assert (outcome.kind, outcome.message) == (Kind.NEUTRAL, own)
    else:
        assert outcome.message.text.endswith(str(own))
        assert outcome.by_vacnet


@pytest.mark.parametrize("code", [300, 400, 500, 600, 700, 999])
@pytest.mark.parametrize(
    "known", [{"stopped": "drain"}, {"heartbeat": "no heartbeat"}, {"over_disk": True, "over_limit": True}]
)
def test_what_a_machine_writes_when_it_is_stopped_changes_nothing_and_is_appended(code, known):
    kind, blame, message = _judged(**known, message=f"{code} got SIGTERM".encode())
    silent = _judged(**known)
    assert (kind, blame) == silent[:2]
    assert str(message).startswith(str(silent[2]))
    assert message.text.endswith(f"{code} got SIGTERM")


def test_its_own_code_100_counts_when_it_is_stopped_but_excuses_no_missed_heartbeat() -> None:
    asked = Message(100, "asked to end")
    assert _judged(stopped="drain", message=str(asked).encode()) == (Kind.NEUTRAL, Blame.NOBODY, asked)
    assert _judged(heartbeat="no heartbeat", message=str(asked).encode())[:2] == (Kind.ERROR, Blame.FACTORY)


IN_ORDER = [
    ({"start_failure": "no such image"}, (Kind.ERROR, Blame.FACTORY, 500)),
    ({"no_program": "user_data is empty"}, (Kind.ERROR, Blame.TARGET, 600)),
    ({"message": b"200 all done"}, (Kind.OK, Blame.NOBODY, 200)),
    ({"stopped": "drain"}, (Kind.NEUTRAL, Blame.NOBODY, 100)),
    ({"memory_used_bytes": 9, "memory_limit_bytes": 8}, (Kind.ERROR, Blame.TARGET, 600)),
    ({"over_disk": True}, (Kind.ERROR, Blame.TARGET, 600)),
    ({"failed": "kernel panic"}, (Kind.ERROR, Blame.FACTORY, 700)),
    ({"heartbeat": "no heartbeat"}, (Kind.ERROR, Blame.FACTORY, 700)),
    ({"exit_code": 3}, (Kind.NOWORK, Blame.TARGET, 300)),
    ({"lived_seconds": YOUNG}, (Kind.ERROR, Blame.FACTORY, 700)),
    ({}, (Kind.NEUTRAL, Blame.NOBODY, 200)),
]
"""Each cause alone, in the order of precedence."""


@pytest.mark.parametrize(("known", "expected"), IN_ORDER)
def test_each_cause_has_its_outcome(known, expected):
    kind, blame, message = _judged(**known)
    assert (kind, blame, message.code) == expected


@pytest.mark.parametrize(("first", "second"), list(itertools.combinations(range(len(IN_ORDER)), 2)))
def test_of_two_causes_the_earlier_wins(first, second):
    alone, both = _judged(**IN_ORDER[first][0]), _judged(**IN_ORDER[second][0], **IN_ORDER[first][0])
    assert both[:2] == alone[:2]
    assert str(both[2]).startswith(str(alone[2]))


def test_the_wording_of_each_cause():
    others = [
        {"memory_used_bytes": 50, "memory_limit_bytes": 100},
        {"stopped": "drain", "message": b"700 got SIGTERM"},
        {"lived_seconds": 1.2},
        {"lived_seconds": YOUNG, "exit_code": 139},
        *({"exit_code": code} for code in (1, 137, 255)),
        *({"message": raw} for raw in (b"", b"done\x1b")),
    ]
    wording.check([_judged(**known)[2] for known in [*(known for known, _ in IN_ORDER), *others]])


HOST_GIVES = Policy(fizzle_seconds=600, host_gives_memory=True, host_gives_disk=True)


@pytest.mark.parametrize(
    ("policy", "ending", "blame", "code"),
    [
        (POLICY, Ending(OLD, memory_used_bytes=100, memory_limit_bytes=100), Blame.TARGET, 600),
        (POLICY, Ending(OLD, memory_used_bytes=50, memory_limit_bytes=100), Blame.FACTORY, 500),
        (HOST_GIVES, Ending(OLD, memory_used_bytes=100, memory_limit_bytes=100), Blame.FACTORY, 500),
        (POLICY, Ending(OLD, over_disk=True), Blame.TARGET, 600),
        (HOST_GIVES, Ending(OLD, over_disk=True), Blame.FACTORY, 500),
    ],
)
def test_a_limit_blames_whoever_set_it_and_want_of_memory_the_host(
    policy: Policy, ending: Ending, blame: Blame, code: int
) -> None:
    outcome = judge(ending, policy)
    assert (outcome.kind, outcome.blame, outcome.message.code) == (Kind.ERROR, blame, code)


def test_an_exit_code_that_the_target_does_not_name_says_nothing() -> None:
    assert _judged(exit_code=1)[:2] == (Kind.NEUTRAL, Blame.NOBODY)


@pytest.mark.parametrize("lived", [OLD, YOUNG])
@pytest.mark.parametrize(("code", "shown"), [(2, " 2"), (137, " 137 (SIGKILL)"), (255, " 255")])
def test_an_end_without_a_message_shows_the_exit_code(lived, code, shown):
    assert _judged(exit_code=code, lived_seconds=lived)[2].text.endswith(shown)


def test_an_invalid_message_is_recognised_in_an_existing_record():
    stored = Message(200, "ended after 3600 seconds; its shutdown_message is not valid: done")
    outcome = Outcome(Kind.NEUTRAL, Blame.NOBODY, stored, by_vacnet=True)
    assert outcome.unreadable


def test_a_life_of_exactly_fizzle_seconds_has_not_fizzled() -> None:
    assert _judged(lived_seconds=600.0)[0] is Kind.NEUTRAL
    assert _judged(lived_seconds=599.9)[0] is Kind.ERROR


@pytest.mark.parametrize("seconds", [5.0, OLD])
def test_a_reboot_is_named_and_counts_like_a_power_off(seconds: float) -> None:
    off, rebooted = (judge(Ending(lived_seconds=seconds, rebooted=one), POLICY) for one in (False, True))
    assert (rebooted.kind, rebooted.blame) == (off.kind, off.blame)
    assert ["rebooted" in one.message.text for one in (off, rebooted)] == [False, True]


def test_an_end_of_our_doing_says_so_whatever_the_machine_wrote() -> None:
    assert judge(Ending(lived_seconds=OLD, message=b"200 done", stopped="drain"), POLICY).stopped
    assert not judge(Ending(lived_seconds=OLD, message=b"200 done"), POLICY).stopped


def test_the_words_of_an_engine_are_made_printable() -> None:
    assert _judged(start_failure="oops\n\x1b[2J")[2] == Message(500, r"oops\n\x1b[2J")


def test_only_ok_proves_and_only_700_and_above_is_transient() -> None:
    outcomes: dict[int, Outcome] = {
        code: judge(Ending(lived_seconds=OLD, message=str(code).encode()), POLICY)
        for code in range(100, 1000)
    }
    assert [code for code, outcome in outcomes.items() if outcome.proves] == list(range(200, 300))
    assert [code for code, outcome in outcomes.items() if outcome.transient] == list(range(700, 1000))


@given(endings)
def test_the_code_that_others_are_told_means_the_same_kind_alone(ending: Ending) -> None:
    outcome = judge(ending, POLICY)
    alone = judge(Ending(lived_seconds=0.0, message=str(outcome.wire_code).encode()), POLICY)
    assert alone.kind is outcome.kind
