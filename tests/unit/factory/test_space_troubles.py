"""What one factory knows is wrong reaches the others as codes, and its words come when somebody looks."""

import asyncio
from http import HTTPStatus
from types import SimpleNamespace

import pytest

from vacnet.api.answers import RefusedError, ReportedCondition
from vacnet.factory.host import boot_seconds
from vacnet.factory.queries import space_troubles
from vacnet.factory.queries.space_troubles import SpaceTroubles
from vacnet.gossip.rows import FactoryRow, RowCondition
from vacnet.problems import Problem

MISSING = Problem("host.cannot-start", "the program is missing", "copy it")


class Site:
    """The factory `me` with others, each given by the conditions in its row."""

    def __init__(self, rows, version="0.21.0"):
        self.asked, self.is_up = [], True
        members = {
            name: SimpleNamespace(
                name=name, row=FactoryRow(name=name, conditions=row, software_version=version)
            )
            for name, row in {"me": (), **rows}.items()
        }
        table = SimpleNamespace(me=members["me"], factories=members, live=lambda _now: members.values())
        self.troubles = SpaceTroubles(table, lambda _now: [], self._ask)

    async def _ask(self, member):
        self.asked.append(member.name)
        if not self.is_up:
            raise RefusedError(HTTPStatus.GATEWAY_TIMEOUT, "remote.no-answer", "no answer")
        return [ReportedCondition("not-made", "batch", 1, 90.0, MISSING)]

    async def look(self):
        await self.troubles.look()
        return self.troubles.known(boot_seconds())


def not_made(seconds_ago, target="batch"):
    return (RowCondition("not-made", target, 1, boot_seconds() - seconds_ago),)


async def test_the_same_trouble_on_200_hosts_is_one_and_costs_one_question():
    site = Site({f"wn{number:03}": not_made(number) for number in range(200)})
    await site.look()
    (trouble,), unreported = await site.look()
    assert (len(trouble.factories), round(trouble.seconds), unreported) == (200, 199, ())
    assert (trouble.problems, trouble.said_by, site.asked) == ((MISSING,), "wn000", ["wn000"])


def test_nobody_is_asked_until_somebody_looks():
    site = Site({"a": not_made(5), "b": not_made(9, "other")})
    troubles, _ = site.troubles.known(boot_seconds())
    assert ([(one.target, one.said_by) for one in troubles], site.asked) == (
        [("other", ""), ("batch", "")],
        [],
    )


async def test_a_trouble_is_shown_in_general_words_if_its_host_does_not_answer():
    site = Site({"a": not_made(5)})
    site.is_up = False
    await site.look()
    (trouble,), _ = await site.look()
    assert (trouble.problems[0].code, site.asked) == ("health.not-made", ["a"])


async def test_a_look_does_not_wait_for_a_host_that_hangs(monkeypatch):
    monkeypatch.setattr(space_troubles, "PATIENCE_SECONDS", 0.01)
    site, released = Site({"a": not_made(5)}), asyncio.Event()

    async def hang(_member):
        await released.wait()
        return []

    site.troubles.ask = hang
    assert [one.said_by for one in (await site.look())[0]] == [""]
    released.set()
    await site.look()


@pytest.mark.parametrize(
    ("version", "is_up", "asked", "unreported"),
    [("0.21.0", True, ["a"], ()), ("0.21.0", False, ["a"], ("a",)), ("0.18.0", True, [], ("a",))],
)
async def test_conditions_that_did_not_arrive_are_asked_for_or_unknown(version, is_up, asked, unreported):
    site = Site({"a": None}, version)
    site.is_up = is_up
    assert site.troubles.known(boot_seconds())[1] == ("a",)
    troubles, found = await site.look()
    assert (site.asked, found, len(troubles)) == (asked, unreported, 0 if unreported else 1)


def test_a_condition_of_a_newer_release_keeps_its_status_and_goes_first():
    site = Site({"a": (*not_made(500), RowCondition("moon", "", 2, boot_seconds()))})
    troubles, _ = site.troubles.known(boot_seconds())
    assert [(one.name, one.status) for one in troubles] == [("moon", "CRITICAL"), ("not-made", "WARNING")]
