"""The far end of a push: one whole tree whenever it is killed or read, and old trees go in time."""

import importlib
import os
import signal
import subprocess
import sys
from itertools import count
from pathlib import Path

import pytest

from tests.unit.cli.push_site import PushSite, listing, set_version, version, write
from vacnet.host.pushes import read_push
from vacnet.site.push import program
from vacnet.site.push.far import check, layout, old_trees, switch
from vacnet.site.push.far.end import FarEnd
from vacnet.site.push.far.messages import Compare, Entry, Reply, Share, Switch, Tree, decode, encode

pytestmark = pytest.mark.medium
WRITES = ("mkdir", "rename", "symlink", "link", "unlink", "rmdir", "chmod", "fchmod", "write", "fsync")
DIRECTORY, FILE = Entry("directory", 0o755, "", ""), Entry("file", 0o644, "", "", "0" * 64)


@pytest.fixture
def site(tmp_path, vacnet, monkeypatch):
    return PushSite(tmp_path, vacnet, monkeypatch, count=2)


def trees(config):
    return sorted(
        one.name.partition("-")[0] for one in (config / ".push").iterdir() if one.name[0].isdecimal()
    )


# --- killed or read at any moment -----------------------------------------------------------------------


def survives(config, requests, steps, calls):
    """Answer requests in a process that is killed after so many steps; return whether it got to the end.

    A step is one of `calls`, or the beginning or end of an exchange.
    """
    taken = count()

    def before_call(frame, event, function):
        is_exchange = event in {"call", "return"} and frame.f_code is switch.exchange.__code__
        if (is_exchange or (event == "c_call" and function.__name__ in calls)) and next(taken) == steps:
            os.kill(os.getpid(), signal.SIGKILL)

    if not (child := os.fork()):
        try:
            far_end = FarEnd(config)
            sys.setprofile(before_call)
            os._exit(any(far_end.answer(one).problem for one in requests))
        finally:
            os._exit(1)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in {0, -signal.SIGKILL}
    return code == 0


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize(
    ("earlier", "calls"),
    [(1, ()), *(pytest.param(pushes, WRITES, marks=pytest.mark.slow) for pushes in (0, 2))],
)
def test_a_host_that_is_killed_at_any_step_has_one_whole_tree_and_takes_the_next_push(
    site, tmp_path, earlier, calls
):
    first, second = site.hosts
    write(second / "files/app/key.local", "own")
    write(first / "files/gone", "x")
    assert [site.deploy(number) for number in range(2, 2 + earlier)] == [{}] * earlier
    (first / "files/gone").unlink()
    write(first / "files/new/file", "x")
    set_version(first, 9)
    old, requests, outcomes = listing(second), [], []
    subprocess.run(("cp", "-a", second, tmp_path / "saved"), check=True)
    site.before_request = lambda name, request: name == "wn2" and requests.append(request)
    assert site.push() == {}
    site.before_request, new = lambda _name, _request: None, listing(second)
    for steps in count():
        subprocess.run(("sh", "-ec", 'rm -r "$1"; cp -a saved "$1"', "sh", second), cwd=tmp_path, check=True)
        has_ended = survives(second, requests, steps, calls)
        is_new = read_push(second) is not None and read_push(second).id == read_push(first).id
        assert listing(second) == (new if is_new else old), steps
        outcomes.append((is_new, (second / "files").is_symlink()))
        assert (site.push(), listing(second)) == ({}, new), steps
        assert not any((second / folder).is_symlink() for folder in ("conf.d", "files")), steps
        if has_ended:
            break
    assert list(dict.fromkeys(outcomes)) == [(False, False), (False, True), (True, True), (True, False)]


def test_a_reader_never_misses_a_file_and_never_sees_one_folder_ahead_of_the_other(site):
    second = site.hosts[1]
    script = """
import itertools, select, sys
paths, last = itertools.cycle(sys.argv[1:]), 0
print(flush=True)
while not select.select([0], [], [], 0)[0]:
    now = int(open(next(paths)).read().split()[-1])
    assert now >= last, (last, now)
    last = now
"""
    command = (sys.executable, "-c", script, second / "conf.d/app.toml", second / "files/app/run.sh")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as reader:
        reader.stdout.readline()
        assert [site.deploy(number) for number in range(2, 12)] == [{}] * 10
    assert reader.returncode == 0
    assert version(second) == 11


def test_a_file_system_that_cannot_exchange_is_found_before_any_switch(site, monkeypatch):
    monkeypatch.setattr(switch, "_RENAME_EXCHANGE", 1 << 20)  # the kernel answers as NFS does
    steps = []
    site.before_request = lambda _name, request: steps.append(type(request))
    assert site.deploy(2) == {"wn2": "push.no-exchange"}
    assert site.versions() == [2, 1]
    assert Switch not in steps


def test_a_request_waits_for_the_lock_only_so_long(site, monkeypatch):
    monkeypatch.setattr(layout, "LOCK_SECONDS", 0.0)
    with layout.locked(site.hosts[1]):
        assert site.deploy(2) == {"wn2": "push.busy"}
    assert site.push() == {}


# --- bad trees ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "paths",
    [
        {"files/../vacnet.toml": FILE},
        {"files/..": DIRECTORY, "files/../vacnet.toml": FILE},
        {"vacnet.toml": FILE},
        {"/absolute": FILE},
        {"files//x": FILE, "files/": DIRECTORY},
        {"files/link": Entry("link", 0o777, "", "", ".."), "files/link/vacnet.toml": FILE},
        {"files": Entry("link", 0o777, "", "", "..")},
        {"files/x": Entry("file", 0o644, "", "", "../../../space.key")},
        {"files/\0": FILE},
    ],
)
def test_a_tree_with_a_path_that_leads_out_of_it_is_refused(site, paths):
    reply = FarEnd(site.hosts[1]).answer(Compare(Tree({"files": DIRECTORY} | paths)))
    assert reply.problem.code == "push.bad-path"


# --- old trees ------------------------------------------------------------------------------------------


def test_an_old_tree_stays_as_it_is_while_a_process_works_in_it(site):
    second = site.hosts[1]
    assert site.push() == site.deploy(2) == {}
    command = ("sh", "-c", "read _; cat run.sh")
    with subprocess.Popen(
        command, cwd=second / "files/app", stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as worker:
        assert [site.deploy(number) for number in (3, 4, 5, 6)] == [{}] * 4
        assert trees(second) == ["2", "5", "6"]
        assert worker.communicate()[0].endswith(b"echo 2\n")
    assert site.deploy(7) == {}
    assert trees(second) == ["6", "7"]


def test_old_trees_stay_if_the_processes_of_other_users_are_hidden(site, monkeypatch):
    monkeypatch.setattr(old_trees, "FIRST_MOUNTS", "/proc/0/mountinfo")  # as with hidepid
    assert [site.deploy(number) for number in (2, 3, 4)] == [{}] * 3
    assert trees(site.hosts[1]) == ["0", "1", "2", "3"]


def test_an_old_tree_stays_if_a_file_was_saved_in_it(site):
    second = site.hosts[1]
    assert site.push() == site.deploy(2) == {}
    old = (second / ".push/current").resolve()
    assert site.deploy(3) == {}
    write(old / "files/notes", "saved by a shell that was still here")
    os.utime(old / "files/notes", (later := (old / layout.RETIRED).stat().st_mtime + 1, later))
    assert site.deploy(4) == {}
    assert site.deploy(5) == {}
    assert trees(second) == ["2", "4", "5"]


def test_what_a_killed_push_has_staged_is_removed_before_the_next_stages(site, monkeypatch):
    second = site.hosts[1]
    assert site.push() == {}
    set_version(site.hosts[0], 2)
    with site.staged(site.hosts[0]):
        assert site.push("--dry-run") == {}
        assert trees(second) == ["0", "1", "2"]
        monkeypatch.setattr(old_trees, "ABANDONED_SECONDS", -1)
        assert site.push("--dry-run") == {}
        assert trees(second) == ["0", "1"]


def test_git_leaves_the_copies_of_secrets_alone(site):
    assert site.deploy(2) == {}
    script = "git init -q && git ls-files --others --exclude-standard"
    listed = subprocess.run(
        ("sh", "-c", script), cwd=site.hosts[1], capture_output=True, text=True, check=True
    )
    assert listed.stdout.split() == ["conf.d/app.toml", "files/app/run.sh", "space.key", "vacnet.toml"]


# --- other releases -------------------------------------------------------------------------------------


def test_the_program_needs_nothing_of_the_hosts_release(site):
    source = f"import sys; sys.modules['vacnet'] = None\n{program.program()}"
    write(file := site.directory / "program.py", source)
    done = subprocess.run(
        (sys.executable, file, site.hosts[1]), input=encode(Share()), capture_output=True, check=True
    )
    assert decode(done.stdout, Reply) == FarEnd(site.hosts[1]).answer(Share())


@pytest.mark.parametrize("name", ["RunOptions", "find", "read", "waits_for_restart"])
def test_a_name_that_pushes_from_older_releases_import_still_exists(name):
    assert hasattr(importlib.import_module("vacnet.factory.settings"), name)


def test_a_release_with_other_functions_checks_with_its_command(site, monkeypatch):
    monkeypatch.delattr("vacnet.factory.settings.waits_for_restart")
    monkeypatch.setattr(sys, "argv", [str(Path(sys.executable).with_name("vacnet"))])
    assert site.deploy(2) == {}
    write(site.hosts[1] / "conf.d/bad.local.toml", "colour = 1\n")
    assert site.deploy(3) == {"wn2": check.REFUSED}
