"""What an engine is asked to create, and the line that does it by hand."""

import re
import shlex
from pathlib import Path

import msgspec
import pytest

from tests.unit.drivers.docker_samples import MIB, spec_in
from vacnet.config.engines import Model
from vacnet.config.sections import DockerSettings
from vacnet.drivers.base import payload_variables
from vacnet.drivers.docker import create
from vacnet.drivers.docker.create import ContainerPlan

CVMFS = Path("/cvmfs")


def plan(directory, **options):
    settings = msgspec.structs.replace(DockerSettings(), **options.pop("settings", {}))
    extra = {name: options.pop(name) for name in ("gpu_devices", "podman", "layer_bytes") if name in options}
    gpus = options.pop("gpus", ())
    spec = msgspec.structs.replace(spec_in(directory, **options), gpus=gpus)
    return ContainerPlan(spec=spec, settings=settings, cvmfs=CVMFS, **extra)


def test_user_data_runs_whatever_an_image_would_run(tmp_path):
    made = plan(tmp_path)
    assert (made.body()["Entrypoint"], made.body()["Cmd"]) == (["/user_data"], [])
    words = shlex.split(made.command_line())
    assert words[words.index("--entrypoint") + 1] == "/user_data"
    assert words[-1] == made.image


@pytest.mark.parametrize("command", ["worker", "/bin/a;b"])
def test_any_other_command_is_one_argument_of_the_images_entrypoint(tmp_path, command):
    made = plan(tmp_path, container_command=command)
    assert made.body()["Cmd"] == [command]
    assert "Entrypoint" not in made.body()
    words = shlex.split(made.command_line())
    assert words[-2:] == [made.image, command]
    assert "--entrypoint" not in words


def test_a_pipes_target_gets_no_privilege_no_device_and_no_network_of_the_host(tmp_path):
    host = plan(tmp_path).body()["HostConfig"]
    forbidden = {
        "Privileged",
        "CapAdd",
        "Devices",
        "NetworkMode",
        "PidMode",
        "IpcMode",
        "UsernsMode",
        "Binds",
        "DeviceRequests",
        "CgroupParent",
        "Sysctls",
    }
    assert not forbidden & set(host)
    assert host["SecurityOpt"] == ["no-new-privileges"]
    assert "SecurityOpt" not in plan(tmp_path, allow_new_privileges=True).body()["HostConfig"]


def test_every_limit_is_hard_and_follows_from_the_machine(tmp_path):
    made = plan(
        tmp_path, disk_bytes=10**9, settings={"pids_limit_per_processor": 100, "log_bytes_max": 4 * MIB}
    )
    host = made.body()["HostConfig"]
    assert (host["CpuQuota"], host["CpuPeriod"]) == (200_000, 100_000)
    assert (host["Memory"], host["MemorySwap"]) == (512 * MIB, 512 * MIB)
    assert host["PidsLimit"] == 200
    assert host["ShmSize"] == 256 * MIB, "as on a host: half of the memory"
    assert host["Ulimits"] == [{"Name": "fsize", "Soft": 10**9, "Hard": 10**9}]
    assert host["LogConfig"] == {"Type": "json-file", "Config": {"max-size": str(2 * MIB), "max-file": "2"}}
    assert "StorageOpt" not in host
    assert plan(tmp_path, disk_bytes=5, layer_bytes=7).body()["HostConfig"]["StorageOpt"] == {"size": "7"}


def test_what_of_the_host_is_seen_and_how(tmp_path):
    spec = spec_in(tmp_path, cvmfs_repositories=("a.cern.ch",), tmp_binds=("/scratch", "/var/scratch/x"))
    found = {bind.inside: bind for bind in create.machine_binds(spec, CVMFS)}
    assert {inside: bind.read_only for inside, bind in found.items()} == {
        "/user_data": True,
        "/etc/machinefeatures": True,
        "/etc/jobfeatures": True,
        "/var/spool/joboutputs": False,
        "/cvmfs": True,
        "/scratch": False,
        "/var/scratch/x": False,
    }
    shown = create.machine_binds(spec_in(tmp_path, mounts=("/srv/queue", "/srv/data:/data:ro")), CVMFS)
    assert [(str(bind.source), bind.inside, bind.read_only) for bind in shown][-2:] == [
        ("/srv/queue", "/srv/queue", False),
        ("/srv/data", "/data", True),
    ]
    outside = {inside for inside, bind in found.items() if not bind.source.is_relative_to(tmp_path)}
    assert outside == {"/cvmfs"}
    assert found["/cvmfs"].propagation == "rslave"
    assert "/cvmfs" not in {bind.inside for bind in create.machine_binds(spec_in(tmp_path), CVMFS)}


def test_two_temporary_binds_never_share_a_directory(tmp_path):
    spec = spec_in(tmp_path, tmp_binds=("/a/b", "/a_b", "/a__b", "/a_/b"))
    sources = [
        bind.source for bind in create.machine_binds(spec, CVMFS) if bind.inside in spec.target.tmp_binds
    ]
    assert len(set(sources)) == 4


def test_the_line_makes_the_same_container_and_holds_no_secret(tmp_path):
    made = plan(tmp_path, tmp_binds=("/scratch",), gpus=(0, 2), disk_bytes=9)
    words = shlex.split(made.command_line())
    assert words[:3] == ["docker", "run", "--detach"]
    assert words[-1] == "example.org/pilot:v1"
    options = dict(zip(words[3:-1:2], words[4:-1:2], strict=True))
    assert options["--name"] == options["--hostname"] == "wn01-00.example.org"
    assert (options["--memory"], options["--memory-swap"]) == (str(512 * MIB), str(512 * MIB))
    assert options["--gpus"] == '"device=0,2"'
    mounts = [words[at + 1] for at, word in enumerate(words) if word == "--mount"]
    assert [part.split(",target=")[1] for part in mounts] == [
        "/user_data,readonly",
        "/etc/machinefeatures,readonly",
        "/etc/jobfeatures,readonly",
        "/var/spool/joboutputs",
        "/scratch",
    ]
    assert "secret" not in made.command_line()


def test_labels_say_whose_it_is_and_what_it_may_have(tmp_path):
    made = plan(tmp_path, disk_bytes=9, gpus=(1,))
    labels = made.body()["Labels"]
    assert labels.items() >= made.spec.labels().items()
    assert (labels["vacnet.disk_bytes"], labels["vacnet.gpus"]) == ("9", "1")


def test_the_page_for_payloads_names_every_variable(tmp_path):
    page = Path(__file__).parents[3] / "docs/reference/what-a-machine-sees.md"
    section = page.read_text().partition("## A Docker container")[2]
    variables = re.findall("`([A-Z_]+)`", section.partition(".")[0])
    assert variables == list(payload_variables(spec_in(tmp_path), Model.DOCKER))


def test_podman_gets_what_containers_inside_need_in_the_form_that_it_takes(tmp_path):
    """Its API takes a seccomp profile for a path, and ignores MaskedPaths."""
    podman = plan(tmp_path, allow_containers=True, podman=True)
    create.prepare(podman.spec)
    security = dict(
        option.partition("=")[::2] for option in podman.body()["HostConfig"]["SecurityOpt"] if "=" in option
    )
    assert security["unmask"] == "ALL"
    docker = plan(tmp_path, allow_containers=True).body()["HostConfig"]
    assert f"seccomp={Path(security['seccomp']).read_text()}" in docker["SecurityOpt"]
    assert docker["MaskedPaths"] == []


def test_a_host_name_longer_than_the_kernel_takes_is_its_first_part(tmp_path):
    long = "wn01-00." + "x" * 60 + ".example.org"
    assert plan(tmp_path, name=long).body()["Hostname"] == "wn01-00"


def test_gpus_are_asked_for_by_the_names_that_the_engine_takes(tmp_path):
    made = plan(tmp_path, gpus=(0, 2), podman=True)
    names = ["nvidia.com/gpu=0", "nvidia.com/gpu=2"]
    assert made.body()["HostConfig"]["DeviceRequests"] == [{"Driver": "cdi", "DeviceIDs": names}]
    assert f"--device {names[0]} --device {names[1]}" in made.command_line()


@pytest.mark.parametrize(
    ("processors", "shares", "pids"),
    [(256, 262_144, 1_048_576), (384, 262_144, 1_572_864), (4096, 262_144, 4_194_304)],
)
def test_a_machine_of_many_processors_asks_for_no_more_than_the_kernel_takes(
    tmp_path, processors, shares, pids
):
    host = plan(tmp_path, processors=processors, disk_bytes=1).body()["HostConfig"]
    assert (host["CpuShares"], host["PidsLimit"]) == (shares, pids)
    assert host["CpuQuota"] == processors * 100_000
