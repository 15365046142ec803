"""What is put together for a machine: its command line, its environment, and who may reach it."""

import errno
import os
import subprocess

import pytest
from msgspec.structs import replace

from tests import wording
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.drivers.host import permits
from vacnet.drivers.process import limits, prepare, sandbox, status
from vacnet.drivers.process.by_hand import equivalent_command
from vacnet.drivers.process.prepare import Capabilities
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import Spec

SOMEBODY = {"uid": 4242, "gid": 4243, "groups": [4243, 4244]}


def _spec(directory):
    return Spec(
        id="m1",
        uuid="u1",
        name="host-00.example.org",
        number=0,
        factory="f1",
        space="s",
        target=Target(name="t", machine_model=Model.PROCESS),
        processors=2,
        memory_bytes=1000,
        disk_bytes=2000,
        directory=directory,
        created_wall=1,
        deadline_at=1.0,
        deadline_wall=2,
        ticket_number=0,
        window_number=0,
        window_opener="",
    )


def _plan(spec, capabilities):
    """Return the plan of a machine with a program that needs no looking at."""
    if not (spec.directory / "user_data").exists():
        (spec.directory / "user_data").write_text("#!/bin/sh\n")
    return prepare.plan_of(spec, capabilities, prepare.build_command(spec, capabilities), [])


def _capabilities(state, bwrap="", controllers=frozenset()):
    trees = (limits.Tree("/cg", 1, controllers),) if controllers else ()
    return Capabilities(None, trees, bwrap, "", state)


def test_without_a_sandbox_the_program_is_executed_as_it_is(tmp_path):
    plan = _plan(_spec(tmp_path), _capabilities(tmp_path))
    assert plan["arguments"] == [f"{tmp_path}/user_data"]
    assert plan["environment"]["TMPDIR"] == str(tmp_path / "tmp")
    assert plan["niceness"] == prepare.NICENESS
    assert plan["disk_bytes"] == 2000
    assert plan["sandboxed"] is False


def test_where_the_kernel_holds_processors_nobody_is_nice(tmp_path):
    capabilities = _capabilities(tmp_path, controllers=frozenset({"cpu"}))
    assert _plan(_spec(tmp_path), capabilities)["niceness"] == 0


def test_a_sandbox_hides_before_it_shows_and_the_program_comes_last(tmp_path):
    directory = tmp_path / "machines" / "m1"
    for name in ("machinefeatures", "jobfeatures", "joboutputs", "scratch", "tmp"):
        (directory / name).mkdir(parents=True)
    plan = _plan(_spec(directory), _capabilities(tmp_path, "/usr/bin/bwrap"))
    words = plan["arguments"]
    assert words[0] == "/usr/bin/bwrap"
    assert words[-2:] == ["--", f"{directory}/user_data"]
    assert words.index(f"{directory}/joboutputs") > words.index(str(tmp_path)) > words.index("/dev")
    assert "--unshare-net" not in words
    assert {"--unshare-pid", "--die-with-parent", "--new-session"} <= set(words)
    assert plan["environment"]["TMPDIR"] == "/tmp"  # noqa: S108 (the sandbox's own)


def test_a_machines_values_never_become_options_of_the_sandbox(tmp_path):
    usual, hostile = (
        sandbox.sandbox_arguments("bwrap", replace(_spec(tmp_path), name=name), tmp_path)
        for name in ("wn01-00", "--bind / /")
    )
    assert hostile[hostile.index("--hostname") + 1] == "--bind / /"
    assert [word for word in hostile if word != "--bind / /"] == [word for word in usual if word != "wn01-00"]


def test_nothing_of_the_factorys_environment_gets_in(tmp_path):
    assert set(prepare.environment(_spec(tmp_path), "worker", sandboxed=False)) == {
        "PATH",
        "HOME",
        "TMPDIR",
        "MACHINEFEATURES",
        "JOBFEATURES",
        "JOBOUTPUTS",
        "VACNET_MACHINE",
        "VACNET_UUID",
        "HOSTNAME",
        "SHELL",
        "LANG",
        "DOTNET_EnableWriteXorExecute",
        "USER",
        "LOGNAME",
    }


def test_a_container_whose_root_may_not_give_any_group_still_runs_machines(tmp_path, monkeypatch):
    groups = []

    def chown(_path, _user, group):
        if group >= prepare.GROUP_MIN:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        groups.append(group)

    monkeypatch.setattr(os, "chown", chown)
    assert prepare._restrict_access(SOMEBODY, tmp_path)["uid"] == SOMEBODY["uid"]
    assert groups == [SOMEBODY["gid"]]
    assert tmp_path.stat().st_mode & 0o777 == 0o710


REACH = (
    (4242, 1, 0o100, True),
    (4242, 1, 0o677, False),
    (1, 4244, 0o010, True),
    (1, 4243, 0o767, False),
    (1, 1, 0o001, True),
    (1, 1, 0o776, False),
)


@pytest.mark.parametrize(("uid", "gid", "mode", "may"), REACH)
def test_a_folder_is_passed_by_owner_group_or_others_in_that_order(uid, gid, mode, *, may):
    status = os.stat_result((0o040000 | mode, 0, 0, 1, uid, gid, 0, 0, 0, 0))
    assert permits(status, SOMEBODY["uid"], (SOMEBODY["gid"], *SOMEBODY["groups"]), os.X_OK) is may


def test_a_start_that_is_cut_off_while_its_folders_are_made_leaves_nothing(tmp_path, monkeypatch):
    (tmp_path / "user_data").write_text("#!/bin/sh\n")
    monkeypatch.setattr(prepare, "_make_folders", _make_one_and_die)
    with pytest.raises(KeyboardInterrupt):
        _prepare(tmp_path)
    assert status.settle(tmp_path) is None
    assert [path.name for path in tmp_path.iterdir()] == ["user_data"]


def _prepare(home):
    spec, capabilities = _spec(home), _capabilities(home)
    return prepare.prepare(spec, capabilities, prepare.build_command(spec, capabilities))


def _make_one_and_die(directory, *_):
    (directory / prepare.SCRATCH).mkdir()
    raise KeyboardInterrupt


@pytest.mark.parametrize("dies_at", ["limits.remove_cgroups", "prepare.remove_leftovers"])
def test_clearing_that_is_cut_off_is_done_again(tmp_path, monkeypatch, dies_at):
    (tmp_path / "user_data").write_text("#!/bin/sh\n")
    _prepare(tmp_path)
    with monkeypatch.context() as dying:
        dying.setattr(f"vacnet.drivers.process.{dies_at}", _die)
        with pytest.raises(KeyboardInterrupt):
            status.settle(tmp_path)
    assert (tmp_path / "engine" / "plan.json").exists()


def _die(*_):
    raise KeyboardInterrupt


def test_equivalent_command_sets_directory_and_environment(tmp_path):
    home = tmp_path / "a machine's"
    (home / "joboutputs").mkdir(parents=True)
    (home / "user_data").write_text('#!/bin/sh\n(pwd; env) >"$JOBOUTPUTS/seen"\n')
    (home / "user_data").chmod(0o500)
    plan = _plan(_spec(home), _capabilities(tmp_path))
    subprocess.run(["/bin/sh", "-c", equivalent_command(plan)], check=True, timeout=30)
    seen = (home / "joboutputs/seen").read_text().splitlines()
    assert seen[0] == str(home / "scratch")
    assert {f"{name}={value}" for name, value in plan["environment"].items()} <= set(seen)


@pytest.mark.parametrize(("groups", "word"), [([4243, 4244], "--groups=4243,4244"), ([], "--clear-groups")])
def test_equivalent_command_drops_the_same_privileges_as_the_supervisor(tmp_path, groups, word):
    capabilities = Capabilities({**SOMEBODY, "groups": groups}, (), "", "", tmp_path)
    told = equivalent_command(_plan(_spec(tmp_path), capabilities))
    assert told.startswith(
        f'M={tmp_path}; install -d -o 4242 -g 4243 "$M"/scratch "$M"/tmp && cd "$M"/scratch && '
    )
    assert f"setpriv --reuid=4242 --regid=4243 {word} --no-new-privs env -i " in told


@pytest.mark.parametrize(
    ("name", "code"),
    [("", "process-user.not-set"), ("root", "process-user.root"), ("no-such-user", "process-user.unknown")],
)
def test_a_root_factory_needs_an_unprivileged_user(monkeypatch, name, code):
    monkeypatch.setattr("os.geteuid", lambda: 0)
    with wording.raises(UnavailableError, code):
        prepare.choose_user(name)


def test_missing_cgroups_and_sandbox_are_problems(tmp_path):
    found = Capabilities(None, (), "", prepare.NOT_INSTALLED, tmp_path)
    assert [problem.code for problem in found.describe()[1:]] == ["cgroup.missing", "sandbox.missing"]
    wording.check(found.describe())
