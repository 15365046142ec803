"""`vacnet config import` of Vcycle's files: a space becomes a factory for a project, without secrets."""

import json
import tomllib
from pathlib import Path

import pytest

from tests import wording
from tests.support.toy_cloud import toy_cloud
from vacnet.command_errors import UsageError
from vacnet.exits import Exit

pytestmark = pytest.mark.medium

PASSWORD, SECRET = "aHVudGVyMg==", "Zq7-credential"
SPACE = f"""\
[space cloud.example.org]
api = openstack
api_version = 3
url = https://keystone.example.org:5000/v3
project_name = grid
username = vcycle
password_base64 = {PASSWORD}
cred_secret = {SECRET}
processors_limit = 200
flavor_names = m1.small m1.large
network_uuid = 0b5a1c3e-7a52-4c1e-9d0e-3f6d2f1c8a11
zones = east west
security_groups = default grid
gocdb_sitename = UKI-EXAMPLE
https_port = 8443
volume_gb_per_processor = 20
"""
TARGETS = """\
[machinetype cloud.example.org sim]
root_image = image:alma9
user_data = https://vo.example.org/user_data
target_share = 2
processors_limit = 50
mb_per_processor = 4096
flavor_names = m1.large m2.large
https_x509dn = /CN=vcycle.example.org
user_data_option_queue = long

[machinetype cloud.example.org cernvm]
root_image = https://vo.example.org/cernvm.iso
user_data = user_data

[vacuum_pipe cloud.example.org vo]
vacuum_pipe_url = https://vo.example.org/vo.pipe
target_share = 1
"""
OTHER = "[space aws.example.org]\napi = ec2\n[machinetype aws.example.org other]\ntarget_share = 1\n"
FLAVORS = (
    ("m1.small", 1, 2048, 20),
    ("m1.large", 8, 16000, 160),
    ("m2.large", 8, 32768, 0),
    ("odd", 3, 4097, 1),
)
"""Name, processors, memory in MiB and disk in GiB."""


@pytest.fixture
def cloud(tmp_path, monkeypatch):
    """Yield a cloud that has the space's name in the only clouds.yaml that is read."""
    with toy_cloud(tmp_path) as running:
        running.flavors = {n: {"id": n, "name": n, "vcpus": p, "ram": m, "disk": d} for n, p, m, d in FLAVORS}
        file = Path(running.clouds_file)
        file.write_text(file.read_text().replace('"toy": ', '"cloud.example.org": '))
        monkeypatch.setenv("OS_CLIENT_CONFIG_FILE", str(file))
        yield running


@pytest.fixture
def run_import(vacnet, tmp_path, cloud):
    """Return a function that imports a vcycle.conf, and gives the result, the settings and all text."""

    def run(text, *flags, targets=TARGETS):
        (tmp_path / "vcycle.d").mkdir(exist_ok=True)
        (tmp_path / "vcycle.d" / "targets.conf").write_text(targets)
        (tmp_path / "vcycle.conf").write_text(text)
        done = vacnet("config", "import", tmp_path / "vcycle.conf", "--to", tmp_path / "etc", *flags)
        written = "".join(path.read_text() for path in tmp_path.glob("etc/*.toml"))
        for secret in (PASSWORD.rstrip("="), "hunter2", SECRET):
            assert secret.lower() not in (written + done.stdout + done.stderr).lower()
        return done, tomllib.loads(written)

    return run


def test_a_space_becomes_a_project_with_its_targets_and_pipes(run_import):
    done, settings = run_import(SPACE)
    assert done.returncode == 0, done.stderr
    wording.check(done.stderr)
    assert (settings["space"], settings["factory"]) == (
        {"name": "cloud.example.org"},
        {"site": "UKI-EXAMPLE"},
    )
    assert settings["runtimes"]["openstack"] == {
        "cloud": "cloud.example.org",
        "processors": 200,
        "network": "0b5a1c3e-7a52-4c1e-9d0e-3f6d2f1c8a11",
        "flavors": ["m1.large", "m2.large", "m1.small"],
        "security_groups": ["default", "grid"],
        "availability_zones": ["east", "west"],
    }
    assert settings["targets"]["sim"] == {
        "target_share": 2,
        "machine_model": "vm-raw",
        "root_image": "image:alma9",
        "user_data": "https://vo.example.org/user_data",
        "min_processors": 8,
        "max_processors": 8,
        "memory_per_processor": "2000 MiB",
        "max_processors_running": 50,
        "user_data_option_queue": "long",
        "files_directory": "/var/lib/vcycle/spaces/cloud.example.org/machinetypes/sim/files",
    }
    assert settings["targets"]["cernvm"]["machine_model"] == "cernvm3"
    assert settings["pipes"]["vo"]["vacuum_pipe_url"] == "https://vo.example.org/vo.pipe"


@pytest.mark.parametrize("flags", [(), ("--space", "nowhere.example.org")])
def test_of_several_spaces_one_has_to_be_chosen(run_import, flags):
    done, settings = run_import(SPACE + OTHER, *flags)
    assert (done.returncode, settings) == (UsageError.exit_code, {})
    wording.check(done.stderr)


def test_the_other_spaces_are_named_and_left_out(run_import):
    done, settings = run_import(SPACE + OTHER, "--space", "cloud.example.org", "--json")
    assert set(settings["targets"]) == {"sim", "cernvm"}
    left_out = [p["key"] for p in json.loads(done.stdout)["problems"] if "aws" in p["key"]]
    assert left_out == ["[space aws.example.org]"]


def test_a_space_of_another_cloud_is_refused(run_import, cloud):
    done, settings = run_import(SPACE + OTHER, "--space", "aws.example.org")
    assert (done.returncode, settings) == (Exit.BAD_SETTINGS, {})
    assert not cloud.asked
    wording.check(done.stderr)


@pytest.mark.parametrize(
    ("slip", "code"),
    [
        (f"zones = east\n  password_base64 = {PASSWORD}\n", "vcycle.secret-in-value"),
        (f"processors_limit = 8\n  cred_secret = {SECRET}\n", "vcycle.secret-in-value"),
        (f"password_base64 =\n{PASSWORD}\n", "vcycle.no-value"),
        (f"[DEFAULT]\npassword_base64 = {PASSWORD}\n", "vcycle.credentials"),
    ],
)
def test_a_secret_in_the_wrong_place_is_not_shown(run_import, slip, code):
    done, _ = run_import(SPACE + slip, "--json")
    assert code in {problem["code"] for problem in json.loads(done.stdout)["problems"]}


def test_an_invalid_value_is_reported_with_its_line(run_import):
    done, settings = run_import(SPACE + "processors_limit = many\n", "--json")
    (fatal,) = [problem for problem in json.loads(done.stdout)["problems"] if problem["fatal"]]
    assert (fatal["key"], fatal["place"]["line"]) == ("[space cloud.example.org] processors_limit", 17)
    assert "processors" not in settings["runtimes"]["openstack"]


def test_servers_at_cern_keep_the_metadata_that_vcycle_gave_them(run_import):
    _, settings = run_import(SPACE.replace("keystone.example.org:5000", "keystone.cern.ch"))
    assert settings["runtimes"]["openstack"]["server_metadata"] == {"cern-services": "false"}


# --- the size of machines ---

PROJECT = "[space cloud.example.org]\napi = openstack\nflavor_names = m1.large m1.small\n"
SIM = "[machinetype cloud.example.org sim]\nroot_image = image:blank\ntarget_share = 2\n"
PIPE = (
    "[vacuum_pipe cloud.example.org vo]\nvacuum_pipe_url = https://vo.example.org/vo.pipe\ntarget_share = 1\n"
)


def size(section):
    keys = ("min_processors", "max_processors", "memory_per_processor", "disk_gb_per_processor")
    return tuple(section.get(key) for key in keys)


def codes(done):
    return [problem["code"] for problem in json.loads(done.stdout)["problems"]]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("", (8, 8, "2000 MiB", 21)),
        ("max_processors = 4", (1, 1, "2 GiB", 21)),
        ("flavor_names = gone m1.small m2.large\nmin_processors = 2", (8, 8, "4 GiB", None)),
        ("flavor_names = m1.small m2.large\nprocessors_per_machine = 2", (8, 8, "4 GiB", None)),
        ("flavor_names = m1.small\nflavor_name = odd", (3, 3, "1365 MiB", None)),
    ],
)
def test_a_target_has_the_size_of_the_first_flavor_in_its_range(run_import, lines, expected):
    done, settings = run_import(PROJECT, "--json", targets=SIM + lines)
    assert (done.returncode, codes(done), size(settings["targets"]["sim"])) == (0, [], expected)


@pytest.mark.parametrize("flavor", ["m1.small", "m1.large", "odd"])
def test_an_imported_target_fits_its_only_flavor(run_import, vacnet, tmp_path, flavor):
    run_import(PROJECT.replace("m1.large m1.small", flavor), targets=SIM)
    found = codes(vacnet("config", "check", "--config", tmp_path / "etc", "--json"))
    assert "metadata.no-listen" in found  # so the project was checked
    assert not [code for code in found if code.startswith("openstack.")]


def test_a_target_keeps_the_gpus_of_its_flavor(run_import, cloud):
    cloud.flavors["m1.large"]["extra_specs"] = {"resources:VGPU": "2"}
    _, settings = run_import(PROJECT, targets=SIM)
    assert settings["targets"]["sim"]["gpus"] == 2


def test_a_pipe_whose_flavors_have_one_size_gets_that_size(run_import):
    done, settings = run_import(PROJECT, "--json", targets=f"{PIPE}flavor_names = m2.large m1.large")
    assert (codes(done), size(settings["pipes"]["vo"])) == ([], (8, 8, "4 GiB", None))


def test_a_pipe_with_flavors_of_several_sizes_chooses_processors_and_fits_all(run_import):
    done, settings = run_import(PROJECT, "--json", targets=PIPE)
    assert codes(done) == ["vcycle.size-of-pipe"]
    assert size(settings["pipes"]["vo"]) == (None, None, "2000 MiB", 21)


def test_an_entry_of_a_pipe_chooses_among_the_flavors_of_that_pipe(run_import):
    entry = "[machinetype cloud.example.org vo-wide]\nmin_processors = 2\n"
    _, settings = run_import(PROJECT, targets=f"{PIPE}flavor_names = m1.small odd\n{entry}")
    assert size(settings["targets"]["vo-wide"]) == (3, 3, "1365 MiB", None)


@pytest.mark.parametrize("flavors", ["odd", "odd m1.small"])
def test_an_entry_with_flavors_of_its_own_has_nothing_of_the_size_of_its_pipe(run_import, cloud, flavors):
    cloud.flavors["m1.large"]["extra_specs"] = {"resources:VGPU": "1"}
    entry = f"[machinetype cloud.example.org vo-small]\nflavor_names = {flavors}\n"
    done, settings = run_import(PROJECT, "--json", targets=f"{entry}{PIPE}flavor_names = m1.large")
    target = settings["pipes"]["vo"] | settings["targets"]["vo-small"]
    assert (size(target), target["gpus"], codes(done)) == ((3, 3, "1365 MiB", 0), 0, [])


def test_a_target_that_no_flavor_suits_is_named_and_keeps_its_share(run_import):
    done, settings = run_import(PROJECT, targets=f"{SIM}min_processors = 16\n{PIPE}flavor_names = odd")
    assert done.returncode == 0
    assert (settings["targets"]["sim"]["target_share"], settings["pipes"]["vo"]["target_share"]) == (2, 1)
    wording.check(done.stderr)


def test_without_the_cloud_in_clouds_yaml_nobody_logs_in_and_the_import_warns_of_the_sizes(run_import, cloud):
    Path(cloud.clouds_file).write_text("clouds: {other: {}}")
    login = f"url = {cloud.url}/identity/v3\ncred_id = toy\ncred_secret = {SECRET}\n"
    done, settings = run_import(PROJECT + login, targets=SIM + PIPE)
    assert (done.returncode, cloud.asked) == (0, [])
    assert (settings["targets"]["sim"]["target_share"], settings["pipes"]["vo"]["target_share"]) == (2, 1)
    wording.check(done.stderr)


@pytest.mark.parametrize(
    ("request_", "status"), [("POST /identity", 401), ("GET /compute/flavors", 403), ("GET /compute/fl", 503)]
)
def test_when_the_cloud_answers_again_a_second_import_has_the_size(run_import, cloud, request_, status):
    with cloud.away(status, request_):
        done, settings = run_import(PROJECT, "--json", targets=SIM)
    assert (codes(done), settings["targets"]["sim"].get("min_processors")) == (["vcycle.sizes-unknown"], None)
    _, settings = run_import(PROJECT, "--force", targets=SIM)
    assert settings["targets"]["sim"]["min_processors"] == 8
