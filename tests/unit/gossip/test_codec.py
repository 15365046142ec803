"""Rows survive the way over the wire: ages as lower bounds, everything else as it was."""

from contextlib import suppress

import msgpack
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from vacnet.gossip import codec, constants, evidence_rows, messages, wire_rows
from vacnet.gossip.broadcast import ChangeSize, compare_factory_rows, compare_target_rows
from vacnet.gossip.packed import Entry, Evidence, pack, unpack
from vacnet.gossip.replication import batches, origins, pages
from vacnet.gossip.rows import (
    NOT_COUNTED,
    Asking,
    BackoffWindow,
    FactoryRow,
    Flags,
    Hold,
    PastUse,
    Rollout,
    RowCondition,
    SharedSettings,
    TargetRow,
)
from vacnet.gossip.security import Reject, Rejected
from vacnet.gossip.table import Table, TargetRows
from vacnet.gossip.worker_rows import Jobs, Lost, Replaced, Work, Workers

NOW = 5000.0
COUNTS = st.integers(0, 100_000)
FEW = st.integers(0, 1000)
TIMES = st.none() | st.floats(0.0, NOW)
STEPS = st.integers(0, 10_000).map(lambda tenths: tenths / 10)
NAMES = st.text("abcdefghijklmnopqrstuvwxyz0123456789-.", min_size=1, max_size=63)

HOLDS = st.just(Hold()) | st.builds(
    Hold,
    number=st.integers(1, (1 << 32) - 1),
    author=st.sampled_from(["f1", "é" * 20]),
    at=st.floats(0.0, NOW),
    held=st.booleans(),
    reason=st.text(st.characters(categories=["L", "N"]), max_size=16),
)
ROWS = st.builds(
    TargetRow,
    target=NAMES,
    window=st.builds(BackoffWindow, COUNTS, NAMES, st.floats(0.0, NOW), STEPS, COUNTS, st.booleans()),
    gone=st.booleans(),
    machines_running=COUNTS,
    machines_starting=COUNTS,
    processors_running=COUNTS,
    processors_starting=COUNTS,
    processors_claimed=COUNTS,
    can_start=st.integers(0, 255),
    unproven=COUNTS,
    proven_running=COUNTS,
    tickets=st.integers(0, (1 << 64) - 1),
    proofs=COUNTS,
    noworks=COUNTS,
    claim=st.integers(-2, 63),
    hold=HOLDS,
    use=st.none()
    | st.builds(
        PastUse,
        STEPS,
        STEPS.map(lambda step: -step),
        st.floats(0.0, NOW),
        st.integers(1, 10**7),
        st.booleans(),
    ),
    workers=st.none() | st.builds(Workers, st.integers(1, 65535), COUNTS, *[st.integers(0, 65535)] * 5),
    jobs=st.none() | st.builds(Jobs, done_per_minute=st.none() | COUNTS, oldest_seconds=st.none() | COUNTS),
    replaced=st.none() | st.builds(Replaced, streak=st.integers(0, 127), successor_works=st.booleans()),
    replaced_at=TIMES,
    lost=st.none() | st.builds(Lost, st.integers(1, 65535), COUNTS),
    work=st.none() | st.builds(Work, failed=COUNTS, cpu_percent=st.none() | st.integers(0, 65535)),
    version=COUNTS,
    runs_version=st.booleans(),
    wants_trial=st.booleans(),
    rollout=st.builds(
        Rollout,
        outdated_serving=st.integers(0, 65535),
        at_start=st.integers(0, 65535),
        restarts=COUNTS,
        outdated=st.integers(0, 65535),
        failed=st.integers(0, 9),
        stopped=st.booleans(),
        awaits_jobs=st.booleans(),
        evidence=st.none()
        | st.builds(evidence_rows.Evidence, record=st.builds(evidence_rows.Attempts.of_ended, FEW, FEW)),
    ),
    claim_at=TIMES,
    message_code=st.integers(0, 999),
    message_at=TIMES,
    proof_at=TIMES,
    proof_started_at=TIMES,
    uncontradicted=COUNTS,
    proof_age_seconds=STEPS,
    nowork_life_seconds=STEPS,
    empty_seconds=STEPS,
    empty_cpu_seconds=STEPS,
    machines_waiting=st.integers(0, 65535),
    proven_earlier=st.integers(0, 65535),
    error_code=st.integers(0, 999),
    error_at=TIMES,
    verdict_at=TIMES,
    tried=STEPS,
    failed=STEPS,
    starts=COUNTS,
    share=st.integers(0, 1000).map(lambda thousandths: thousandths / 1000),
    digest=st.binary(max_size=16),
)
FACTORIES = st.builds(
    FactoryRow,
    name=NAMES,
    advertise=st.just("10.0.0.1:995"),
    instance=st.binary(min_size=8, max_size=8),
    processors_total=COUNTS,
    processors_free=COUNTS,
    weight=STEPS,
    flags=st.integers(0, 31).map(Flags),
    deadline_at=st.none() | STEPS.map(lambda ahead: NOW + ahead),
    rule_version=st.integers(1, 9),
    settings_digest=st.binary(max_size=16),
    software_version=NAMES,
    note=NAMES,
    load=STEPS,
    memory_free_bytes=COUNTS.map(lambda mib: mib << 20),
    disk_free_bytes=COUNTS.map(lambda mib: mib << 20),
)
NUMBERS = [
    "machines_running",
    "machines_starting",
    "processors_running",
    "processors_starting",
    "processors_claimed",
    "unproven",
    "proven_running",
    "proofs",
    "noworks",
    "uncontradicted",
    "tried",
    "failed",
    "starts",
    "message_code",
    "error_code",
    "share",
    "can_start",
]
LONGEST = TargetRow(
    target="t" * 63,
    window=BackoffWindow((1 << 32) - 1, "o" * 253, 0.0, 4e8, (1 << 32) - 1, open=True),
    **dict.fromkeys(NUMBERS, (1 << 32) - 1),
    tickets=(1 << 64) - 1, claim=-2, claim_at=0.0, message_at=0.0, proof_at=0.0, proof_started_at=0.0,
    proof_age_seconds=4e8, nowork_life_seconds=4e8, error_at=0.0, verdict_at=0.0, digest=b"d" * 64,
    asking=Asking.FAILED, waiting=1 << 31, waiting_at=0.0, processors_awaited=1 << 31,
    processors_leaving=1 << 31, processors_possible=1 << 31, asking_seconds=12.7, asks_last=True,
    jobs_served=1 << 31, jobs_unproven=65535, jobs_set_aside=1 << 31, unneeded=127, doubted=True,
    hold=Hold((1 << 32) - 1, "a" * 253, 0.0, held=True, reason="r" * 64),
    use=PastUse(1e12, -1e12, 0.0, 4e8, has_factor=True), running=1 << 31, has_moved=True,
    rollout=Rollout(restarts=1 << 40, outdated=1 << 20, slots_outdated=1 << 20, has_run=True),
    workers=Workers(*[1 << 40] * 7), replaced=Replaced(streak=1 << 40), replaced_at=0.0,
    jobs=Jobs(done_per_minute=1 << 40, failed_per_minute=1 << 40, failed_per_hour=1 << 40,
              oldest_seconds=1 << 40, succeeded_per_minute=1 << 40),
    work=Work(**dict.fromkeys(Work.__struct_fields__[:6], (1 << 32) - 1), cpu_percent=1 << 40),
    version=1 << 40, runs_version=True, wants_trial=True,
    empty_seconds=4e8, empty_cpu_seconds=4e8, machines_waiting=1 << 40, proven_earlier=1 << 40,
    lost=Lost(1 << 40, 1 << 40),
)  # fmt: skip
PILOTS = TargetRow(
    target="t",
    window=BackoffWindow(1, "f", 4000.0, 60.0, 1),
    empty_seconds=130.5,
    empty_cpu_seconds=4.2,
    machines_waiting=2,
    proven_earlier=3,
)


def _is_time(name):
    return name == "at" or name.endswith("_at")


def _assert_travelled(before, after):
    for field in _fields(before):
        one, other = getattr(before, field), getattr(after, field)
        if field in {"window", "hold", "use"} and one is not None:
            _assert_travelled(one, other)
        elif _is_time(field) and one is not None:
            assert one - 1e-6 <= other <= one + 0.1 + 1e-6, field
        elif isinstance(one, float):
            assert one == pytest.approx(other), field
        else:
            assert one == other, field


def _fields(row):
    if isinstance(row, msgspec.Struct):
        return list(row.__struct_fields__)
    return [field.name for field in structs.fields(row)]


def _over_the_wire(row):
    sent = messages.encode(codec.target_to_wire(row, 7, NOW))
    return codec.target_from_wire(msgspec.msgpack.decode(sent, type=wire_rows.WireTarget), NOW)


@pytest.mark.medium
@given(ROWS)
def test_a_targets_row_travels_unchanged_and_its_times_look_no_older(row):
    _assert_travelled(row, _over_the_wire(row))


@pytest.mark.medium
@given(ROWS)
def test_after_one_trip_every_further_holder_has_the_same_contents(row):
    once = _over_the_wire(row)
    assert compare_target_rows(once, _over_the_wire(once), "f", NOW) is ChangeSize.NONE


@pytest.mark.medium
@given(FACTORIES)
def test_a_factorys_row_travels_unchanged(row):
    sent = messages.encode(codec.factory_to_wire(row, 7, None, NOW))
    received = msgspec.msgpack.decode(sent, type=wire_rows.WireFactory)
    after = codec.factory_from_wire(received, row.name, NOW)
    if row.deadline_at is not None and after.deadline_at is not None:
        assert row.deadline_at - 0.1 - 1e-6 <= after.deadline_at <= row.deadline_at + 1e-6
    deadline = after.deadline_at
    _assert_travelled(structs.replace(row, deadline_at=deadline), after)


def test_what_the_wire_cannot_carry_is_clamped_and_not_refused():
    row = TargetRow(target="t", window=BackoffWindow(0, "", NOW + 50, -3.0, 0), can_start=3000,
                    machines_running=-1, claim=99, tickets=-1, share=-0.5, digest=b"x" * 99,
                    message_code=10**9)  # fmt: skip
    after = _over_the_wire(row)
    assert (after.can_start, after.machines_running, after.claim, after.share) == (255, 0, 63, 0.0)
    assert after.window.opened_at == NOW


@pytest.mark.parametrize(("target", "arriving"), [("", constants.CONDITIONS_MAX), ("t" * 63, 2)])
def test_as_many_conditions_travel_as_fit_and_keep_their_beginning(target, arriving):
    conditions = (RowCondition("not-made", target, 1, NOW - 90),) * 40
    wire = codec.factory_to_wire(FactoryRow(name="f", conditions=conditions), 1, None, NOW)
    assert codec.factory_from_wire(wire, "f", NOW).conditions == conditions[:arriving]


def test_a_row_of_an_older_release_has_unknown_conditions():
    wire = codec.factory_to_wire(FactoryRow(name="f", conditions=()), 1, None, NOW)
    known = wire.__struct_fields__.index("conditions")
    older = msgspec.convert(structs.astuple(wire)[:known], wire_rows.WireFactory)
    assert [codec.factory_from_wire(one, "f", NOW).conditions for one in (wire, older)] == [(), None]


def test_a_departure_is_told_as_an_age():
    sent = codec.factory_to_wire(FactoryRow(name="f"), 3, NOW - 12.34, NOW)
    assert sent.departed_age == 123


def test_an_independent_decoder_reads_the_same_arrays():
    row = codec.target_to_wire(
        TargetRow(target="atlas", window=BackoffWindow(2, "f1", 4990.0, 60.0, 1)), 7, NOW
    )
    body = messages.encode(messages.Announce(6, 7, 7, urgent=True, factory=None, rows=[row]))
    *span, urgent, factory, rows, padding = msgpack.unpackb(body)
    assert (span, urgent, factory, padding) == ([6, 7, 7], True, None, b"")
    assert rows[0][:4] == ["atlas", 7, [2, "f1", 100, 600, 1, False], False]


@pytest.mark.parametrize("kind", list(messages.Type))
def test_unknown_trailing_fields_are_ignored(kind):
    samples = {
        messages.Type.ANN: messages.Announce(0, 1, 1, urgent=False, factory=None, rows=[]),
        messages.Type.BYE: messages.Announce(0, 1, 1, urgent=False, factory=None, rows=[]),
        messages.Type.SYNC: messages.Sync(bytes(512), b""),
        messages.Type.DIGEST: messages.Digest(bytes(8), whole=True, entries=b"", evidence=b""),
        messages.Type.ROWS: messages.Rows([messages.Origin("f", 1, 0, 1, 1, 1, 1, "10.0.0.1", 1, None, [])]),
        messages.Type.PULL: messages.Pull(b""),
        messages.Type.HELLO: messages.Hello(1, b"", "f"),
        messages.Type.WELCOME: messages.Welcome(1, members=[messages.WireMember("f", "10.0.0.1", 1)]),
        messages.Type.QUERY: messages.Query(1, messages.Topic.DETAILS, padding=bytes(9)),
        messages.Type.ANSWER: messages.Answer(
            1, messages.Topic.DETAILS, more=False, details=[messages.WireDetail("a", "b")]
        ),
    }
    fields = msgpack.unpackb(messages.encode(samples[kind]))
    later = msgpack.packb([*fields, "of a later release", {"more": 1}])
    assert messages.decode(kind, later) == samples[kind]


@pytest.mark.parametrize(
    "body",
    [
        msgpack.packb([0, 1, 1, False, None, [["t" * 64] + [0] * 30]]),
        msgpack.packb([-1, 1, 1, False, None, []]),
        msgpack.packb([0, 1 << 32, 1, False, None, []]),
        msgpack.packb([0, 1, 1, False, None, [[]] * 65]),
        msgpack.packb({"start": 0, "end": 1}),
        b"\x96\x00\x01\x01\xc2\xc0\xdd\xff\xff\xff\xff",
        b"\x91" * 1100,
    ],
    ids=["long target", "negative", "beyond u32", "many rows", "a map", "endless array", "deep"],
)
def test_what_is_out_of_bounds_is_refused(body):
    with pytest.raises(Rejected) as refused:
        messages.decode(messages.Type.ANN, body)
    assert refused.value.reason is Reject.DECODE


def test_an_unknown_field_may_be_nested_and_the_deepest_is_skipped_or_rejected():
    known = msgpack.packb([5, b"", "", 1, 1, None, b""])
    later = bytes([known[0] + 1]) + known[1:]
    assert messages.decode(messages.Type.HELLO, later + b"\x91" * 50 + b"\xc0") == messages.Hello(5)
    deepest = later + b"\x91" * (constants.BODY_BYTES_MAX - len(later) - 1) + b"\xc0"
    with suppress(Rejected):  # the specification allows both, and newer Pythons can go deeper
        assert messages.decode(messages.Type.HELLO, deepest) == messages.Hello(5)


def test_a_greeting_is_cut_from_its_end_down_to_the_bare_nonce():
    hello = messages.Hello((1 << 64) - 1, b"i" * 8, "factory", padding=bytes(50))
    lengths = [len(messages.encode_within(hello, room)) for room in range(200)]
    assert all(length <= room for room, length in enumerate(lengths))
    assert lengths[9] == 0
    assert messages.decode(messages.Type.HELLO, messages.encode_within(hello, 10)) == messages.Hello(
        (1 << 64) - 1
    )
    assert messages.decode(messages.Type.HELLO, messages.encode_within(hello, 199)) == hello


def test_entries_and_evidence_are_packed_and_a_torn_rest_is_none():
    entries = [Entry(b"a" * 8, 1, 2), Entry(b"b" * 8, 3, 4)]
    evidence = [Evidence(b"a" * 8, 1, 1 << 40, 7)]
    assert unpack(Entry, pack(entries) + b"torn") == entries
    assert unpack(Evidence, pack(evidence) + b"torn") == evidence


def _table_of_longest(count):
    row = FactoryRow(name="f" * 253, advertise="a" * 64, software_version="v" * 64, note="n" * 200)
    row = structs.replace(
        row, shared=SharedSettings(1 << 40, bytes(20), bytes(20), bytes(20), awaited=bytes(99))
    )
    row = structs.replace(row, overflow_after_seconds=1 << 40, processors_in_reserve=1 << 40)
    table = Table(structs.replace(row, conditions=(RowCondition("c" * 8, "t" * 8, 2, -1e9),) * 99), 1, NOW)
    for number in range(count):
        target = f"{number:03}" + "t" * 60
        table.me.targets[target] = structs.replace(LONGEST, target=target)
        table.me.versions[target] = number + 1
    table.me.version = table.me.row_version = count + 1
    table.me.address = ("2001:db8:ffff:ffff:ffff:ffff:ffff:ffff", 65535)
    return table


def test_the_longest_rows_of_the_longest_names_fit_into_datagrams():
    me = _table_of_longest(256).me
    cut = list(pages(me, 0, 1e9, constants.BODY_BYTES_MAX - 24))
    assert len(cut) > 20
    for page in cut:
        body = messages.Announce(
            page.start, page.end, page.latest, urgent=True, factory=page.factory, rows=page.rows
        )
        assert len(messages.encode(body)) <= constants.BODY_BYTES_MAX
    for group in batches(origins(me, 0, (1 << 64) - 1, 1e9)):
        assert len(messages.encode(messages.Rows(group))) <= constants.BODY_BYTES_MAX


def test_a_row_without_use_is_sent_without_its_field():
    row = structs.replace(LONGEST, use=None, running=NOT_COUNTED, rollout=Rollout(), workers=None, version=0)
    row = structs.replace(row, empty_seconds=0, empty_cpu_seconds=0, machines_waiting=0, proven_earlier=0)
    row = structs.replace(row, jobs=None, replaced=None, replaced_at=None, lost=None, work=None)
    wire = codec.target_to_wire(row, 1, NOW)
    message = messages.Announce(0, 1, 1, urgent=False, factory=None, rows=[wire])
    (sent,) = msgspec.msgpack.decode(messages.encode(message))[5]
    assert len(sent) == len(wire.__struct_fields__) - 11
    assert messages.decode(messages.Type.ANN, messages.encode(message)) == message


def test_what_is_known_of_pilots_travels_unchanged():
    assert _over_the_wire(PILOTS) == PILOTS


def test_a_release_that_knows_no_pilots_reads_the_rest_of_the_row():
    fields = structs.fields(wire_rows.WireTarget)
    known = fields[: wire_rows.WireTarget.__struct_fields__.index("pilots")]
    older = msgspec.defstruct("Older", [(one.name, one.type) for one in known], array_like=True)
    wire = codec.target_to_wire(PILOTS, 1, NOW)
    read = msgspec.msgpack.decode(messages.encode(wire), type=older)
    assert structs.astuple(read) == structs.astuple(wire)[: len(known)]


def test_a_row_of_an_older_release_tells_nothing_of_pilots():
    wire = codec.target_to_wire(PILOTS, 1, NOW)
    known = wire.__struct_fields__.index("pilots")
    older = msgspec.convert(structs.astuple(wire)[:known], wire_rows.WireTarget)
    assert codec.target_from_wire(older, NOW) == TargetRow(target="t", window=PILOTS.window)


@pytest.mark.parametrize(
    ("waiting", "is_open", "size"),
    [
        pytest.param((0, 1), False, ChangeSize.URGENT, id="the first on a ticket"),
        pytest.param((1, 2), False, ChangeSize.URGENT, id="a further one"),
        pytest.param((1, 0), False, ChangeSize.MAJOR, id="one fewer"),
        pytest.param((0, 1), True, ChangeSize.MAJOR, id="of an open target"),
    ],
)
def test_a_waiting_machine_is_urgent_while_tickets_are_given_out(waiting, is_open, size):
    row = structs.replace(PILOTS, window=structs.replace(PILOTS.window, open=is_open))
    before, after = (structs.replace(row, machines_waiting=count) for count in waiting)
    assert compare_target_rows(before, after, "f", NOW) is size


def test_who_takes_one_page_of_many_pays_for_one(monkeypatch):
    told = []
    tell = TargetRows.to_wire

    def counted(kept, target, version, now):
        told.append(target)
        return tell(kept, target, version, now)

    monkeypatch.setattr(TargetRows, "to_wire", counted)
    first = next(origins(_table_of_longest(256).me, 0, 1, NOW))
    assert len(told) <= len(first.rows) + 1


@given(st.integers(0, 40))
def test_pages_join_without_a_gap_and_hold_each_row_once(start):
    me = _table_of_longest(40).me
    cut = list(pages(me, start, NOW, 1100))
    assert [page.start for page in cut] == [start, *(page.end for page in cut[:-1])]
    assert cut[-1].end == 41
    versions = [row.version for page in cut for row in page.rows]
    assert versions == list(range(start + 1, 41))


EARLIER = bytes.fromhex("9f01a0c40831323334353637380404cd03e800c001c40855bc8960a128449ca5302e312e30000000c0")
"""The row of a factory whose digest has the memory and disk of its host in it."""


def test_digests_that_are_computed_differently_are_not_compared():
    earlier = msgspec.msgpack.decode(EARLIER, type=wire_rows.WireFactory)
    assert earlier.settings_digest.hex() == "55bc8960a128449c"
    row = codec.factory_from_wire(earlier, "f1", NOW)
    assert (row.settings_digest, row.software_version) == (b"", "0.1.0")
    ours = codec.factory_to_wire(structs.replace(row, settings_digest=b"now"), 1, None, NOW)
    assert (ours.settings_digest, ours.common_digest) == (b"", b"now")


def test_what_people_alone_read_is_told_at_leisure_and_only_when_it_moved():
    row = FactoryRow(name="f", load=2.0, memory_free_bytes=64 << 30, processors_free=3)

    def change(**fields):
        return compare_factory_rows(row, structs.replace(row, **fields), NOW)

    assert change(load=2.3, memory_free_bytes=63 << 30) is ChangeSize.NONE
    assert change(load=3.0) is ChangeSize.MINOR
    assert change(memory_free_bytes=40 << 30) is ChangeSize.MINOR
    assert change(processors_free=2) is ChangeSize.MAJOR
    assert change(deadline_at=NOW + 60) is ChangeSize.MAJOR
    assert change(flags=Flags.DRAINING) is ChangeSize.MAJOR


def test_a_time_that_moved_by_a_second_is_news_and_one_retold_is_not():
    row = TargetRow(target="t", window=BackoffWindow(1, "f", 4000.0, 60.0, 1), proof_at=4990.0)

    def change(**fields):
        return compare_target_rows(row, structs.replace(row, **fields), "f", NOW)

    assert change(proof_at=4990.5) is ChangeSize.NONE
    assert change(proof_at=4992.0) is ChangeSize.MAJOR
    assert change(proof_at=None) is ChangeSize.MAJOR
    assert change(error_at=5000.0) is ChangeSize.MAJOR
    assert compare_target_rows(None, row, "f", NOW) is ChangeSize.MAJOR


def test_a_copy_of_anothers_window_is_told_at_leisure_and_ones_own_window_is_news():
    before = TargetRow(target="t", window=BackoffWindow(1, "f", 4000.0, 60.0, 1), processors_running=2)
    copied = structs.replace(before, window=BackoffWindow(2, "g", 4990.0, 60.0, 1))
    assert compare_target_rows(before, copied, "f", NOW) is ChangeSize.MINOR
    assert compare_target_rows(before, copied, "g", NOW) is ChangeSize.URGENT
    assert compare_target_rows(before, structs.replace(copied, can_start=1), "f", NOW) is ChangeSize.MAJOR
    assert (
        compare_target_rows(
            copied, structs.replace(copied, window=structs.replace(copied.window, open=True)), "f", NOW
        )
        is ChangeSize.MINOR
    )


@pytest.mark.parametrize(("is_blocked", "fields"), [(False, 19), (True, 22)])
def test_the_last_fields_of_a_factorys_row_are_sent_only_if_they_are_used(is_blocked, fields):
    row = FactoryRow(name="f", shared=SharedSettings(0, b""), is_blocked=is_blocked)
    news = messages.Announce(0, 1, 1, urgent=False, factory=codec.factory_to_wire(row, 1, None, NOW), rows=[])
    sent = messages.encode(news)
    factory = msgpack.unpackb(sent)[4]
    assert (len(factory), len(factory[18])) == (fields, 4)
    assert messages.decode(messages.Type.ANN, sent) == news
