"""A short run of the fuzzer, and laws that hold for every message and every history of rows.

`make search` is the long one.
"""

import msgpack
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.fuzz.target import Target
from tests.unit.protocol import independent
from tests.vectors.values import SHAPES
from tools.pages.wire import messages
from vacnet.gossip import replication
from vacnet.gossip.anti_entropy import unpack_hashes
from vacnet.gossip.messages import Announce, Rows, Sync, Type, decode, encode
from vacnet.gossip.security import Rejected

INPUTS = 12_000
BOUNDARY = st.sampled_from([0, 1, 7, 63, 64, 255, 256, 65_535, 65_536, (1 << 32) - 1, 1 << 32, (1 << 64) - 1])
ODD = (
    st.none()
    | st.booleans()
    | st.floats(allow_nan=False)
    | BOUNDARY
    | st.text(max_size=3)
    | st.binary(max_size=3)
)


@pytest.mark.parametrize(("seed", "encrypts"), [(1, False), (2, False), (3, True)])
def test_nothing_that_arrives_is_an_exception(seed, encrypts):
    target = Target(seed, encrypts=encrypts)
    target.feed(INPUTS)
    tally = target.tally
    assert tally.sealed > INPUTS / 2
    assert tally.decoded > INPUTS / 100


@pytest.mark.parametrize("encrypts", [False, True])
def test_the_fuzzer_finds_an_error_that_is_there(monkeypatch, encrypts):
    def fragile(spans):
        if any(span.latest > 1 << 31 for span in spans):
            raise ZeroDivisionError

    monkeypatch.setattr(replication, "check", fragile)
    with pytest.raises(ZeroDivisionError):
        Target(1, encrypts=encrypts).feed(INPUTS)


def _value(field):
    made = _plain(field)
    return st.none() | made if field.nullable else made


def _plain(field):
    most = field.high if field.high is not None else 40
    match field.kind:
        case "int":
            inside = st.integers(field.low, field.high)
            return inside | BOUNDARY.filter(lambda number: field.low <= number <= most)
        case "bool":
            return st.booleans()
        case "str":
            return st.text(min_size=field.low, max_size=min(most, 20))
        case "bytes":
            return st.binary(min_size=field.low, max_size=max(field.low, min(most, 40)))
        case "list":
            return st.lists(_fields(SHAPES[field.shape]), max_size=2)
    return _fields(SHAPES[field.shape])


def _fields(shape):
    return st.tuples(*map(_value, shape.fields)).map(list)


def _body(kind):
    """Return bodies of a type: in bounds, some with trailing fields cut off, some with one odd field."""
    shape = SHAPES[messages()[kind]]
    whole = _fields(shape)
    cut = st.tuples(whole, st.integers(0, len(shape.fields))).map(lambda two: two[0][: two[1]])
    odd = st.tuples(whole, st.integers(0, len(shape.fields) - 1), ODD).map(
        lambda three: [*three[0][: three[1]], three[2], *three[0][three[1] + 1 :]]
    )
    return whole | cut | odd


KINDS = st.sampled_from(list(Type))


def _announced(note):
    factory = [1, "", b"", 0, 0, 0, 0, None, 0, b"", "", 0, 0, 0, None, b"", note, None, None, 0, 0, False]
    return Type.ANN, [0, 1, 1, False, factory, [], b""]


def _agree(one, other):
    """Compare two arrays of fields, of which either may leave out its last ones, as those have defaults."""
    return all(map(_agree, one, other)) if isinstance(one, list) and isinstance(other, list) else one == other


@pytest.mark.slow
@settings(max_examples=1_000)
@example(_announced(""))
@example(_announced("\x1f"))
@given(KINDS.flatmap(lambda kind: st.tuples(st.just(kind), _body(kind))))
def test_codec_and_independent_reader_take_and_refuse_the_same(given_):
    kind, fields = given_
    body = msgpack.packb(fields)
    ours, theirs = _ours(kind, body), _theirs(kind, body)
    assert (ours is None) == (theirs is None)
    if ours is not None and theirs is not None:
        assert _agree(msgpack.unpackb(encode(ours)), theirs)
        assert decode(kind, encode(ours)) == ours


def _ours(kind, body):
    try:
        message = decode(kind, body)
        _check(message)
    except Rejected:
        return None
    return message


def _check(message):
    """Check what a handler checks before it uses a message."""
    if isinstance(message, Announce):
        replication.check([message])
    elif isinstance(message, Rows):
        replication.check(message.origins)
    elif isinstance(message, Sync):
        unpack_hashes(message.hashes)


def _theirs(kind, body):
    try:
        return independent.message(kind, body)
    except independent.Refused:
        return None


@pytest.mark.medium
def test_a_seed_repeats_its_run():
    first, second = Target(7), Target(7)
    for target in (first, second):
        target.feed(2_000)
    assert first.last == second.last
    assert first.tally == second.tally
