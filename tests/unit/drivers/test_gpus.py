"""Which device files and variables machines get, on hosts with stand-ins for GPUs."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests import codes, wording
from tests.support.gpus import add_amd, add_nvidia
from tests.unit.drivers.spec_samples import sample_spec
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import DockerSettings
from vacnet.drivers import gpus
from vacnet.drivers.docker.create import ContainerPlan
from vacnet.drivers.openstack.container import container_user_data
from vacnet.drivers.process.gpus import gpu_access
from vacnet.machines.driver import UnavailableError

STRANGER = {"uid": 54321, "gid": 54321, "groups": []}


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(gpus, "ROOT", tmp_path)
    return tmp_path


def names(files):
    return [Path(file).name for file in files]


def test_nvidias_gpus_are_in_the_order_of_the_bus_without_excluded_ones(root):
    add_nvidia(root, (7, 2, 0, 10), excluded=(2,))
    add_amd(root)
    assert names(gpus.find_gpus().cards) == ["nvidia7", "nvidia0", "nvidia10"]


def test_without_the_drivers_list_nvidias_device_files_count(root):
    add_nvidia(root, (10, 2))
    shutil.rmtree(root / "proc")
    assert names(gpus.find_gpus().cards) == ["nvidia2", "nvidia10"]


def test_amds_gpus_are_in_the_order_of_their_nodes_without_cpus_and_other_makers(root):
    add_amd(root, (131, 129, 130), cpus=8)
    assert names(gpus.find_gpus().cards) == ["renderD131", "renderD129", "renderD130"]


@pytest.mark.parametrize(
    ("add", "minors", "files", "variable"),
    [
        (add_nvidia, (2, 1, 0), "nvidiactl nvidia-uvm nvidia-uvm-tools nvidia1 nvidia0", "CUDA"),
        (add_amd, (129, 131, 130), "kfd renderD131 renderD130", "ROCR"),
    ],
    ids=["NVIDIA", "AMD"],
)
def test_a_process_counts_from_0_in_a_sandbox_and_like_the_host_without(root, add, minors, files, variable):
    add(root, minors)
    layer, variables = gpu_access((1, 2), None, sandboxed=True)
    assert names(layer.arguments[1::3]) == files.split()
    assert variables[f"{variable}_VISIBLE_DEVICES"] == "0,1"
    assert gpu_access((1, 2), None, sandboxed=False)[1][f"{variable}_VISIBLE_DEVICES"] == "1,2"


def test_no_process_starts_without_its_gpus(root):
    def refused(code, number=0):
        with pytest.raises(UnavailableError) as caught:
            gpu_access((number,), STRANGER, sandboxed=True)
        assert caught.value.problem.code == code
        wording.check(str(caught.value.problem).replace(str(root), ""))

    refused("gpus.none")
    add_amd(root)
    refused("gpus.too-few", 2)
    (root / "dev/dri/renderD130").chmod(0o660)
    refused("gpus.no-permission")
    gpu_access((0,), {**STRANGER, "groups": [os.getegid()]}, sandboxed=True)
    (root / "dev/kfd").unlink()
    refused("gpus.no-device")
    add_nvidia(root)
    (root / "dev/nvidia-uvm").unlink()
    refused("gpus.no-device")


@pytest.mark.parametrize("engine", ["", "5.4.0", "5.10.1-dev"])
def test_docker_and_a_new_podman_leave_nvidias_files_to_the_toolkit(root, engine):
    add_nvidia(root)
    assert gpus.for_container((0,), engine) == ()


@pytest.mark.parametrize("podman", ["4.3.1", "4.9.4-rhel", "5.3.2"])
def test_a_podman_that_would_give_none_and_say_nothing_is_not_asked(root, podman):
    add_nvidia(root)
    with codes.raises(UnavailableError, "gpus.old-podman", podman):
        gpus.for_container((0,), podman)


def test_a_container_gets_amds_files_beside_its_other_devices(root, monkeypatch):
    add_amd(root)
    (root / "fuse").touch()
    monkeypatch.setattr("vacnet.drivers.docker.create.FUSE", root / "fuse")
    target = Target(name="t", machine_model=Model.DOCKER, root_image="a:b", allow_containers=True)
    spec, files = sample_spec(target, root, gpus=(1,)), gpus.for_container((1,), "4.3.1")
    plan = ContainerPlan(spec=spec, settings=DockerSettings(), cvmfs=root, gpu_devices=files)
    host = plan.body()["HostConfig"]
    assert names(device["PathOnHost"] for device in host["Devices"]) == ["fuse", "kfd", "renderD129"]
    assert "DeviceRequests" not in host


def in_server(root, model, call):
    """Run the parts of a server's script that concern GPUs; return the arguments that its engine gets."""
    target = Target(name="t", machine_model=model, root_image="example.org/a:b", user_data="job", gpus=2)
    script = container_user_data(sample_spec(target, root), "http://factory.example.org").decode()
    parts = r"^(?:has_gpus=.*|(?:create|run)_\w+\(\).*|prepare_gpus\(\)(?s:.*?)^}|.* prepare_gpus)$"
    lines = [*re.findall(parts, script, re.MULTILINE), call]
    (programs := root / "bin").mkdir()
    for name in ("chmod", "echo", "env", "timeout"):
        (programs / name).symlink_to(shutil.which(name))
    said = 'printf "%s " "$@"'
    for name, text in (("docker", said), ("podman", said), ("nvidia-modprobe", f": >{root}/created")):
        (programs / name).write_text(f"#!/bin/sh\n{text}\n")
        (programs / name).chmod(0o755)
    code = re.sub(r" /dev/(?!null)", f" {root}/dev/", "\n".join(lines))
    output = subprocess.check_output(["/bin/sh", "-c", code], env={"PATH": str(programs)}, text=True)
    return output.replace(str(root), "")


IN_A_CLOUD = pytest.mark.parametrize(
    ("model", "call", "nvidia", "amd"),
    [
        (Model.APPTAINER, "run_apptainer echo", "exec --nv --userns", "exec --rocm --userns"),
        (Model.DOCKER, "create_docker", '--gpus "device=0,1"', "--device /dev/kfd --device /dev/dri"),
        (Model.DOCKER, "create_podman", "--device nvidia.com/gpu=1", "--device /dev/kfd --device /dev/dri"),
    ],
    ids=["Apptainer", "Docker", "Podman"],
)


@IN_A_CLOUD
def test_a_server_creates_nvidias_files_and_asks_for_those_gpus(tmp_path, model, call, nvidia, amd):
    add_nvidia(tmp_path)
    add_amd(tmp_path)
    arguments = in_server(tmp_path, model, call)
    assert (nvidia in arguments, amd in arguments) == (True, False)
    assert (tmp_path / "created").exists()


@IN_A_CLOUD
def test_a_server_gives_amds_gpus_to_a_container_of_any_user(tmp_path, model, call, nvidia, amd):
    add_amd(tmp_path)
    files = [tmp_path / "dev/kfd", tmp_path / "dev/dri/renderD129"]
    for file in files:
        file.chmod(0o660)
    arguments = in_server(tmp_path, model, call)
    assert (nvidia in arguments, amd in arguments) == (False, True)
    assert {file.stat().st_mode & 0o777 for file in files} == {0o666}
