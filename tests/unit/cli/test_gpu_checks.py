"""What `vacnet config check` says about GPUs, on a host with stand-ins for them."""

import os

import pytest

from tests import wording
from tests.builders import make_settings
from tests.support.gpus import add_amd, add_nvidia
from tests.unit.drivers.toy_docker import toy_docker
from vacnet.cli.checks import gpus as checks
from vacnet.cli.checks.isolation import check_isolation
from vacnet.cli.checks.services import check_services

CONTAINER = 'machine_model = "docker"\nroot_image = "docker://a:b"\n'
PROCESS = 'machine_model = "process"\ncommand = "/bin/true"\nsandbox = "none"\n'


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setattr("vacnet.drivers.gpus.ROOT", tmp_path)
    return tmp_path


def check(target, offered=2, socket="unix:///none"):
    settings = make_settings(
        f'[factory]\ngpus = {offered}\n[runtimes.process]\nprocess_user = "nobody"\n'
        f'[runtimes.docker]\nsocket = "{socket}"\n[targets.t]\ngpus = 1\n{target}'
    )
    problems = list(checks.check_gpus(settings))
    for problem in problems:
        wording.check(f"{problem.text}; {problem.remedy}")
    return [(problem.key, problem.code) for problem in problems]


def test_more_gpus_are_offered_than_the_host_has(root):
    assert check(PROCESS, offered=0) == []
    assert check(PROCESS) == [("factory.gpus", "gpus.none")]
    add_nvidia(root)
    assert check(PROCESS, offered=3) == [("factory.gpus", "gpus.too-few")]


def test_a_virtual_machine_gets_none(root):
    assert check('machine_model = "vm"\nroot_image = "/a.qcow2"') == [("targets.t.gpus", "gpus.not-for-vm")]


def test_the_gpus_that_the_site_gives_to_a_pipe_are_checked_too(root):
    add_amd(root)
    settings = make_settings(
        '[factory]\ngpus = 1\n[pipes.vo]\nvacuum_pipe_url = "https://vo.example.org/pipe"\ngpus = 1\n'
        'allow_machine_models = ["vm", "vm-raw"]\n'
    )
    found = [(one.place.line, one.key, one.code) for one in checks.check_gpus(settings)]
    assert found == [(5, "pipes.vo.gpus", "gpus.not-for-vm")]


def test_a_divided_gpu_is_reported_if_it_is_offered(root):
    add_nvidia(root, (1, 0))
    for folder in ("gpu0/mig/gi1", "gpu1/mig"):
        (root / "proc/driver/nvidia/capabilities" / folder).mkdir(parents=True)
    assert check(PROCESS, offered=1) == [("targets.t.gpus", "gpus.not-hidden")]
    assert check(PROCESS, offered=2) == [("factory.gpus", "gpus.mig")]


@pytest.mark.parametrize(("is_own", "code"), [(True, "gpus.no-permission"), (False, "gpus.not-hidden")])
def test_an_admins_own_permissions_say_nothing_about_another_users_factory(root, monkeypatch, is_own, code):
    add_amd(root)
    monkeypatch.setattr(os, "geteuid", lambda: 54321)
    monkeypatch.setattr(os, "access", lambda _path, _mode: False)
    text = f"[factory]\ngpus = 1\n[targets.t]\ngpus = 1\n{PROCESS}"
    settings = make_settings(text, state_directory=str(root / "new" if is_own else root))
    assert [one.code for one in checks.check_gpus(settings)] == [code]


def test_processes_without_a_sandbox_can_use_all(root):
    add_amd(root)
    assert check(PROCESS) == [("targets.t.gpus", "gpus.not-hidden")]


@pytest.mark.parametrize(
    ("podman", "code"), [("", "gpus.no-toolkit"), ("4.3.1", "gpus.old-podman"), ("5.4.0", "gpus.no-cdi")]
)
def test_an_engine_needs_the_toolkit_only_for_nvidias_gpus(root, monkeypatch, podman, code):
    monkeypatch.setattr("vacnet.drivers.base.SYSTEM_PATH", str(root))
    with toy_docker({"GET /info": (200, {})}) as engine:
        engine.components = [{"Name": "Podman Engine", "Version": podman}] if podman else []
        add_amd(root)
        assert check(CONTAINER, socket=engine.socket_address) == []
        add_nvidia(root)
        assert check(CONTAINER, socket=engine.socket_address) == [("targets.t.gpus", code)]
        (root / "nvidia-ctk").touch(mode=0o755)
        (root / "etc/cdi").mkdir(parents=True)
        (root / "etc/cdi/nvidia.yaml").touch()
        assert bool(check(CONTAINER, socket=engine.socket_address)) is (code == "gpus.old-podman")


def test_a_rootless_engine_needs_amds_files_open_to_all(root):
    add_amd(root)
    with toy_docker({"GET /info": (200, {"SecurityOptions": ["name=rootless"]})}) as engine:
        assert check(CONTAINER, socket=engine.socket_address) == []
        (root / "dev/kfd").chmod(0o660)
        assert check(CONTAINER, socket=engine.socket_address) == [("targets.t.gpus", "gpus.no-groups")]


def test_the_host_is_tried_once_for_all_targets_and_checks_and_again_for_new_settings(root, monkeypatch):
    add_nvidia(root)
    bwrap, tries = root / "bwrap", root / "tries"
    bwrap.write_text(f"#!/bin/sh\necho >>{tries}; exit 1\n")
    bwrap.chmod(0o755)
    monkeypatch.setenv("PATH", str(root))
    monkeypatch.setattr("vacnet.cli.checks.isolation.ENGINE_SOCKETS", ())
    monkeypatch.setattr(os, "geteuid", lambda: 54321)  # so that it is not run as another user
    target = 'machine_model = "process"\ncommand = "/bin/true"\ngpus = 1\nnetwork = "private"\n'
    text = f'[factory]\ngpus = 2\n[runtimes.docker]\nsocket = "unix://{root}/none"\n'
    text += f"[targets.a]\n{target}[targets.b]\n{target}"
    for reading in (1, 2):
        settings = make_settings(text, state_directory=str(root / "state"))
        assert all(list(one(settings)) for one in (checks.check_gpus, check_isolation, check_services))
        assert tries.read_text().count("\n") == reading
