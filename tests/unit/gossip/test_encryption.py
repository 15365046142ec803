"""Keys that encrypt: what their datagrams hide, who is answered, and what a missing library does."""

import sys
from random import Random

import pytest

from tests import wording
from tests.unit.gossip.net import SECRET, SPACE, row_of, space
from vacnet.gossip.observer import Observer
from vacnet.gossip.security import (
    ENCRYPTED,
    CipherError,
    Header,
    KeyRing,
    Reject,
    Rejected,
    factory_id,
    frame_error,
    make_key,
)

OLD, NEW = ("member", SECRET, False), ("member", b"n" * 32, True)
OLD_OBSERVE, NEW_OBSERVE = ("observe", b"o" * 32, False), ("observe", b"p" * 32, True)
KEY = KeyRing([NEW], SPACE).keys[0]
HEADER = Header(1, KEY.id, factory_id("f0"), 5, 7)


def test_any_changed_bit_fails_the_tag():
    data = KEY.seal(HEADER, b"body")
    assert KEY.open(data) == (HEADER, b"body")
    for bit in range(8 * len(data)):
        with pytest.raises(Rejected) as caught:
            KEY.open((int.from_bytes(data) ^ 1 << bit).to_bytes(len(data)))
        assert caught.value.reason is Reject.TAG


def test_the_shortest_datagram_has_an_empty_body():
    data = KEY.seal(HEADER, b"")
    assert (frame_error(data), frame_error(data[:-1])) == (None, Reject.LENGTH)
    assert KEY.open(data) == (HEADER, b"")


@pytest.mark.parametrize(("name", "encrypts"), [(SPACE, False), ("another", True)])
def test_the_same_secret_without_encryption_or_in_another_space_is_another_key(name, encrypts):
    other = make_key("member", NEW[1], name, encrypts=encrypts)
    for sealing, opening in ((KEY, other), (other, KEY)):
        with pytest.raises(Rejected):
            opening.open(sealing.seal(HEADER, b"body"))


def test_a_key_does_not_show_its_secret():
    assert repr(KEY) == repr(make_key("member", NEW[1], SPACE))


@pytest.mark.parametrize(("key", "is_shown"), [(OLD, True), (NEW, False)])
def test_names_of_targets_and_ids_of_factories_show_only_without_encryption(key, is_shown):
    sent = b"".join(data for _, _, data in space(3, targets=2, keys=KeyRing([key], SPACE)).recorded)
    assert {b"target-1" in sent, factory_id("f1") in sent} == {is_shown}


def test_factories_that_change_to_encryption_one_by_one_refuse_no_datagram():
    net = space(3)
    for step, keys in enumerate(([OLD, NEW], [NEW, OLD], [NEW])):
        for node in net.running():
            node.gossip.set_keys(KeyRing(keys, SPACE), net.now)
            net.set_row(node.name, row_of(f"step-{step}", net.now))
            net.run(6.0)
            assert net.equal()
    assert not any(node.gossip.counters.rejects[Reject.KEY] for node in net.running())
    assert all(data[3] > ENCRYPTED for _, _, data in net.recorded[-50:])


@pytest.mark.parametrize(
    ("ring", "asking", "answers"),
    [
        ([OLD, NEW, OLD_OBSERVE], OLD_OBSERVE, ["clear"]),
        ([NEW, OLD, OLD_OBSERVE], OLD_OBSERVE, []),
        ([OLD_OBSERVE, NEW], OLD_OBSERVE, []),
        ([NEW, NEW_OBSERVE], NEW_OBSERVE, ["encrypted"]),
        ([NEW, OLD], OLD, ["clear"]),
        ([NEW], OLD, []),
    ],
)
def test_an_observer_is_answered_under_its_key_unless_that_is_a_clear_one_for_observing(
    ring, asking, answers
):
    net, address = space(1, keys=KeyRing(ring, SPACE)), ("10.9.9.9", 9)
    observer = Observer(KeyRing([asking], SPACE).keys[0], SPACE, [net.address("f0")], Random(1), net.now)
    observer.wake(net.now)
    (hello,) = observer.drain()
    net.gossip("f0").receive(hello.data, address, net.now)
    sent = [one.data for one in net.gossip("f0").drain()]
    assert ["encrypted" if data[3] > ENCRYPTED else "clear" for data in sent] == answers


def test_without_the_library_only_a_key_that_encrypts_is_refused(monkeypatch):
    monkeypatch.setitem(sys.modules, "cryptography.exceptions", None)
    assert KeyRing([OLD], SPACE).sealing
    with wording.raises(CipherError, "keys.no-cipher"):
        KeyRing([OLD, NEW], SPACE)
