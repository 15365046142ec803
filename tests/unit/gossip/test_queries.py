"""Observers and QUERY: what may be asked, what is answered, that it is bounded and leaves no trace."""

import msgspec
import pytest

from tests.unit.gossip.net import SECRET, SPACE, row_of, space
from tests.unit.gossip.tables import fingerprint
from vacnet.gossip import constants, queries
from vacnet.gossip.anti_entropy import pack_hashes
from vacnet.gossip.core import Datagram, QueryReceived
from vacnet.gossip.messages import (
    Announce,
    Answer,
    Digest,
    Hello,
    Pull,
    Query,
    Rows,
    Sync,
    Topic,
    Type,
    Welcome,
    decode,
    encode,
)
from vacnet.gossip.packed import Entry, pack, unpack
from vacnet.gossip.rows import Detail, MachineItem, PendingQuery, QueryResult
from vacnet.gossip.security import (
    NOBODY,
    Header,
    KeyRing,
    Reject,
    derive_key,
    factory_id,
    key_id,
    open_body,
    read_header,
    seal,
)

LOOK = b"o" * 32
OBSERVER = ("10.9.9.9", 40_000)
ME = factory_id("nobody's name")


def _observed(count=2, targets=2):
    net = space(count, targets=targets)
    ring = KeyRing([("member", SECRET), ("observe", LOOK)], SPACE)
    for node in net.running():
        node.gossip.set_keys(ring, net.now)
    return net


def _sealed(kind, message, secret=LOOK, fid=ME, *, full=True):
    short = constants.BODY_BYTES_MAX - len(encode(message)) - 2
    if full and hasattr(message, "padding"):
        message = msgspec.structs.replace(message, padding=bytes(short))
    return seal(Header(kind, key_id(secret), fid, 1, 1), encode(message), derive_key(secret, SPACE))


def _ask(net, data, of="f0"):
    """Return what a factory sends to the observer for this datagram."""
    gossip = net.gossip(of)
    net.collect(net.nodes[of])
    gossip.receive(data, OBSERVER, net.now)
    return _sent(net, of)


def _sent(net, of):
    replies = [one for one in net.gossip(of).drain() if isinstance(one, Datagram) and one.address == OBSERVER]
    return [(read_header(one.data).type, _opened(one.data)) for one in replies]


def _opened(data):
    header = read_header(data)
    secret = {key_id(LOOK): LOOK, key_id(SECRET): SECRET}[header.key_id]
    return decode(header.type, open_body(data, derive_key(secret, SPACE)))


def test_an_observer_is_welcomed_under_its_own_key_and_asked_nothing():
    net = _observed()
    [(kind, welcome)] = _ask(net, _sealed(Type.HELLO, Hello(77)))
    assert kind == Type.WELCOME
    assert isinstance(welcome, Welcome)
    assert (welcome.echo, welcome.nonce, welcome.name) == (77, 0, "f0")
    assert {member.name for member in welcome.members} <= {"f0", "f1"}


def test_an_observer_reads_the_whole_table():
    net = _observed(count=5, targets=3)
    [(_, digest)] = _ask(net, _sealed(Type.SYNC, Sync(pack_hashes([0] * 64), b"")))
    assert isinstance(digest, Digest)
    entries = unpack(Entry, digest.entries)
    assert {one.factory_id for one in entries} == {factory_id(f"f{number}") for number in range(5)}
    for one in entries:
        pull = Pull(pack([Entry(one.factory_id, one.epoch, 0)]))
        [(_, rows)] = _ask(net, _sealed(Type.PULL, pull))
        assert isinstance(rows, Rows)
        assert {row.target for origin in rows.origins for row in origin.rows} == {
            "target-0",
            "target-1",
            "target-2",
        }


def test_a_page_that_does_not_fit_is_followed_by_asking_from_its_end():
    net = _observed(targets=60)
    got = set()
    version = 0
    for _ in range(60):
        [(_, rows)] = _ask(net, _sealed(Type.PULL, Pull(pack([Entry(factory_id("f1"), 1, version)]))))
        assert isinstance(rows, Rows)
        got |= {row.target for origin in rows.origins for row in origin.rows}
        version = rows.origins[-1].end
        if version == rows.origins[-1].latest:
            break
    assert got == {f"target-{number}" for number in range(60)}


@pytest.mark.medium
@pytest.mark.parametrize(
    ("kind", "message"),
    [
        (Type.HELLO, Hello(77)),
        (Type.SYNC, Sync(bytes(512), b"")),
        (Type.PULL, Pull(pack([Entry(factory_id("f1"), 1, 0)] * 4))),
        (Type.QUERY, Query(5, Topic.DETAILS)),
    ],
)
def test_no_answer_to_an_observer_is_longer_than_its_question(kind, message):
    net = _observed(count=8, targets=20)
    for padding in (0, 10, 100, 300):
        question = _sealed(kind, msgspec.structs.replace(message, padding=bytes(padding)), full=False)
        net.gossip("f0").receive(question, OBSERVER, net.now)
        _answer_all(net)
        sent = [one for one in net.gossip("f0").drain() if isinstance(one, Datagram)]
        assert all(len(one.data) <= len(question) for one in sent if one.address == OBSERVER)
        assert len(sent) <= 1


def _answer_all(net):
    for happening in net.gossip("f0").events():
        if isinstance(happening, QueryReceived):
            items = QueryResult(details=tuple(Detail(f"d{n:02}", "x" * 200) for n in range(20)))
            net.gossip("f0").answer(happening.query, items, net.now)


@pytest.mark.parametrize(
    ("kind", "message"),
    [
        (Type.ANN, Announce(0, 1, 1, urgent=False, factory=None, rows=[])),
        (Type.BYE, Announce(0, 1, 1, urgent=False, factory=None, rows=[])),
        (Type.WELCOME, Welcome(5, name="f1")),
        (Type.DIGEST, Digest(bytes(8), whole=True, entries=b"", evidence=b"")),
        (Type.ROWS, Rows([])),
        (Type.ANSWER, Answer(1, 1, more=False)),
    ],
)
def test_what_an_observer_may_not_say_is_refused(kind, message):
    net = _observed()
    before = net.gossip("f0").counters.rejects[Reject.ROLE]
    assert _ask(net, _sealed(kind, message)) == []
    assert net.gossip("f0").counters.rejects[Reject.ROLE] == before + 1


@pytest.mark.parametrize("fid", [ME, factory_id("f1"), factory_id("f0")], ids=["own", "a member's", "mine"])
def test_an_observer_leaves_no_trace_whoever_it_says_it_is(fid):
    net = _observed(count=3)
    f0 = net.gossip("f0")
    before = fingerprint(f0.table), net.live("f0"), f0.table.factories["f1"].counter
    questions = [
        (Type.HELLO, Hello(77, b"instance", "")),
        (Type.SYNC, Sync(bytes(512), b"")),
        (Type.PULL, Pull(b"")),
        (Type.QUERY, Query(5, Topic.MACHINES)),
    ]
    for kind, message in questions:
        data = _sealed(kind, message, fid=fid)
        _ask(net, data)
    assert (fingerprint(f0.table), net.live("f0"), f0.table.factories["f1"].counter) == before
    assert not f0._name_conflict.is_active(net.now)


def test_the_questions_of_one_address_are_bounded_and_leave_room_for_another():
    net = _observed()
    hello = _sealed(Type.HELLO, Hello(77))
    answered = sum(len(_ask(net, hello)) for _ in range(1000))
    assert answered == constants.REQUESTS_PER_SECOND
    net.gossip("f0").receive(hello, ("10.9.9.10", 1), net.now + 0.01)  # and what leaves at once is, too
    assert len(net.gossip("f0").drain()) == 1


def test_a_query_becomes_a_question_and_its_answer_one_datagram():
    net = _observed()
    assert _ask(net, _sealed(Type.QUERY, Query(5, Topic.DETAILS, "b"))) == []
    [asked] = [one for one in net.gossip("f0").events() if isinstance(one, QueryReceived)]
    assert (asked.query.nonce, asked.query.after) == (5, "b")
    net.gossip("f0").answer(asked.query, QueryResult(details=(Detail("c", "3"),)), net.now)
    [(kind, answer)] = _sent(net, "f0")
    assert kind == Type.ANSWER
    assert isinstance(answer, Answer)
    assert (answer.echo, answer.more, [(one.name, one.value) for one in answer.details]) == (
        5,
        False,
        [("c", "3")],
    )


def test_a_member_asks_by_query_under_the_member_key_and_need_not_be_known():
    net = _observed()
    assert _ask(net, _sealed(Type.QUERY, Query(5, Topic.MACHINES), SECRET)) == []
    assert len([one for one in net.gossip("f0").events() if isinstance(one, QueryReceived)]) == 1


def test_who_may_be_a_member_may_just_look_as_nobody():
    net = _observed()
    f0 = net.gossip("f0")
    before = fingerprint(f0.table), net.live("f0")
    [(kind, welcome)] = _ask(net, _sealed(Type.HELLO, Hello(77), SECRET, NOBODY))
    assert isinstance(welcome, Welcome)
    assert (kind, welcome.nonce) == (Type.WELCOME, 0)
    [(kind, _)] = _ask(net, _sealed(Type.SYNC, Sync(pack_hashes([0] * 64), b""), SECRET, NOBODY))
    assert kind == Type.DIGEST
    news = Announce(0, 1, 1, urgent=False, factory=None, rows=[])
    assert _ask(net, _sealed(Type.ANN, news, SECRET, NOBODY)) == []
    assert f0.counters.rejects[Reject.ROLE] == 1
    assert (fingerprint(f0.table), net.live("f0")) == before


def test_an_answer_that_was_not_asked_for_is_refused():
    net = _observed()
    _ask(net, _sealed(Type.ANSWER, Answer(1, 1, more=False), SECRET))
    assert net.gossip("f0").counters.rejects[Reject.ECHO] == 1


def test_an_answer_whose_key_is_gone_meanwhile_is_not_sent():
    net = _observed()
    _ask(net, _sealed(Type.QUERY, Query(5, Topic.DETAILS)))
    [asked] = [one for one in net.gossip("f0").events() if isinstance(one, QueryReceived)]
    net.gossip("f0").set_keys(KeyRing([("member", SECRET)], SPACE), net.now)
    net.gossip("f0").answer(asked.query, QueryResult(details=(Detail("c", "3"),)), net.now)
    assert _sent(net, "f0") == []


def _machine(number=1, message="200 done"):
    return MachineItem(
        id=f"{number:010}_atlas_01",
        name="vac01-01.example.org",
        uuid="12345678-1234-5678-1234-567812345678",
        target="atlas",
        kind="DC",
        state="running",
        processors=8,
        memory_bytes=2 << 30,
        created_at=100.0,
        started_at=101.5,
        deadline_at=900.0,
        cpu_seconds=12.5,
        efficiency=0.875,
        proven=True,
        ticket=3,
        outcome="ok",
        message=message,
        health="unhealthy",
        health_by_image=True,
        health_output="exit code 1: refused",
        worker_state="busy",
        jobs_running=2,
        jobs_done=1 << 33,
        memory_used_bytes=700 << 20,
        evidence="cpu-time",
        evidence_seconds=95.5,
        compared_seconds=4.0,
    )


def test_a_machine_is_the_same_after_the_way():
    wire = queries.machine_to_wire(_machine(), 200.0)
    assert queries.machine_from_wire(wire, 200.0) == _machine()


def test_a_machine_of_an_older_release_shows_no_evidence():
    wire = queries.machine_to_wire(_machine(), 200.0)
    known = wire.__struct_fields__.index("evidence")
    older = msgspec.convert(msgspec.structs.astuple(wire)[:known], type(wire))
    assert not queries.machine_from_wire(older, 200.0).evidence


def test_what_a_machine_wrote_cannot_move_the_cursor_of_who_asks():
    wire = queries.machine_to_wire(_machine(message="200 \x1b[2Jgone\n" + "é" * 500), 200.0)
    assert wire.message.startswith("200 ?[2Jgone?é")
    assert len(wire.message.encode()) <= constants.LINE_BYTES_MAX


def test_an_answer_holds_as_many_leading_items_as_fit_and_says_whether_there_are_more():
    question = PendingQuery(OBSERVER, key_id(LOOK), 7, Topic.MACHINES, "", constants.BODY_BYTES_MAX)
    items = QueryResult(machines=tuple(_machine(number) for number in range(40)))
    body = queries.encode_answer(question, items, 200.0)
    answer = decode(Type.ANSWER, body)
    assert isinstance(answer, Answer)
    assert len(body) <= constants.BODY_BYTES_MAX
    assert answer.more
    assert [one.id for one in answer.machines] == [one.id for one in items.machines[: len(answer.machines)]]
    assert len(body) > constants.BODY_BYTES_MAX - 200


def test_the_longest_item_fits_into_a_full_query():
    question = PendingQuery(OBSERVER, key_id(LOOK), 7, Topic.MACHINES, "", constants.BODY_BYTES_MAX - 20)
    longest = MachineItem(
        id="i" * 128,
        name="n" * 253,
        uuid="12345678-1234-5678-1234-567812345678",
        target="t" * 63,
        kind="k" * 16,
        state="s" * 16,
        processors=1 << 32,
        memory_bytes=1 << 62,
        created_at=0.0,
        outcome="o" * 16,
        message="m" * 500,
        health="h" * 16,
        health_output="o" * 500,
        evidence="e" * 16,
        evidence_seconds=1e12,
        compared_seconds=1e12,
    )
    answer = decode(Type.ANSWER, queries.encode_answer(question, QueryResult(machines=(longest,)), 1e9))
    assert isinstance(answer, Answer)
    assert len(answer.machines) == 1
    assert not answer.more


def test_rows_set_later_are_told_by_the_next_pull():
    net = _observed()
    known = net.gossip("f0").table.me
    net.set_row("f0", row_of("later", net.now))
    pull = Pull(pack([Entry(known.factory_id, 1, known.version - 1)]))
    [(_, rows)] = _ask(net, _sealed(Type.PULL, pull))
    assert isinstance(rows, Rows)
    assert [row.target for row in rows.origins[0].rows] == ["later"]
