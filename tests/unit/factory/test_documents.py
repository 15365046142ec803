"""Long answers to other factories, and the history of a large space."""

from __future__ import annotations

import asyncio
import secrets
from http import HTTPStatus

import pytest
from msgspec.structs import replace

from vacnet.api.answers import History, RefusedError
from vacnet.api.history import TallyState
from vacnet.factory.queries import documents, space_history
from vacnet.gossip.rows import Detail

TALLY = TallyState(
    target="a", kind="VM", outcome="ok", code=200, hour=0, ended=2, ran=2, lived_seconds=9, last=5, words=""
)
HISTORY = History(factory="f", time=10, since=0, tallies=(TALLY,))


def test_the_pieces_of_a_document_are_of_one_moment():
    made = []

    async def make(_subject):
        made.append(secrets.token_hex(40_000))
        return made[-1]

    async def read():
        kept = documents.Documents(make)
        pieces = list((page := await kept.page("?a")).details)
        await kept.page("?b")
        while page.more:
            pieces += (page := await kept.page(pieces[-1].name)).details
        assert not (await kept.page("unknown.1")).details
        return pieces

    pieces = asyncio.run(read())
    assert documents.unpack(pieces, str) == made[0]
    with pytest.raises(ValueError, match="truncated"):
        documents.unpack(pieces[:-1], str)


def test_a_document_that_lacks_only_its_checksum_is_refused():
    with pytest.raises(ValueError, match="truncated"):
        documents.unpack([Detail("a.0", documents.pack("x")[:-4])], str)


@pytest.mark.medium
def test_a_document_that_unpacks_too_large_is_refused():
    with pytest.raises(ValueError, match="truncated"):
        documents.unpack([Detail("a.0", documents.pack("x" * documents.UNPACKED_BYTES_MAX))], str)


@pytest.mark.parametrize("subject", ["", "1 2", "1 2 x", "-1 2 0", "1 2 0 0"])
def test_a_malformed_period_is_none(subject):
    assert space_history.parse_period(subject) is None


def test_thousands_are_added_up_and_the_others_are_named(monkeypatch):
    monkeypatch.setattr("vacnet.factory.queries.ask_all.LIMIT_SECONDS", 1.0)

    async def ask(name):
        if name == "old":
            raise RefusedError(HTTPStatus.CONFLICT, "remote.too-old", "too old")
        if name == "hangs":
            await asyncio.Event().wait()
        return replace(HISTORY, tallies=(replace(TALLY, hour=3600),))

    names = ["hangs", "old", *(f"f{number}" for number in range(4999))]
    period = space_history.Period(0, 7200, hours=False)
    found = asyncio.run(space_history.space_history(HISTORY, names, ask, period, by_factory=False))
    assert (found.counted, [one.ended for one in found.tallies]) == (5000, [10_000])
    assert found.missing == {"hangs": "remote.no-answer", "old": "remote.too-old"}
