"""A testbed with the user's settings reaches only what it is told to, and cannot act on the real site."""

import json
import signal
import stat
import subprocess
import sys

import pytest

from tests.integration.queues.celery_image import HOST_ADDRESS
from tests.integration.queues.conftest import own_network, site
from tests.integration.testbed.computer import Computer
from tests.integration.testbed.test_commands import left_at_last
from tests.integration.testbed.traces import marks_of
from tools.testbed import Testbed
from tools.testbed.node import directory_of
from tools.waiting import until

__all__ = ["own_network", "site"]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(900),
    *map(pytest.mark.engine, ("docker", "site-testbed")),
]

PILOT = """\
#!/bin/sh
: >$JOBOUTPUTS/job_started
echo "200 $(wget -qO- http://pipes.example.org/job)" >$JOBOUTPUTS/shutdown_message
sleep 5
"""
REAL_SITE = """\
[space]
name = "real.example.org"
key_file = "/etc/real.key"

[factory]
alert_command = "/usr/bin/touch /srv/out/alerted"

[runtimes.openstack]
cloud = "real"
"""
PROCESS = """\
[targets.copy]
target_share = 1
command = "/etc/vacnet/files/copy/run"
process_user = "shopper"
token_file = "/etc/vacnet/files/copy/token"
mounts = ["/srv/out"]
min_machines_running = 1
"""
UNFIT = """\
[targets.training]
target_share = 1
root_image = "docker://vacnet-tiny:1"
gpus = 1

[targets.guest]
target_share = 1
machine_model = "vm"
root_image = "/srv/debian.qcow2"

[targets.unbuilt]
target_share = 1
root_image = "docker://unbuilt:1"

[targets.mail]
target_share = 1
root_image = "docker://vacnet-tiny:1"
queue = { kind = "rq", url = "redis://mail.example.org" }
"""
COMPOSE = """\
services:
  web_server:
    image: vacnet-tiny:1
    command: [sh, -c, "echo from-compose >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
    stop_signal: SIGKILL
"""


@pytest.fixture
def computer(site, monkeypatch):
    made = Computer(site, monkeypatch)
    made.add_tiny_image("1")
    return made


def serve(site, computer, address, port):
    words = [sys.executable, "-m", "http.server", "--bind", address, "-d", computer.home / "web", str(port)]
    site.serve(*words, port=port)


def reaches(computer, url):
    """Return whether node 1 gets a page, and whether a container in it does."""
    ways = ("busybox", "docker run --rm vacnet-tiny:latest")
    return [not computer.run(f"testbed exec 1 {way} timeout 10 wget -qO- {url}")[0] for way in ways]


def target_names(computer):
    return {one["name"] for one in json.loads(computer.do("testbed exec 1 vacnet targets --json"))["targets"]}


def test_a_pipe_on_this_computer_runs_its_local_image_and_no_other_port_is_reached(site, computer):
    entry = {
        "suffix": "pilot",
        "target_share": 1,
        "machine_model": "docker",
        "root_image": "docker://vacnet-tiny:1",
    }
    entries = [entry | {"user_data": "http://pipes.example.org/pilot"}]
    entries.append(
        {"suffix": "guest", "target_share": 1, "machine_model": "vm", "root_image": "http://a.example/b"}
    )
    computer.write("web/grid.pipe", json.dumps({"machinetypes": entries}))
    computer.write("web/pilot", PILOT)
    computer.write("web/job", "job-17")
    pipe = (
        'vacuum_pipe_url = "http://pipes.example.org/grid.pipe"\ntarget_share = 1\nmax_machines_running = 1'
    )
    computer.write("site/conf.d/grid.toml", f"[pipes.grid]\n{pipe}\n")
    serve(site, computer, "127.0.0.1", 8000)
    serve(site, computer, "0.0.0.0", 8001)  # noqa: S104 (in the test's own network)

    said = computer.do("testbed up 2 --from site --reach pipes.example.org:80=localhost:8000")
    assert "grid-guest is left out" in said
    computer.until("testbed exec 1 vacnet machines --space --ended 5", lambda machines: "job-17" in machines)

    assert reaches(computer, "http://pipes.example.org/job") == [True, True]
    gateway = f"{Testbed.find(computer.name).plan.subnet}.1"
    for host in (gateway, HOST_ADDRESS, "pipes.example.org"):
        assert reaches(computer, f"http://{host}:8001/job") == [False, False]

    with marks_of(computer.name) as marks:
        computer.do("testbed down")
        assert left_at_last(marks) == []
    assert computer.do("docker images --format {{.Repository}}").split() == ["vacnet-tiny"]


def test_a_process_runs_while_the_real_sites_key_cloud_and_alerts_stay_unused(computer):
    computer.write("site/conf.d/zz-site.toml", REAL_SITE)
    computer.write("site/available/copy.toml", PROCESS)
    (computer.home / "site/conf.d/copy.toml").symlink_to("../available/copy.toml")
    computer.write("site/conf.d/desk.local.toml", "[factory]\ndraining = true\n")
    computer.write("site/files/copy/token", "made-up-token", 0o600)
    computer.write("site/files/copy/run", "#!/bin/sh\nid -un >/srv/out/user\nexec sleep 600\n", 0o755)
    (computer.home / "out").mkdir()
    (computer.home / "out").chmod(0o777)

    said = computer.do("umask 077; testbed up 2 --from site --mount out:/srv/out")
    assert "real queue" in said
    assert "conf.d/desk.local.toml" in said
    computer.until("cat out/user", lambda user: user == "shopper\n")  # a cloud's factory runs no process
    assert Testbed.find(computer.name).nodes[1].space().space == computer.name
    computer.do("testbed exec 2 vacnet alert test")
    assert f"node2.{computer.name}.example" in computer.do("testbed alerts")
    assert not (computer.home / "out/alerted").exists()
    assert "systemd" in computer.do("testbed exec 1 vacnet delivery allow --yes || true")
    assert stat.S_IMODE(directory_of(computer.name).stat().st_mode) == 0o700


def test_targets_that_cannot_work_are_named_and_left_out_until_they_can(computer):
    computer.write("site/conf.d/unfit.toml", UNFIT)
    said = computer.do("testbed up 1 --from site")
    named = {line.split()[1]: line for line in said.splitlines() if "is left out" in line}
    assert named.keys() == {"training", "guest", "unbuilt", "mail"}
    assert "on a node" not in said
    assert "GPU" in named["training"]
    assert "--reach mail.example.org:6379=" in named["mail"]
    assert target_names(computer) == set()
    assert (computer.home / "site/conf.d/unfit.toml").read_text() == UNFIT

    computer.do("docker tag vacnet-tiny:1 unbuilt:1 && testbed push --yes --allow-unstartable")
    assert target_names(computer) == {"unbuilt"}
    computer.do("docker tag vacnet-tiny:1 by-hand:1 && testbed load by-hand:1")
    computer.do("testbed exec 1 docker image inspect by-hand:1")
    assert computer.run("testbed load never-built:1")[0] == 1
    computer.do("testbed restart 1 --empty && testbed exec 1 docker image inspect unbuilt:1")


@pytest.mark.engine("compose")
def test_a_compose_service_is_reached_by_its_name_even_after_it_was_made_again(computer):
    computer.write("compose.yaml", COMPOSE)
    target = 'target_share = 0\nroot_image = "docker://vacnet-tiny:1"\nnetwork = "docker:shop_default"'
    computer.write("site/conf.d/worker.toml", f"[targets.worker]\n{target}\n")
    computer.do("docker compose -p shop up -d")
    computer.until(
        "docker compose -p shop exec web_server wget -qO- localhost:8080", lambda page: "compose" in page
    )
    computer.do("testbed up 1 --from site --compose shop --reach web.example.org:80=web_server:8080")

    fetch = "testbed exec 1 docker run --rm --network shop_default vacnet-tiny:1 wget -qO- http://"
    assert computer.do(f"{fetch}web_server:8080") == "from-compose\n"
    computer.do("docker compose -p shop up -d --force-recreate")
    computer.until(f"{fetch}web.example.org", lambda page: page == "from-compose\n")


def test_wrong_settings_are_reported_with_the_users_file_and_line_and_nothing_is_left(computer):
    computer.write("site/conf.d/shop.toml", '[targets.shop]\ntarget_share = "much"\n')
    code, said = computer.run("testbed up 1 --from site")
    assert code == 1
    assert f"{computer.home}/site/conf.d/shop.toml:2" in said
    assert computer.do("docker ps --all --quiet") == ""
    assert not directory_of(computer.name).exists()


def test_ctrl_c_during_up_leaves_nothing(computer):
    computer.write("site/conf.d/copy.toml", PROCESS)
    command = ("env", "--default-signal", computer.home / "bin/testbed")  # background jobs ignore SIGINT
    words = [*command, "up", "2", "--from", computer.home / "site", "--reach", "localhost:6379"]
    with subprocess.Popen(words, stdout=subprocess.DEVNULL) as up:
        until((directory_of(computer.name) / "node2/log/engine").exists, 120, "the second node begins")
        with marks_of(computer.name) as marks:
            up.send_signal(signal.SIGINT)
            assert up.wait() == 130
            assert left_at_last(marks) == []
