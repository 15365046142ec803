"""Tokens from a file or a command, and what happens when they cannot be renewed."""

import base64
import json
import time

import psutil
import pytest
from msgspec import structs

from tests.unit.fetch.fetch_samples import raises_recorded, record
from tools.waiting import eventually
from vacnet.config.model import Target
from vacnet.drivers.base import HangSafeReader
from vacnet.fetch import credentials
from vacnet.fetch.credentials import Tokens
from vacnet.machines.driver import UnavailableError


def jwt(ends=3600.0, **claims):
    """Return a JSON Web Token whose end is so many seconds from now."""
    parts = {"alg": "none"}, {"exp": int(time.time() + ends), **claims}
    coded = (base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts)
    return ".".join((*coded, "c2lnbmF0dXJl"))


@pytest.fixture
def source(monkeypatch):
    """Ask the file or command each time."""
    for name in (
        "FILE_INTERVAL_SECONDS",
        "RETRY_SECONDS",
        "COMMAND_INTERVAL_SECONDS_MAX",
        "COMMAND_INTERVAL_SECONDS_MIN",
    ):
        monkeypatch.setattr(credentials, name, 0.0)
    return Tokens(HangSafeReader())


def command(tmp_path, script):
    program = tmp_path / "token"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    return Target(name="t", token_command=f"{program} --client secret-word")


async def refusal(source, target):
    with pytest.raises(UnavailableError) as raised:
        await source.get(target)
    return raised.value.problem


async def test_a_file_gives_the_newest_token(tmp_path, source):
    path, target = tmp_path / "token", Target(name="t", token_file=str(tmp_path / "token"))
    for token in (jwt(), jwt(7200), "plain-token"):
        path.write_text(f"{token}\n")
        assert (await source.get(target)).body == token.encode()


async def test_a_file_that_is_too_large_is_reported_without_naming_a_setting(tmp_path, source):
    path = tmp_path / "token"
    path.write_text("x" * (credentials.BYTES_MAX + 1))
    problem = await refusal(source, Target(name="t", token_file=str(path)))
    assert problem.code == "fetch.too-large"
    record(problem)


async def test_the_last_token_bridges_a_failure_for_as_long_as_it_is_good(tmp_path, source, monkeypatch):
    path, target = tmp_path / "token", Target(name="t", token_file=str(tmp_path / "token"))
    path.write_text(jwt(600))
    good = await source.get(target)
    path.unlink()
    bridged = await source.get(target)
    assert (good.body, good.stale) == (bridged.body, None)
    record(bridged.stale, r"\d{4}-\d\d-\d\d \d\d:\d\d")
    later = time.time() + 601
    monkeypatch.setattr(credentials.time, "time", lambda: later)
    assert (await refusal(source, target)).code == "file.unreadable"


@pytest.mark.parametrize(
    ("script", "code"),
    [
        ("exit 3", "token.command-failed"),
        ("kill -9 $$", "token.command-failed"),
        ("true", "token.empty"),
        ("yes | head -c 1000000", "token.too-large"),
        ("echo error: no account", "token.invalid"),
        (f"echo {jwt(exp=1_700_000_000)}", "token.expired"),
        (f"echo {jwt(exp=-(10**15))}", "token.expired"),
        ("echo secret-token >&2; exit 1", "token.command-failed"),
    ],
    ids=["fails", "killed", "empty", "long", "prose", "expired", "before 1970", "stderr"],
)
async def test_a_failed_command_is_reported_without_its_output(tmp_path, source, script, code):
    problem = await refusal(source, command(tmp_path, script))
    assert problem.code == code
    assert "secret" not in str(problem)
    record(problem)


async def test_a_command_that_is_missing_is_named(source):
    target = structs.replace(Target(name="t"), token_command="/no/such x")  # noqa: S106 (a path)
    with raises_recorded("token.cannot-run"):
        await source.get(target)


async def test_a_command_that_hangs_is_ended_with_all_that_it_started(tmp_path, source, monkeypatch):
    monkeypatch.setattr(credentials, "COMMAND_SECONDS", 0.5)
    target = command(tmp_path, f"sleep 600 & echo $! >{tmp_path}/child; wait")
    with raises_recorded("token.timeout"):
        await source.get(target)
    await eventually(lambda: _has_ended(int((tmp_path / "child").read_text())))


def _has_ended(pid):
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


async def test_a_command_runs_once_for_all_and_again_when_half_of_the_time_is_over(tmp_path, monkeypatch):
    now = [100.0]
    monkeypatch.setattr(credentials.time, "monotonic", lambda: now[0])
    target = command(tmp_path, f"echo x >>{tmp_path}/runs; echo {jwt(600)}")
    source = Tokens(HangSafeReader())
    for at, runs in ((100.0, 1), (101.0, 1), (380.0, 1), (401.0, 2)):
        now[0] = at
        await source.get(target)
        assert len((tmp_path / "runs").read_text().split()) == runs


@pytest.mark.parametrize("claims", ["[]", '{"exp": "soon"}', "not json", "[" * 40_000, '{"exp": 1e300}'])
async def test_invalid_claims_are_ignored(tmp_path, source, claims):
    path, coded = tmp_path / "token", base64.urlsafe_b64encode(claims.encode()).decode().rstrip("=")
    path.write_text(f"a.{coded}.b")
    assert (await source.get(Target(name="t", token_file=str(path)))).expires_wall > time.time()


def test_a_token_is_never_in_what_is_printed_of_it():
    assert "secret" not in repr(credentials.Token(b"secret", 0.0))
