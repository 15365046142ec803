"""`vacnet config check` warns of options that have no effect on their target."""

import json
import re
import textwrap

import pytest

from tests import wording
from tests.builders import HOST, make_settings
from tests.integration.pages.blocks import ROOT
from tests.unit.cli.test_settings_checks import PROCESS, check, where
from vacnet.cli.checks.options import check_options
from vacnet.config.options import OPTIONS
from vacnet.config.scopes import NO_EFFECT, SCOPES
from vacnet.config.settings import read_settings
from vacnet.config.toml import SourceFile
from vacnet.exits import Exit

__all__ = ["check"]
CLOUD = "[runtimes.openstack]\ncloud = 'c'\ncontainer_image = 'image:debian'\n"
MODELS = ("process", "docker", "apptainer", "vm", "vm-raw", "cernvm3", "cernvm4")
VMS = "vm vm-raw cernvm3 cernvm4"
WORKER = f"{PROCESS}[targets.shop]\ncommand = 'true'\n"


def warnings(toml):
    settings = make_settings(toml)
    return list(check_options(settings, settings.targets))


def target(model, line):
    image = "" if model == "process" else "root_image = '/image'"
    return f"{PROCESS}[targets.shop]\nmachine_model = '{model}'\nuser_data = 'run'\n{image}\n{line}\n"


def test_every_option_has_a_scope():
    assert SCOPES.keys() == OPTIONS.keys()


USED_BY = {
    "process_user": ("'nobody'", "process apptainer", ""),
    "sandbox": ("'none'", "process", ""),
    "allow_new_privileges": ("true", "docker", "docker"),
    "allow_containers": ("true", "process docker apptainer", "docker apptainer"),
    "container_command": ("'/run'", "process docker apptainer", "docker apptainer"),
    "exit_codes": ("{ 3 = 300 }", "process docker apptainer", "docker apptainer"),
    "tmp_binds": ("['/scratch']", "docker apptainer", "docker apptainer"),
    "cvmfs_repositories": ("['a.cern.ch']", "process docker apptainer", "docker apptainer"),
    "root_device": ("'hda'", VMS, ""),
    "scratch_device": ("'hdb'", "vm-raw", ""),
    "image_sha256": (f"'{'a' * 64}'", VMS, VMS),
    "image_sha512": (f"'{'a' * 128}'", VMS, VMS),
    "image_signing_dn": ("'CN=a'", VMS, VMS),
}
"""For an option: a value, the models that use it on a host, and those that use it in a cloud."""


@pytest.mark.parametrize("option", USED_BY)
def test_an_option_is_reported_for_every_model_that_does_not_use_it(option):
    value, on_host, in_cloud = USED_BY[option]
    line = f"{option} = {value}"
    assert [model for model in MODELS if not warnings(target(model, line))] == on_host.split()
    assert [model for model in MODELS[1:] if not warnings(CLOUD + target(model, line))] == in_cloud.split()


@pytest.mark.parametrize(
    ("line", "needed"),
    [
        ("registry_mirror = 'http://mirror.example.org'", "private_docker = true"),
        ("heartbeat_seconds = 60", "heartbeat_file = 'beat'"),
        ("work_seconds = 60", "work_command = '/bin/true'"),
        ("jobs_per_processor = 2", "work_command = '/bin/true'"),
        ("user_data_option_site = 'a'", "user_data = 'run'"),
        ("user_data_files = { site = 'a' }", "user_data = 'run'"),
        ("legacy_proxy = true", "user_data = 'run'\nuser_data_proxy = true"),
        ("proof = 'job_started'\nwork_command = '/bin/true'", "idle_seconds = 0"),
    ],
)
def test_an_option_is_reported_until_the_option_that_it_needs_is_set(line, needed):
    assert [one.place.line for one in warnings(WORKER + line)] == [5]
    assert warnings(f"{WORKER}{line}\n{needed}") == []


def test_allowing_containers_is_reported_for_a_process_without_a_sandbox():
    assert [one.place.line for one in warnings(WORKER + "allow_containers = true\nsandbox = 'none'")] == [5]


def test_a_warning_says_why_and_what_to_do():
    found = warnings(target("docker", "process_user = 'nobody'\nwork_seconds = 9"))
    wording.check(found + warnings(CLOUD + target("vm", "metadata = 'seed'")))


def test_an_inherited_option_is_not_reported():
    assert warnings("[defaults]\nprocess_user = 'nobody'\n" + target("docker", "")) == []


def test_an_option_that_undoes_a_default_is_not_reported():
    assert warnings("[defaults]\nroot_image = 'docker://a'\n" + target("process", "root_image = ''")) == []


def test_config_check_names_the_line_and_accepts_the_settings(check):
    assert where(check(WORKER + "tmp_binds = ['/a']", Exit.OK)) == [(5, "targets.shop.tmp_binds", NO_EFFECT)]


def test_an_invalid_option_does_not_make_another_seem_useless(check):
    found = check(WORKER + "heartbeat_file = 1\nheartbeat_seconds = 9", Exit.BAD_SETTINGS)
    assert [one["key"] for one in found] == ["targets.shop.heartbeat_file"]


def test_only_what_the_site_sets_for_a_pipes_target_is_reported(check, tmp_path):
    entry = {"suffix": "a", "machine_model": "docker", "root_image": "docker://a", "container_command": "/a"}
    (tmp_path / "pipe").write_text(json.dumps({"machinetypes": [entry | {"root_device": "hda"}]}))
    found = check(f"[pipes.vo]\nvacuum_pipe_url = '{tmp_path}/pipe'\n[targets.vo-a]\nsandbox = 'none'")
    assert where(found) == [(4, "targets.vo-a.sandbox", NO_EFFECT)]


def shipped_settings():
    for file in (ROOT / "conf/vacnet.toml", *ROOT.glob("conf/examples/*/*.toml")):
        yield SourceFile(str(file), file.read_bytes())
    for page in (ROOT / "README.md", *ROOT.glob("docs/*/*.md"), *ROOT.glob("conf/**/*.md")):
        for block in re.findall(r"```toml[^\n]*\n(.*?)```", page.read_text(), re.DOTALL):
            yield SourceFile(str(page), textwrap.dedent(block).encode())


def test_no_example_or_page_sets_an_option_without_effect():
    found, checked = [], 0
    for file in shipped_settings():
        settings = read_settings([file], HOST).draft
        whole = [one for one in settings.targets if one.root_image or one.command or one.user_data]
        found += map(str, check_options(settings, whole))
        checked += len(whole)
    assert found == []
    assert checked > 20
