"""Senders agree on who tells the admin, whichever of them die, fail, restart or lose contact."""

import pytest

from vacnet.factory.alerts.faults import Fault, Sighting
from vacnet.factory.alerts.ledger import Ledger
from vacnet.gossip.constants import FORGET_SECONDS

STEP = 5
EVER = (0, 10**6)
FAULTS = {
    "redis": Fault("queues", outage="Redis at db:6379 does not answer"),
    "jobs": Fault("jobs", "mail"),
    "disk": Fault("disk", host="wn09"),
    "silent": Fault("silent", host="wn09"),
}
NAMES = {fault: name for name, fault in FAULTS.items()}


def run(faults, *, until=900, senders="abc", step=STEP, **periods):
    """Return the messages as `SECOND SENDER +began -ended`. All other arguments map names to periods."""

    def holds(what, name, now):
        return any(begin <= now < end for begin, end in periods.get(what, {}).get(name, ()))

    ledgers = {name: Ledger() for name in senders}
    messages = []
    for now in range(0, until, step):
        seen = {FAULTS[name]: now - at for name in faults for at, end in faults[name] if at <= now < end}
        explained = frozenset(fault for fault in seen if holds("explained", NAMES[fault], now))
        absent = frozenset({"wn09"} if holds("absent", "wn09", now) else ())
        sighting = Sighting({one: seen[one] for one in seen.keys() - explained}, explained, absent)
        live = [name for name in senders if not holds("dead", name, now)]
        for name in reversed(live):  # the order of turns must not depend on who looks first
            if holds("restarts", name, now):
                saved = ledgers[name].report(now)
                ledgers[name] = Ledger()
                ledgers[name].resume(saved, 0.0, now)
            if holds("loses_disk", name, now):
                ledgers[name] = Ledger()
            ledger = ledgers[name]
            ledger.look(Sighting({}) if holds("blind", name, now) else sighting, now)
            heard = [one for one in live if holds("apart", one, now) == holds("apart", name, now)]
            for other in heard if ledger.news() else ():
                if other != name:
                    ledger.take(ledgers[other].report(now), now)
            if ledger.is_turn(heard.index(name), now):
                news = () if holds("fails", name, now) else ledger.news()
                ledger.end_sending(news, now)
                words = [("+" if one.ended_at is None else "-") + NAMES[one.fault] for one in news]
                messages += [" ".join([str(now), name, *words])] if news else []
    return messages


REDIS = {"redis": [(0, 300)]}
CASES = {
    "nothing is wrong": ({}, {}, []),
    "less than a minute": ({"redis": [(0, 60)]}, {}, []),
    "the first one sends": (REDIS, {}, ["60 a +redis", "325 a -redis"]),
    "one message a minute": (
        {"redis": [(0, 300)], "jobs": [(10, 310)], "disk": [(20, 320)]},
        {},
        ["60 a +redis", "120 a +disk +jobs", "325 a -redis", "385 a -disk -jobs"],
    ),
    "the first is dead": (REDIS, {"dead": {"a": [EVER]}}, ["60 b +redis", "325 b -redis"]),
    "the sender dies": (REDIS, {"dead": {"a": [(100, 900)]}}, ["60 a +redis", "325 b -redis"]),
    "it dies before the others have asked": (
        REDIS,
        {"dead": {"a": [(65, 900)]}},
        ["60 a +redis", "65 b +redis", "325 b -redis"],
    ),
    "its command fails": (REDIS, {"fails": {"a": [EVER]}}, ["75 b +redis", "340 b -redis"]),
    "two commands fail": (REDIS, {"fails": {"a": [EVER], "b": [EVER]}}, ["90 c +redis", "355 c -redis"]),
    "all fail for a while": (
        REDIS,
        {"fails": dict.fromkeys("abc", ((0, 170),))},
        ["180 c +redis", "325 a -redis"],
    ),
    "all fail until it is over": (REDIS, {"fails": dict.fromkeys("abc", ((0, 470),))}, ["490 b -redis"]),
    "a split": (REDIS, {"apart": {"c": [(0, 200)]}}, ["60 c +redis", "60 a +redis", "325 a -redis"]),
    "a lone sender restarts": (
        REDIS,
        {"senders": "a", "restarts": {"a": [(100, 105)]}},
        ["60 a +redis", "415 a -redis"],
    ),
    "the restart ends the fault": (
        REDIS,
        {"senders": "a", "restarts": {"a": [(300, 305)]}},
        ["60 a +redis", "420 a -redis"],
    ),
    "the sender forgets": (REDIS, {"loses_disk": {"a": [(100, 105)]}}, ["60 a +redis", "325 a -redis"]),
    "the first does not see it": (REDIS, {"blind": {"a": [EVER]}}, ["75 b +redis", "340 b -redis"]),
    "the first stops seeing it": (REDIS, {"blind": {"a": [(100, 900)]}}, ["60 a +redis", "305 a -redis"]),
    "short pauses": ({"redis": [(at, at + 40) for at in (0, 60, 120)]}, {}, ["85 a +redis", "185 a -redis"]),
    "it comes and goes for hours": (
        {"redis": [(at, at + 120) for at in range(0, 7200, 300)]},
        {"until": 9000},
        ["60 a +redis", "145 a -redis", "360 a +redis", "535 a -redis", "660 a +redis", "7495 a -redis"],
    ),
    "it returns the next day": (
        {"redis": [(0, 300), (9000, 9300)]},
        {"until": 9900},
        ["60 a +redis", "325 a -redis", "9060 a +redis", "9325 a -redis"],
    ),
    "a consequence lingers": (
        {**REDIS, "jobs": [(20, 600)]},
        {"explained": {"jobs": [(0, 300)]}},
        ["60 a +redis", "325 a -redis"],
    ),
    "a consequence stays": ({"jobs": [EVER]}, {"explained": {"jobs": [(0, 100)]}}, ["755 a +jobs"]),
    "a host with a fault is off": (
        {"disk": [(0, 100)]},
        {"absent": {"wn09": [(100, 500)]}},
        ["60 a +disk", "500 a -disk"],
    ),
    "gossip forgets a dead host": (
        {"silent": [(0, FORGET_SECONDS)]},
        {"until": 90_000, "step": 60, "senders": "a"},
        ["60 a +silent"],
    ),
}


@pytest.mark.parametrize(("faults", "options", "messages"), CASES.values(), ids=CASES)
def test_who_sends_what_and_when(faults, options, messages):
    assert run(faults, **options) == messages


def test_others_wait_for_a_running_command_unless_it_has_failed_before():
    ledger = Ledger()
    ledger.begin_sending()
    assert ledger.report(0).is_sending
    ledger.end_sending((), 30)
    ledger.begin_sending()
    assert not ledger.report(90).is_sending
