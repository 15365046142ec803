"""Missing credentials are reported with the reason, and no target waits for the command of another."""

import asyncio
from types import SimpleNamespace

from tests import wording
from tools.waiting import eventually
from vacnet.agent.host_facts import HostFacts
from vacnet.config.model import Target
from vacnet.factory import credentials
from vacnet.factory.credentials import UNCHECKED, CredentialWatch
from vacnet.factory.health.warnings import Warnings
from vacnet.fetch.credentials import CredentialStatus
from vacnet.problems import Problem

EXPIRED = Problem("token.expired", "EXPIRED", "RENEW")


class Source:
    """Finds what the test says; for one that is not there it waits."""

    def __init__(self, **found):
        self.found = found

    async def check(self, target):
        if target.name not in self.found:
            await asyncio.Event().wait()
        return self.found[target.name]


async def test_each_is_reported_as_soon_as_it_is_known(monkeypatch):
    monkeypatch.setattr(credentials, "CHECK_SECONDS", 0.01)
    targets = [Target(name=name, token_file="/t") for name in ("a", "b", "c", "slow")]  # noqa: S106 (a path)
    catalog = SimpleNamespace(all=lambda: [*targets, Target(name="free")])
    reported, warnings = {}, Warnings(lambda _event: None)
    host = SimpleNamespace(
        facts=HostFacts(), set_blocked=lambda by_rule: (reported.clear(), reported.update(*by_rule.values()))
    )
    expired = CredentialStatus(error=EXPIRED)
    source = Source(a=expired, b=expired, c=CredentialStatus(warning=Problem("token.old", "OLD")))
    watch = CredentialWatch(catalog, source, host, warnings)
    watch.note_targets()
    assert reported == dict.fromkeys(("a", "b", "c", "slow"), UNCHECKED.error)
    running = asyncio.create_task(watch.run())
    await eventually(lambda: reported == {"a": EXPIRED, "b": EXPIRED, "c": None, "slow": UNCHECKED.error})
    assert [problem.code for problem in warnings.about("credentials")] == ["token.expired", "token.old"]
    wording.check(warnings.about("credentials"))
    running.cancel()
    await asyncio.wait([running])


async def test_one_that_hangs_holds_up_no_later_check_of_others(monkeypatch):
    monkeypatch.setattr(credentials, "CHECK_SECONDS", 0.01)
    catalog = SimpleNamespace(all=lambda: [Target(name=name, token_file="/t") for name in ("a", "slow")])  # noqa: S106
    reported = {}
    host = SimpleNamespace(facts=HostFacts(), set_blocked=lambda by_rule: reported.update(*by_rule.values()))
    source = Source(a=CredentialStatus())
    watch = CredentialWatch(catalog, source, host, Warnings(lambda _event: None))
    running = asyncio.create_task(watch.run())
    await eventually(lambda: reported == {"a": None, "slow": UNCHECKED.error})
    source.found["a"] = CredentialStatus(error=EXPIRED)
    await eventually(lambda: reported["a"] == EXPIRED)
    running.cancel()
    await asyncio.wait([running])
