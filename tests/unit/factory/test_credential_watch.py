"""Targets whose credentials are lacking are told with the reason, and none waits for another's command."""

import asyncio
from types import SimpleNamespace

from vacnet.config.model import Target
from vacnet.factory import credentials
from vacnet.factory.credentials import NOT_YET, CredentialWatch
from vacnet.factory.logs import Warnings
from vacnet.fetch.credentials import CredentialStatus
from vacnet.problems import Problem


class Source:
    """Finds what the test says; for one that is not there it waits."""

    def __init__(self, **found):
        self.found = found

    async def check(self, target):
        if target.name not in self.found:
            await asyncio.Event().wait()
        return self.found[target.name]


async def test_each_is_told_as_soon_as_it_is_known(monkeypatch, until):
    monkeypatch.setattr(credentials, "LOOK_SECONDS", 0.01)
    targets = [Target(name=name, token_file="/t") for name in ("a", "b", "c", "slow")]  # noqa: S106 (a path)
    catalog = SimpleNamespace(all=lambda: [*targets, Target(name="free")])
    told, warnings = {}, Warnings(lambda _event: None)
    host = SimpleNamespace(set_credentials=lambda found: (told.clear(), told.update(found)))
    expired = CredentialStatus(error=Problem("token.expired", "expired", "renew it"))
    source = Source(
        a=expired, b=expired, c=CredentialStatus(warning=Problem("file.unreadable", "the last token is used"))
    )
    watch = CredentialWatch(catalog, source, host, warnings)
    watch.note_targets()
    assert told == dict.fromkeys(("a", "b", "c", "slow"), str(NOT_YET.error))
    running = asyncio.create_task(watch.run())
    await until(
        lambda: (
            told == {"a": str(expired.error), "b": str(expired.error), "c": "", "slow": str(NOT_YET.error)}
        )
    )
    assert list(warnings.of("credentials")) == [
        "nothing starts here for a, b: expired; renew it",
        "c: the last token is used",
    ]
    running.cancel()
    await asyncio.wait([running])


async def test_one_that_hangs_holds_up_no_later_look_at_others(monkeypatch, until):
    monkeypatch.setattr(credentials, "LOOK_SECONDS", 0.01)
    catalog = SimpleNamespace(all=lambda: [Target(name=name, token_file="/t") for name in ("a", "slow")])  # noqa: S106
    told = {}
    host = SimpleNamespace(set_credentials=told.update)
    source = Source(a=CredentialStatus())
    watch = CredentialWatch(catalog, source, host, Warnings(lambda _event: None))
    running = asyncio.create_task(watch.run())
    await until(lambda: told == {"a": "", "slow": str(NOT_YET.error)})
    source.found["a"] = CredentialStatus(error=Problem("token.expired", "expired", "renew it"))
    await until(lambda: told["a"] == "expired; renew it")
    running.cancel()
    await asyncio.wait([running])
