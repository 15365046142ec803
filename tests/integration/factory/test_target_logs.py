"""`vacnet logs --target` with real factories and workers. `tests/integration/hosts` has a real sshd."""

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest

from tests import wording
from tests.integration.factory.conftest import directory_with_work, target_in
from tests.integration.pages.blocks import ROOT, blocks_of
from tests.unit.cli.conftest import PROGRAM
from tools.space.space import Space
from tools.waiting import until
from vacnet.exits import Exit

pytestmark = pytest.mark.medium
SECONDS = 120.0
WORK = """\
#!/bin/sh
cd "$JOBOUTPUTS"; touch job_started
echo "began $VACNET_UUID"
until [ -e finish ]; do [ -e say ] && cat say && rm say; sleep 0.05; done
printf 'last words'
echo "200 done" >shutdown_message
"""


@pytest.fixture(scope="module")
def space():
    """Two factories with two workers each, and an `ssh` that runs the relay on this host."""
    with directory_with_work() as directory:
        (directory / "work").write_text(WORK)
        ssh, relay = directory / "ssh", shlex.join((sys.executable, "-c", PROGRAM, "relay"))
        ssh.write_text(f'#!/bin/sh\n[ "$1" = -G ] && exit\neval "$BEFORE"\nexec {relay}\n')
        ssh.chmod(0o755)
        with Space.make(directory / "s", 2, fragment=target_in(directory)) as made:
            made.start()
            yield made


def workers(member):
    def found():
        return [one for one in member.client().machines().machines if one.state == "running" and one.proven]

    until(lambda: len(found()) == 2, SECONDS, "two workers run")
    return found()


def say(member, worker, text):
    Path(worker.directory, "joboutputs/new").write_text(text)
    Path(worker.directory, "joboutputs/new").rename(Path(worker.directory, "joboutputs/say"))
    until(lambda: b"".join(member.client().log(worker.id)).endswith(text.encode()), SECONDS, "it was said")


def start(space, *words, **variables):
    path = f"{space.directory.parent}:{os.environ['PATH']}"
    program = f"import signal as s; s.signal(2, s.default_int_handler); {PROGRAM}"  # it may be ignored
    return subprocess.Popen(
        [sys.executable, "-c", program, "logs", *words, "--socket", space.member(1).socket],
        env={**os.environ, "PATH": path, **variables},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def logs(space, *words, **variables):
    with start(space, *words, **variables) as command:
        said = command.communicate(timeout=SECONDS)
    return subprocess.CompletedProcess(words, command.returncode, *said)


def short(worker):
    return worker.name.removesuffix(".demo.example")


def test_each_line_has_its_workers_name_and_other_hosts_come_only_with_space(space):
    here, there = map(workers, space.members)
    began = {f"{short(one)} | began {one.uuid}" for one in here}
    for words in (["--target", "worker"], ["worker"]):
        assert began <= set((done := logs(space, *words)).stdout.splitlines())
        assert "factory2" not in done.stdout
    assert there[0].uuid in logs(space, "worker", "--factory", "factory2").stdout
    done = logs(space, "--target", "worker", "--space", "--json")
    found = {(one["factory"], one["id"], one["line"]) for one in map(json.loads, done.stdout.splitlines())}
    assert {(one.factory, one.id, f"began {one.uuid}") for one in (*here, *there)} <= found
    assert (done.returncode, done.stderr) == (Exit.OK, "")


def test_the_manuals_recipe_finds_a_traceback_on_another_host(space, tmp_path):
    worker = workers(space.member(2))[0]
    say(space.member(2), worker, "Traceback (most recent call last):\nKeyError: 'card'\n")
    (block,) = blocks_of(ROOT / "docs/operating/logs.md")
    path = f"{space.directory.parent}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    variables = {**os.environ, "PATH": path, "VACNET_SOCKET": str(space.member(1).socket)}
    script = ["sh", "-ec", block.text.replace("shop", "worker")]
    found = subprocess.check_output(script, env=variables, cwd=tmp_path, text=True, timeout=SECONDS)
    assert found.splitlines()[1] == f"{short(worker)} | KeyError: 'card'"


def test_since_leaves_out_older_lines_of_a_running_worker(space):
    member = space.member(2)
    worker = workers(member)[0]
    say(member, worker, "older\n")
    second = int(time.time()) + 2
    until(lambda: time.time() >= second, SECONDS, "two seconds have begun")
    say(member, worker, "newer\n")
    since = time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(second))
    assert logs(space, "worker", "--space", "--since", since).stdout == f"{short(worker)} | newer\n"
    assert logs(space, worker.id, "--factory", "factory2", "--since", since).stdout == "newer\n"


def test_following_shows_ending_and_new_workers_and_ctrl_c_leaves_nothing_behind(space):
    member = space.member(2)
    before = workers(member)
    with start(space, "--target", "worker", "--space", "--follow", "--tail", "1") as command:
        try:
            assert any(line.startswith(short(before[0])) for line in command.stdout)
            children = psutil.Process(command.pid).children(recursive=True)
            Path(before[0].directory, "joboutputs/finish").touch()
            assert f"{short(before[0])} | last words\n" in command.stdout
            new = next(one for one in workers(member) if one.id not in {old.id for old in before})
            assert f"{short(new)} | began {new.uuid}\n" in command.stdout
        finally:
            command.send_signal(signal.SIGINT)
        assert (command.wait(SECONDS), command.stderr.read()) == (Exit.INTERRUPTED, "")
    assert children
    assert not any(child.is_running() for child in children)
    assert f"{short(before[0])} | last words" in logs(space, "worker", "--space", "--since", "1h").stdout


def test_a_reader_that_leaves_ends_the_command(space):
    say(space.member(2), workers(space.member(2))[0], "more than a pipe holds\n" * 10_000)
    with start(space, "worker", "--space", "--follow") as command:
        command.stdout.readline()
        command.stdout.close()
        assert (command.wait(SECONDS), command.stderr.read()) == (Exit.CLOSED_PIPE, "")


def test_a_host_that_cannot_be_reached_is_named_and_the_others_are_shown(space):
    down = "echo 'ssh: connect to host factory2 port 22: No route to host' >&2; exit 255"
    here = workers(space.member(1))
    done = logs(space, "worker", "--space", BEFORE=down)
    assert (done.returncode, here[0].uuid in done.stdout) == (Exit.FAILED, True)
    wording.check(done.stderr.replace("127.0.0.1", "factory2.demo.example").replace(str(space.directory), ""))


@pytest.mark.parametrize("words", [("--target", "wroker"), ("wroker", "--space"), ("wroker",)], ids=" ".join)
def test_an_unknown_name_is_an_error(space, words):
    done = logs(space, *words)
    assert (done.returncode, done.stdout) == (Exit.NO_INPUT, "")
    wording.check(done.stderr)


def test_a_stopped_factory_is_named(space):
    space.member(2).stop()
    try:
        until(lambda: space.member(1).live() == 1, SECONDS, "it has left")
        done = logs(space, "worker", "--space")
    finally:
        space.start()
    assert done.returncode == Exit.FAILED
    wording.check(done.stderr)
