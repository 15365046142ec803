"""A real factory notices what a target lacks on its host, although no job is waiting."""

import json

import pytest

from tests.integration.factory.test_drain import vacnet
from tools.space.space import Space
from tools.waiting import until

pytestmark = pytest.mark.medium

PATIENCE_SECONDS = 120.0
DEFAULTS = """
[defaults]
target_share = 1
work_command = "/bin/echo 0"
memory_per_processor = "16 MiB"
"""
LACKING = """
[targets]
mount = {{ command = "true", mounts = ["{home}/mount"] }}
variables = {{ command = "true", environment_file = "{home}/variables" }}
program = {{ command = "{home}/program" }}
script = {{ machine_model = "process", user_data = "{home}/script" }}
prolog = {{ command = "true", mounts = ["{home}/mount"], prolog_command = "/bin/true" }}
[targets.declined]
health_command = "/bin/sh -c 'exit 75'"
command = "true"
mounts = ["{home}/never"]
work_command = "/bin/false"
token_file = "{home}/never"
cvmfs_repositories = ["never.example.org"]
"""
WORKER = """
[targets.shop]
command = "sh -c 'touch {mount}/started; exec sleep 1000'"
mounts = ["{mount}"]
spare_machines = 1
fizzle_seconds = 1
"""


@pytest.fixture
def space(directory):
    made = Space.make(directory / "s", 1, name=directory.name.replace("_", "x"), fragment=DEFAULTS)
    yield made
    made.down()


def conditions(space):
    return space.members[0].client().health().conditions


def test_missing_files_are_reported_until_the_repair_but_nothing_of_a_declined_target(space, directory):
    def reported():
        return sorted(one.words.split()[0] for one in conditions(space) if one.name == "not-made")

    space.settings("lacking", LACKING.format(home=directory))
    space.start()
    until(reported, PATIENCE_SECONDS, "the files are checked")
    assert reported() == ["mount", "program", "script", "variables"]
    why = json.loads(vacnet(space.members[0], "why", "mount", "--json").stdout)["why"]
    assert f"{directory}/mount" in why["reason"]["words"]

    (directory / "mount").mkdir()
    for name in ("variables", "program", "script"):
        (directory / name).write_text("#!/bin/sh\n")
        (directory / name).chmod(0o755)
    until(lambda: not conditions(space), PATIENCE_SECONDS, "all is well")


@pytest.mark.slow
def test_a_rollout_stops_if_its_successors_lack_a_mount(space, directory):
    def wait_for(name):
        until(lambda: any(one.name == name for one in conditions(space)), PATIENCE_SECONDS, name)

    mount = directory / "mount"
    mount.mkdir()
    mount.chmod(0o777)
    worker = WORKER.format(mount=mount)
    space.settings("worker", worker)
    space.start()
    # A machine counts as running before its sandbox has mounted anything.
    until((mount / "started").exists, PATIENCE_SECONDS, "a worker runs")
    mount.rename(directory / "gone")
    wait_for("not-made")
    space.settings("worker", f'{worker}environment = ["VERSION=2"]\n')
    wait_for("rollout")
