"""`vacnet config check` and `vacnet doctor` warn where machines are not kept from the host."""

import json
import os
import pwd
import socket
from pathlib import Path

import pytest

from tests import wording
from tests.builders import make_settings
from tests.unit.drivers.toy_docker import toy_docker
from tools.space.space import free_ports
from vacnet.cli.checks.isolation import check_isolation
from vacnet.drivers.process.sandbox import missing_sandbox

USER = pwd.getpwuid(os.geteuid()) if os.geteuid() else pwd.getpwnam("nobody")
PROCESS = '[targets.job]\nmachine_model = "process"\nuser_data = "/bin/true"\n'
DOCKER = '[targets.job]\nroot_image = "docker://pilot"\nuser_data = "/bin/true"\n'
PIPE = '[pipes.vo]\nvacuum_pipe_url = "https://vo.example.org/pipe"\n'
PIPE_OF_PROCESSES = f'{PIPE}allow_machine_models = ["process"]\n'
ALLOWED = "allow_containers = true\n"
NO_SANDBOX = 'sandbox = "none"\n'
REFUSAL = "bwrap: setting up uid map: Permission denied"


def runtimes(engine):
    return f'[runtimes.process]\nprocess_user = "{USER.pw_name}"\n[runtimes.docker]\nsocket = "{engine}"\n'


@pytest.fixture(autouse=True)
def _no_sockets_of_this_host(monkeypatch):
    """Checks would warn a developer who may use the host's engines."""
    monkeypatch.setattr("vacnet.cli.checks.isolation.ENGINE_SOCKETS", ())


@pytest.fixture
def check(short_path):
    """Return a function that checks settings; by default, their engine is at `engine` in `short_path`."""
    short_path.chmod(0o755)

    def run(lines, engine=f"unix://{short_path}/engine"):
        return list(check_isolation(make_settings(lines + runtimes(engine), state_directory=str(short_path))))

    return run


@pytest.fixture
def refused_bwrap(short_path, monkeypatch):
    short_path.chmod(0o755)
    (short_path / "bwrap").write_text(f"#!/bin/sh\necho '{REFUSAL}' >&2; exit 1\n")
    (short_path / "bwrap").chmod(0o755)
    monkeypatch.setenv("PATH", str(short_path), prepend=":")


def where(problems):
    return [(one.place.line, one.key, one.code) for one in problems]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (PROCESS, [(2, "runtimes.process.sandbox", "sandbox.missing")]),
        (PIPE_OF_PROCESSES, [(3, "runtimes.process.sandbox", "sandbox.missing")]),
        (f'{PROCESS}sandbox = "bwrap"\n', [(4, "targets.job.sandbox", "sandbox.required")]),
        (PROCESS + NO_SANDBOX, []),
        (PIPE, []),
    ],
    ids=["target", "pipe", "required", "turned off", "no processes"],
)
def test_a_refused_sandbox_is_reported_where_processes_need_it(check, refused_bwrap, lines, expected):
    assert where(check(lines)) == expected


@pytest.mark.parametrize(
    ("setting", "value"), [("apparmor_restrict_unprivileged_userns", "1"), ("max_user_namespaces", "0")]
)
def test_the_remedy_for_a_refused_sandbox_fits_the_kernel(monkeypatch, setting, value):
    monkeypatch.setattr(
        "vacnet.drivers.process.processes.text", lambda path: value * (Path(path).name == setting)
    )
    wording.check(missing_sandbox(REFUSAL))


@pytest.mark.parametrize(
    ("lines", "key"),
    [
        (PROCESS, "runtimes.process.process_user"),
        (f'{PIPE_OF_PROCESSES}process_user = "{USER.pw_name}"\n', "pipes.vo.process_user"),
    ],
    ids=["target", "pipe"],
)
def test_an_engines_socket_is_reported_only_if_machines_may_open_it(check, short_path, lines, key):
    path = short_path / "engine"
    with socket.socket(socket.AF_UNIX) as engine:
        engine.bind(str(path))
    os.chown(path, -1, USER.pw_gid)
    path.chmod(0o440)
    assert check(lines + NO_SANDBOX) == []
    path.chmod(0o660)
    (problem,) = check(lines + NO_SANDBOX)
    assert (problem.key, problem.code, problem.fatal) == (key, "process-user.engine-socket", False)
    wording.check(problem, hide=[path, f"as {USER.pw_name}"])


@pytest.mark.parametrize(
    ("user", "security", "lines", "keys"),
    [
        ("", "", DOCKER, []),
        ("", "", DOCKER + ALLOWED, ["targets.job"]),
        ("0:100", "", DOCKER + ALLOWED, ["targets.job"]),
        ("1000", "", DOCKER + ALLOWED, []),
        ("1000", "", DOCKER.replace("pilot", "not-pulled") + ALLOWED, ["targets.job"]),
        ("1000", "", f"{DOCKER}{ALLOWED}allow_new_privileges = true\n", ["targets.job"]),
        ("1000", "", f"{DOCKER}{ALLOWED}container_user = 0\n", ["targets.job"]),
        ("", "", f"{DOCKER}{ALLOWED}container_user = 1000\n", []),
        ("", "name=userns", DOCKER + ALLOWED, []),
        ("", "name=rootless", DOCKER + ALLOWED, []),
        ("", "", f"{DOCKER}{PIPE}[defaults]\n{ALLOWED}", ["defaults"]),
        ("1000", "", f'{PIPE}{ALLOWED}[defaults]\nroot_image = "pilot"\n', ["pipes.vo"]),
        ("1000", "", f'{PIPE}{ALLOWED}root_image = "pilot"\n', []),
        *((root, "", f'{PIPE}{ALLOWED}root_image = "pilot"\n', ["pipes.vo"]) for root in (":0", "+0")),
        ("", "", f"{PIPE}[targets.vo-x]\n{ALLOWED}", ["targets.vo-x"]),
        ("", "", f'{PIPE}{ALLOWED}machine_model = "apptainer"\n', []),
    ],
)
def test_allow_containers_is_reported_if_a_machine_may_be_the_hosts_root(check, user, security, lines, keys):
    info, image = {"SecurityOptions": [security]}, {"Config": {"User": user}}
    with toy_docker({"GET /info": (200, info), "GET /images/pilot/json": (200, image)}) as engine:
        problems = check(lines, engine.socket_address)
    assert [one.key for one in problems] == [f"{key}.allow_containers" for key in keys]


def test_allow_containers_is_reported_while_the_engine_is_down(check):
    wording.check(check(DOCKER + ALLOWED))


@pytest.mark.parametrize("command", ["config check", "doctor"])
def test_both_commands_name_each_gap_once(refused_bwrap, vacnet, short_path, command):
    config = short_path / "etc"
    vacnet("config", "init", "--config", config, "--space", "test.example")
    with socket.socket(socket.AF_UNIX) as engine:
        engine.bind(f"{short_path}/engine")
    (short_path / "engine").chmod(0o666)
    listen = f'[space]\nlisten = "127.0.0.1:{free_ports(1)[0]}"\n'
    lines = listen + PROCESS + PIPE + ALLOWED + runtimes(f"unix://{short_path}/engine")
    (config / "conf.d/more.toml").write_text(lines)
    printed = vacnet(*command.split(), "--config", config, "--json").stdout
    codes = ("sandbox.missing", "process-user.engine-socket", "containers.root-of-host")
    assert [printed.count(json.dumps(code)) for code in codes] == [1, 1, 1]
