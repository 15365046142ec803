"""`vacnet config import` of Vcycle's files: a space becomes a factory for a project, without secrets."""

import json
import tomllib

import pytest

from tests import wording
from vacnet.cli.errors import UsageError
from vacnet.exits import Exit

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


@pytest.fixture
def run_import(vacnet, tmp_path):
    """Return a function that imports a vcycle.conf, and gives the result, the settings and all text."""

    def run(text, *flags):
        (tmp_path / "vcycle.d").mkdir(exist_ok=True)
        (tmp_path / "vcycle.d" / "targets.conf").write_text(TARGETS)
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
        "memory_per_processor": "4 GiB",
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


def test_a_space_of_another_cloud_is_refused(run_import):
    done, settings = run_import(SPACE + OTHER, "--space", "aws.example.org")
    assert (done.returncode, settings) == (Exit.BAD_SETTINGS, {})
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
