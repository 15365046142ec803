"""What `vacnet config check` and `vacnet doctor` find in an OpenStack project."""

import json
import re
import shlex
import time

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.canned_factory import answering, answers
from tests.support.toy_cloud import SECRET, toy_cloud
from tools.space.space import free_ports
from vacnet.machines.spec import LABEL_PREFIX

pytestmark = pytest.mark.medium

SPACE = answers()["/v1/space"]
WAY_BACK = '[metadata]\nlisten = "127.0.0.1:8995"\nurl = "https://factory.example.org"\n'
VM = '[targets.sim]\nmachine_model = "vm"\nroot_image = "image:blank"\n'
CONTAINER = '[targets.sim]\nmachine_model = "docker"\nroot_image = "debian:12"\ncontainer_command = "true"\n'
WORKER = 'container_image = "image:blank"\n[targets.sim]\nroot_image = "docker://shop:1"\ncommand = "work"\n'
PLAIN_PROXY = WAY_BACK.replace("https://factory.example.org", "http://proxy.example.org/vacnet")


@pytest.fixture
def cloud(tmp_path):
    with toy_cloud(tmp_path) as running:
        yield running
        assert {asked.what for asked in running.asked if "GET" not in asked.what} <= {
            "POST /identity/auth/tokens"
        }


@pytest.fixture
def ask(vacnet, cloud, tmp_path, short_path):
    """Return a function that runs a command with `lines` added to `[runtimes.openstack]`."""
    directory = tmp_path / "etc"
    vacnet("config", "init", "--config", directory, "--space", SPACE.space)
    (directory / "conf.d/host.toml").write_text(
        f'state_directory = "{tmp_path}/state"\n[space]\nlisten = "127.0.0.1:{free_ports(1)[0]}"\n'
    )

    def run(command, lines):
        project = f'[runtimes.openstack]\ncloud = "toy"\nclouds_file = "{cloud.clouds_file}"\n'
        project += "requests_per_second = 1000\n"
        (directory / "conf.d/project.toml").write_text(project + lines)
        done = vacnet(*command.split(), "--config", directory, "--json", socket=short_path / "control.sock")
        assert SECRET not in done.stdout + done.stderr
        return json.loads(done.stdout)

    return run


@pytest.mark.parametrize(
    "lines", [VM, f'container_image = "image:blank"\n{CONTAINER}'], ids=["vm", "container"]
)
def test_a_project_needs_no_engine_on_the_host(ask, lines):
    assert ask("config check", f'network = "vm-net"\n{lines}{WAY_BACK}')["problems"] == []


@pytest.mark.parametrize(
    "way_back", [WAY_BACK, f"{PLAIN_PROXY}variables_over_tls = false"], ids=["tls", "plain"]
)
def test_a_container_with_a_command_needs_tls_or_the_word_of_the_site(ask, way_back):
    assert ask("config check", f'network = "vm-net"\n{WORKER}{way_back}')["problems"] == []


LACKS = {
    "metadata.no-listen": ("metadata.listen", VM),
    "openstack.no-network": ("runtimes.openstack.network", f'network = "other"\n{VM}{WAY_BACK}'),
    "openstack.unknown-flavor": ("runtimes.openstack.flavors", f'flavors = ["small", "xl"]\n{VM}{WAY_BACK}'),
    "openstack.no-flavor": ("targets.sim", f"{VM}min_processors = 16\nmax_processors = 16\n{WAY_BACK}"),
    "openstack.over-quota": ("targets.sim", f'processors = 4\nflavors = ["large"]\n{VM}{WAY_BACK}'),
    "openstack.idle-cores": ("targets.sim", f'flavors = ["large"]\n{VM}{WAY_BACK}'),
    "openstack.no-volume": ("runtimes.openstack.volume_type", f'volume_type = "classic"\n{VM}{WAY_BACK}'),
    "openstack.no-image": ("targets.sim.root_image", VM.replace("blank", "other") + WAY_BACK),
    "openstack.no-container-image": ("targets.sim", CONTAINER + WAY_BACK),
    "openstack.no-processes": (
        "targets.sim",
        f'[targets.sim]\nmachine_model = "process"\nuser_data = "/bin/sh"\n{WAY_BACK}',
    ),
    "metadata.no-tls": ("metadata.url", WORKER + PLAIN_PROXY),
    "openstack.health-check": (
        "targets.sim",
        f'{WORKER}target_share = 1\nmin_machines_running = 1\nworker_health_command = "true"\n{WAY_BACK}',
    ),
    "openstack.not-as-is": ("targets.sim", f'{WORKER}machine_model = "apptainer"\n{WAY_BACK}'),
    "openstack.cannot-set": ("targets.sim", f'{WORKER}environment = ["a.b=two\\nlines"]\n{WAY_BACK}'),
    "variable.not-set": ("targets.sim", f'{WORKER}environment = ["A=${{B}}"]\n{WAY_BACK}'),
    "metadata.loopback": ("metadata.listen", VM + WAY_BACK.replace("factory.example.org", "localhost")),
}


@pytest.mark.parametrize("code", LACKS)
def test_what_the_project_lacks_is_named_at_its_setting(ask, code):
    key, lines = LACKS[code]
    (problem,) = [one for one in ask("config check", lines)["problems"] if "user_data" not in one["key"]]
    assert (problem["code"], problem["key"], problem["fatal"]) == (code, key, False)
    wording.check(f"{problem['text']}; {problem['remedy']}")


NAMES = {
    "extra_networks": ('network = "vm-net"\nextra_networks = ["{}"]', "vm-net", "storage"),
    "network": ('network = "{}"', "vm-net", "01234567-0123-0123-0123-0123456789ab"),
    "security_groups": ('security_groups = ["{}"]', "default", "batch"),
    "key_name": ('key_name = "{}"', "admin", "a/b"),
    "availability_zones": ('availability_zones = ["north", "{}"]', "south", "west"),
    "volume_type": ('volume_gb = 10\nvolume_type = "{}"', "classic", "ssd"),
}


@pytest.mark.parametrize("key", NAMES)
def test_a_name_that_the_project_does_not_have_is_found(ask, key):
    line, known, unknown = NAMES[key]
    assert ask("config check", f"{line.format(known)}\n{VM}{WAY_BACK}")["problems"] == []
    (problem,) = ask("config check", f"{line.format(unknown)}\n{VM}{WAY_BACK}")["problems"]
    assert problem["key"] == f"runtimes.openstack.{key}"
    wording.check(problem["message"])


def _only_flavors_of_2000_mib(cloud):
    cloud.flavors.clear()
    for cores in (1, 2):
        cloud.add_flavor(f"c{cores}", cores, 2000 * cores)


CLOUDS = {
    "openstack.no-region": lambda cloud: cloud.regions.append("RegionTwo"),
    "openstack.no-quota": lambda cloud: cloud.quota.update(instances=0),
    "openstack.flavors-hidden": lambda cloud: setattr(cloud, "newest_microversion", 53),
    "openstack.memory-nearly-fits": _only_flavors_of_2000_mib,
    "openstack.community-image": lambda cloud: next(iter(cloud.images.values())).update(
        visibility="community"
    ),
}


@pytest.mark.parametrize("code", CLOUDS)
def test_what_is_risky_or_wasteful_in_a_cloud_is_named(ask, cloud, code):
    CLOUDS[code](cloud)
    (problem,) = ask("config check", VM + WAY_BACK)["problems"]
    assert problem["code"] == code
    wording.check(problem["message"], hide=cloud.images)


def test_a_limit_of_zero_on_memory_is_no_problem(ask, cloud):
    cloud.quota["ram"] = 0
    assert ask("config check", VM + WAY_BACK)["problems"] == []


def test_a_private_image_in_a_local_pipe_is_found(ask, cloud, tmp_path):
    cloud.add_image("backup", "private")
    entry = {
        "suffix": "x",
        "machine_model": "vm",
        "root_image": "image:backup",
        "user_data": "https://a.example/u",
    }
    (tmp_path / "pipe").write_text(json.dumps({"machinetypes": [entry | {"target_share": 1}]}))
    pipe = f'[pipes.vo]\nvacuum_pipe_url = "{tmp_path}/pipe"\ntarget_share = 1\n'
    assert [one["code"] for one in ask("config check", pipe + WAY_BACK)["problems"]] == ["pipe.image-private"]
    assert ask("config check", f'{pipe}allow_private_images = ["backup"]\n{WAY_BACK}')["problems"] == []


def test_the_doctor_tries_wrong_credentials_once(ask, cloud):
    cloud.secret += "-renewed"
    project_findings(ask)
    assert cloud.count("POST /identity") == 1


def test_a_missing_container_image_is_reported_once(ask):
    problems = ask("config check", f'container_image = "image:other"\n{CONTAINER}{WAY_BACK}')["problems"]
    assert [problem["key"] for problem in problems] == ["runtimes.openstack.container_image"]


@pytest.mark.parametrize(
    ("pattern", "status", "code"),
    [
        ("POST", 401, "openstack.login-refused"),
        ("GET", 403, "openstack.refused"),
        ("", 503, "openstack.away"),
    ],
)
def test_a_cloud_that_cannot_be_asked(ask, cloud, pattern, status, code):
    with cloud.away(status, pattern):
        assert [one["code"] for one in ask("config check", VM + WAY_BACK)["problems"]] == [code]
        assert [(one["code"], one["verdict"]) for one in project_findings(ask)] == [(code, "bad")]


def project_findings(ask):
    return [one for one in ask("doctor", VM + WAY_BACK)["findings"] if one["about"] == "project"]


def add_server(cloud, factory, space=SPACE.space, *, left_seconds=600):
    labels = {"factory": factory, "space": space, "machine": "1700000000_sim_00"}
    labels["deadline"] = str(int(time.time()) + left_seconds)
    metadata = {LABEL_PREFIX + key: value for key, value in labels.items()}
    return cloud.add_server("server", tags=["vacnet"], metadata=metadata)


def to_delete(findings):
    """Return the ids in the commands that the doctor prints."""
    commands = [shlex.split(re.findall("`(.*)`", one["remedy"])[0]) for one in findings[1:]]
    return {server for words in commands for server in words[words.index("delete") + 1 :]}


def test_the_doctor_lists_the_servers_of_factories_that_are_gone(ask, cloud, short_path):
    cloud.add_server("web")
    add_server(cloud, SPACE.factories[1].name)
    add_server(cloud, "theirs.example.org", "other.example.org")
    gone = {add_server(cloud, "gone.example.org"), add_server(cloud, "gone.example.org")}
    gone.add(add_server(cloud, "old.example.org", "other.example.org", left_seconds=-7200))
    with answering(short_path / "control.sock", answers()):
        findings = project_findings(ask)
    assert to_delete(findings) == gone
    wording.check([f"{one['words']}; {one['remedy']}" for one in findings], hide=gone)


@pytest.mark.parametrize("flag", ["isolated", "settling", None])
def test_without_news_of_the_space_only_overdue_servers_are_listed(ask, cloud, short_path, flag):
    add_server(cloud, "unheard.example.org")
    overdue = add_server(cloud, "old.example.org", left_seconds=-7200)
    alone = tuple(replace(one, flags=(flag,)) for one in SPACE.factories if one.itself)
    given = answers() | {"/v1/space": replace(SPACE, factories=alone)}
    with answering(short_path / ("control.sock" if flag else "other.sock"), given):
        assert to_delete(project_findings(ask)) == {overdue}
