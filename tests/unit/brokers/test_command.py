"""What counts as an answer of `work_command`, and the limits on the program."""

import asyncio
import threading
from pathlib import Path

import pytest

from tests import codes, wording
from tests.unit.fetch.test_tokens import _has_ended
from tests.unit.test_tasks import no_thread
from tools.waiting import eventually
from vacnet.brokers.command import JobCounter
from vacnet.brokers.counts import JOBS_MAX, Count
from vacnet.config.model import Target
from vacnet.config.values import HIDDEN
from vacnet.fetch.commands import quote_output
from vacnet.machines.driver import UnavailableError


def target(line, **options):
    return Target(name="shop", work_command=line, **options)


def count(line, **options):
    return JobCounter().count(target(line, **options))


def command(tmp_path, script):
    program = tmp_path / "count"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    return f"{program} redis://me:hunter2@queue.example -pswordfish '$(echo 5)'"


@pytest.mark.parametrize(
    ("script", "waiting"),
    [
        ("echo 0", 0),
        (r"printf '\n  0012 \r\n'", 12),
        ("echo $#", 3),
        ("yes | head -c 1000000 >&2; echo 7", 7),
        ("echo 3.0", 3),
        ("echo 0.5", 1),
        ("echo 1e+06", 1_000_000),
        ("echo 1e999", JOBS_MAX),
        ("echo 9999999999", JOBS_MAX),
        ("printf 1%05000d 0", JOBS_MAX),
    ],
)
async def test_one_number_is_an_answer(tmp_path, script, waiting):
    assert await count(command(tmp_path, script)) == Count(waiting)


@pytest.mark.parametrize("printed", ["3 2", "3|2", r" 3 |  2\r\n", r"3.0\t2"])
async def test_a_second_number_is_the_running_jobs(tmp_path, printed):
    assert await count(command(tmp_path, f"printf '{printed}'")) == Count(3, 2)


FAILURES = {
    "nothing": ("true", "queue.no-number"),
    "negative": ("echo -1", "queue.no-number"),
    "not a number": ("echo NaN", "queue.no-number"),
    "two": ("echo 1; echo 2", "queue.no-number"),
    "three": ("echo 1 2 3", "queue.no-number"),
    "unit": ("echo 1 job", "queue.no-number"),
    "error with exit code 0": ("echo WRONGPASS hunter2 >&2; echo NOAUTH", "queue.no-number"),
    "other digits": (r"printf '\331\243'", "queue.no-number"),
    "binary": (r"printf '\377\033[2J'", "queue.no-number"),
    "arguments": ('echo "$@"', "queue.no-number"),
    "endless": ("yes 1", "queue.too-large"),
    "exit code": ("echo 3; echo first >&2; echo Connection refused >&2; exit 1", "queue.command-failed"),
    "password": ("echo neither hunter2 nor swordfish fits >&2; exit 2", "queue.command-failed"),
    "killed": ("kill -9 $$", "queue.command-failed"),
}


@pytest.mark.parametrize("case", FAILURES)
async def test_anything_else_is_explained_without_the_arguments(tmp_path, case):
    script, code = FAILURES[case]
    with wording.raises(UnavailableError, code) as caught:
        await count(command(tmp_path, script))
    assert not any(secret in str(caught.value) for secret in ("hunter2", "swordfish"))


async def test_a_command_that_hangs_is_killed_with_its_children(tmp_path, monkeypatch):
    monkeypatch.setattr("vacnet.brokers.command.TIMEOUT_SECONDS", 0.5)
    with wording.raises(UnavailableError, "queue.timeout"):
        await count(command(tmp_path, f"sleep 600 & echo $! >{tmp_path}/child; echo 1; wait"))
    await eventually(lambda: _has_ended(int((tmp_path / "child").read_text())))


@pytest.mark.parametrize("output", [">/dev/null", ""], ids=["closes its output", "keeps it open"])
async def test_a_command_that_answers_leaves_no_children(tmp_path, output):
    line = command(tmp_path, f"sleep 600 {output} & echo $! >{tmp_path}/child; echo 1")
    assert await count(line) == Count(1)
    await eventually(lambda: _has_ended(int((tmp_path / "child").read_text())))


async def test_a_command_never_runs_twice_at_once(tmp_path):
    line = command(tmp_path, f"set -e; mkdir {tmp_path}/lock; sleep 0.05; rmdir {tmp_path}/lock; echo 1")
    counter = JobCounter()
    assert await asyncio.gather(*(counter.count(target(line)) for _ in range(3))) == [Count(1)] * 3


async def test_a_program_that_others_can_change_is_not_run(tmp_path):
    line = command(tmp_path, f"touch {tmp_path}/ran; echo 1")
    (tmp_path / "count").chmod(0o777)
    with wording.raises(UnavailableError, "program.open"):
        await count(line)
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    "first", ["#!/bin/sh\r", "#!/bin/sh -e\r", "#!/usr/bin/env sh\r", "\ufeff#!/bin/sh"], ids=range(4)
)
async def test_a_script_that_was_saved_for_windows_is_named_as_such(tmp_path, first):
    line = command(tmp_path, "")
    (tmp_path / "count").write_bytes(f"{first}\necho 1\n".encode())
    with pytest.raises(UnavailableError) as raised:
        await count(line)
    assert raised.value.problem.code == "program.from-windows"


async def test_a_script_that_works_with_windows_line_ends_is_run(tmp_path):
    line = command(tmp_path, "")
    (tmp_path / "count").write_bytes(b"#!/usr/bin/env -S sh\r\necho 1\r\n")
    assert await count(line) == Count(1)


async def test_without_a_thread_the_command_fails_and_later_runs_again(tmp_path, monkeypatch):
    line, counter = command(tmp_path, "echo 1"), JobCounter()
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", no_thread)
        with wording.raises(UnavailableError, "queue.cannot-run"):
            await counter.count(target(line))
    assert await counter.count(target(line)) == Count(1)


async def test_a_file_system_that_hangs_holds_up_only_the_programs_on_it(tmp_path, monkeypatch):
    line, counter, answers = command(tmp_path, "echo 1"), JobCounter(), threading.Event()
    lstat = Path.lstat

    def hanging(path):
        if path == tmp_path:
            answers.wait()
        return lstat(path)

    monkeypatch.setattr(Path, "lstat", hanging)
    try:
        with monkeypatch.context() as patch, wording.raises(UnavailableError, "queue.unreadable"):
            patch.setattr("vacnet.fetch.commands.CHECK_SECONDS", 0.05)
            await counter.count(target(line))
        assert await counter.count(target("/bin/echo 2")) == Count(2)
    finally:
        answers.set()
    assert await counter.count(target(line)) == Count(1)


async def test_a_password_of_the_scripts_own_is_not_quoted(tmp_path):
    with pytest.raises(UnavailableError) as caught:
        await count(command(tmp_path, "echo redis://:S3cret@there:6379 refused >&2; exit 1"))
    assert "S3cret" not in str(caught.value)
    assert "there:6379" in str(caught.value)


def test_a_path_stays_readable_while_a_password_beside_it_is_hidden():
    line = "/bin/sh -c 'cd /srv/tasks/new && count -psecret123 https://host/hook/token456 /b64+token789'"
    quoted = quote_output(b"cd /srv/tasks/new: secret123 token456 b64+token789", line)
    assert "/srv/tasks/new" in quoted
    assert not any(secret in quoted for secret in ("secret123", "token456", "token789"))


def with_variables(tmp_path, script, text, *names, **options):
    """Return a target whose environment file has `text`, and that lists `names`."""
    (tmp_path / "shop.env").write_text(text)
    file = {"environment_file": "shop.env", "files_directory": str(tmp_path)}
    return target(command(tmp_path, script), work_variables=names, **file, **options)


@pytest.mark.parametrize(
    ("names", "counted"), [((), Count(0, 0)), (("A",), Count(1, 0)), (("A", "B"), Count(1, 12))]
)
async def test_the_command_gets_only_the_listed_variables(tmp_path, names, counted):
    shop = with_variables(tmp_path, "echo ${A:-0} ${B:-0}", "A=1", *names, environment={"B": "${A}2"})
    assert await JobCounter().count(shop) == counted


async def test_a_changed_file_is_used_for_the_next_count(tmp_path):
    shop, counter = with_variables(tmp_path, "echo $A", "A=1", "A"), JobCounter()
    assert await counter.count(shop) == Count(1)
    (tmp_path / "shop.env").write_text("A=2")
    assert await counter.count(shop) == Count(2)


async def test_a_broken_file_matters_only_if_variables_are_listed(tmp_path):
    assert await JobCounter().count(with_variables(tmp_path, "echo 1", "A='open")) == Count(1)
    with wording.raises(UnavailableError, "variable.open-quote"):
        await JobCounter().count(with_variables(tmp_path, "echo 1", "A='open", "A"))


async def test_a_listed_variable_without_a_value_is_named(tmp_path, monkeypatch):
    monkeypatch.setenv("PGPASSWORD", "the factory's own")
    with wording.raises(UnavailableError, "variable.not-set"):
        await JobCounter().count(with_variables(tmp_path, "echo 1", "EMPTY=", "EMPTY", "PGPASSWORD"))


@pytest.mark.parametrize("name", ["LD_PRELOAD", "PATH", "BASH_ENV", "PYTHONPATH", "NODE_OPTIONS", "HOME"])
async def test_only_the_settings_can_give_a_variable_that_chooses_code(tmp_path, name):
    script, text = f'[ -z "${name}" ] && echo 1', f"{name}=/srv/shop\nOTHER=/srv/shop"
    for environment in ({}, {name: "${OTHER}"}):
        with codes.raises(UnavailableError, "variable.chooses-code", name):
            await JobCounter().count(with_variables(tmp_path, script, text, name, environment=environment))
    shop = with_variables(tmp_path, script, text, name, environment={name: ""})
    assert await JobCounter().count(shop) == Count(1)


@pytest.mark.parametrize(
    "ending", ["", ">&2", ">&2; exit 1", pytest.param(">&2; sleep 600", marks=pytest.mark.medium)]
)
async def test_no_message_shows_a_value_or_the_password_in_an_address(tmp_path, monkeypatch, ending):
    if "sleep" in ending:
        monkeypatch.setattr("vacnet.brokers.command.TIMEOUT_SECONDS", 2)
    text = "URL=sqs://key:pass%2Fword@there\nPIN=x7\nKEY='first-line\nsecond-line'"
    script = f"echo refused $URL pass/word $PIN $KEY {ending}"
    with pytest.raises(UnavailableError) as caught:
        await JobCounter().count(with_variables(tmp_path, script, text, "URL", "PIN", "KEY"))
    assert "`refused sqs://***@*** *** *** *** ***`" in str(caught.value).replace(HIDDEN, "***")
