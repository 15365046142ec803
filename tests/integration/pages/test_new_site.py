"""The pages that set up and run a site work as written, from two hosts that have only Debian."""

import json
import re
from dataclasses import replace

import pytest

from tests.integration.pages.blocks import MANUAL, Block, blocks_of, prose_of
from tests.integration.pages.debian_hosts import DebianHosts
from tools.space.space import CHECKOUT
from tools.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.engine("nspawn"), pytest.mark.timeout(1200)]

DOCS = CHECKOUT / "docs"
BROKER = "redis://:PASSWORD@vac01.example.org"
CELERY = "/opt/shop/venv/bin/celery"
SET_ALERT_COMMAND = "echo 'factory.alert_command = \"/bin/cat\"' >/etc/vacnet/conf.d/alert.local.toml"
WITHOUT_SCREEN = "{{ {} || true; }} 2>&1 | grep 'no picture'"
IN_TERMINAL = """
timeout 120 sh -c 'until grep -qs SIMULATED screen; do sleep 0.2; done; printf q' |
    TERM=xterm timeout 180 script --quiet --return --flush --command 'stty cols 100 rows 30; {}' screen
"""


@pytest.fixture
def hosts(home):
    with DebianHosts(home) as made:
        made.boot()
        # The hosts see the load of all other tests.
        made.do(Block("factory.overload_per_processor = 1000\n", "/run/vacnet/override.toml", host="every"))
        yield made


def answered(text):
    """Return commands in which each push has a terminal, where somebody answers yes."""
    on_terminal = r"echo y | script --quiet --return --command '\g<0>' /dev/null"
    return re.sub(r"(?m)^vacnet config push.*", on_terminal, text)


def follow(hosts, page, *sections):
    blocks = (one for one in blocks_of(DOCS / page) if not sections or one.section in sections)
    return "".join(hosts.do(replace(block, text=answered(block.text))) for block in blocks)


def first_job(part):
    return [
        one
        for one in blocks_of(DOCS / "getting-started/first-job.md")
        if one.section.startswith(f"Part {part}")
    ]


def copy_application(hosts):
    (application,) = (one for one in first_job(1) if one.file)
    hosts.do(replace(application, file="/opt/shop/tasks.py", host="every"))


def submit(host, count=1):
    host.shell(f"for _ in $(seq {count}); do BROKER_URL={BROKER} {CELERY} call tasks.hello; done")


def running(host):
    machines = json.loads(host.shell("vacnet machines --json"))["machines"]
    return [one["id"] for one in machines if one["ended"] is None]


def set_up_from_a_clone(hosts):
    """Give both hosts the target of `own-worker.md`, and return the id of a worker on the second host."""
    for block in first_job(2)[:3]:  # the application and its broker
        hosts.do(block)
    copy_application(hosts)
    follow(hosts, "getting-started/install.md", "Install from a clone", "Start the first host")
    hosts.second.shell("cd /etc/systemd/system; rm vacnet*.service */10-vacnet.conf")  # the push adds them
    hosts.second.shell("rm /etc/containers/*/10-vacnet.conf")
    submit(hosts.first)
    follow(hosts, "workers/own-worker.md")
    hosts.first.shell(answered("vacnet peers add vac02.example.org\nvacnet config push"))
    hosts.first.shell("vacnet drain --reason test --wait")
    keep = "echo 'spare_machines = 1' >>/etc/vacnet/conf.d/shop.toml; vacnet config push --yes"
    hosts.first.shell(keep)
    hosts.second.wait_for("vacnet logs vac02-00.example.org", r"\[queues\]")
    return running(hosts.second)[0]


def test_the_first_job_runs_for_an_ordinary_user_on_one_computer(hosts):
    host = hosts.first
    host.shell("apt-get update && apt-get install --yes git python3-venv redis-server bubblewrap")
    with host.as_new_user("reader"):
        for block in first_job(1):
            if "vacnet run" in block.text:  # in place of a second terminal
                overload = "sed -i 's/^\\[factory]/&\\noverload_per_processor = 1000/' site/vacnet.toml"
                host.shell(f"{overload}\nsetsid --fork {block.text.strip()} >log 2>&1")
            else:
                host.do(block)
        assert running(host) == []


def test_a_worker_outlives_an_upgrade_from_a_clone(hosts):
    process = "systemctl show --property MainPID vacnet"
    machine, factory = set_up_from_a_clone(hosts), hosts.second.shell(process)
    for host in hosts.all:
        host.shell("systemctl is-active vacnet-shutdown && ls /etc/systemd/system/*/10-vacnet.conf")
        host.shell("ls /etc/containers/*/10-vacnet.conf")
    follow(hosts, "operating/upgrade.md", "From a clone")
    assert hosts.second.shell(process) != factory
    assert machine in running(hosts.second)


def test_a_package_is_installed_and_a_host_is_added_and_removed(hosts):
    download_for_push(hosts.second)
    follow(hosts, "getting-started/install.md", "Install the package", "Start the first host")
    assert "`vacnet undrain`" in follow(hosts, "operating/hosts.md"), "the drain was waited for"
    until(lambda: "vac02" not in hosts.first.shell("vacnet factories"), 60, "the peer list is read again")
    assert not (hosts.second.root / "etc/vacnet").exists()


def download_for_push(host):
    """What comes through ssh cannot reach this machine's network."""
    host.shell("apt-get update && apt-get install --yes --download-only python3-venv bubblewrap")


@pytest.mark.timeout(2400)  # it follows six pages, with two rollouts
def test_the_site_of_the_first_job_is_deployed_to_and_maintained_as_the_pages_say(hosts):
    download_for_push(hosts.second)
    copy_application(hosts)
    for block in first_job(2):
        hosts.do(replace(block, text=answered(block.text)))

    target = hosts.second.root / "etc/vacnet/conf.d/shop.toml"
    before = target.read_text()
    follow(hosts, "operating/deploy.md", "Deploy a change")
    assert target.read_text() != before
    follow(hosts, "operating/deploy.md", "Roll back")
    assert target.read_text() == before
    jobs = 4 * int(hosts.first.shell("nproc"))
    count = "cat /var/lib/vacnet/machines/*/console.log | grep -c 'hello from a job' || true"
    until(lambda: sum(int(host.shell(count)) for host in hosts.all) == jobs, 600, "each job has run once")
    follow(hosts, "operating/deploy.md", "Replace all workers at once")

    follow(hosts, "operating/upgrade.md", "With the package")
    assert hosts.second.shell("vacnet peers check").count("● yes") == 1
    explained = follow(hosts, "operating/troubleshooting.md")
    assert "`vacnet why shop --full`" in explained
    assert "\nSpace " in explained
    follow(hosts, "grid-sites/accounting.md")
    assert "shop" in hosts.first.shell("cat machines.csv")

    def keys():
        listed = json.loads(hosts.first.shell("vacnet key list --json"))["keys"]
        return {key["id"] for key in listed if key["role"] == "member"}

    for block in blocks_of(DOCS / "operating/maintenance.md"):
        if block.section != "Reboot all hosts":  # needs three hosts: see deploy/test_recipes.py
            hosts.do(block)
    (old,) = keys()
    assert len(re.findall(r"vac0\d +live", follow(hosts, "operating/keys.md"))) == 2
    assert old not in keys()


def commands_in_sentences():
    """Return the commands that the pages name outside their blocks; those that change the site come last."""
    prose = " ".join(" ".join(map(prose_of, MANUAL)).split())
    found = set(re.findall(r"`((?:vacnet|journalctl|apt-get|/opt/vacnet/bin/pip) [^`]+)`", prose))
    changes = ("vacnet stop", "vacnet peers remove", "vacnet config example")
    return sorted(found, key=lambda command: (command.startswith(changes), command))


@pytest.mark.timeout(2400)  # up to two months are simulated, and libvirt is installed
@pytest.mark.parametrize(
    "month",
    [
        pytest.param("{} --quick --set hours=24", id="a day"),
        pytest.param("{}", id="whole", marks=pytest.mark.fuzz),
    ],
)
def test_every_command_in_a_sentence_succeeds_on_a_working_site(hosts, month):
    machine, host = set_up_from_a_clone(hosts), hosts.second
    for block in blocks_of(DOCS / "grid-sites/virtual-machines.md"):
        host.do(block)
    host.shell("/opt/vacnet/bin/pip install ~/vacnet'[web]'; /opt/vacnet/bin/python -c 'import libvirt'")
    words = {
        "TARGET": "shop",
        "NAME": "shop",
        "HOST": "vac01.example.org",
        "FILE": "file.tar.gz",
        "MACHINE": machine,
        "vac02-01": machine,
        "machines NAME": f"machines {machine}",
        "wn02": "vac01.example.org",
        "logs train": "logs shop",
        "why worker": "why shop",
        "python manage.py migrate": "true",
    }
    around = {
        "vacnet space --web": "{} & curl --fail --retry 8 --retry-connrefused 127.0.0.1:8884; kill $!",
        "vacnet space --simulate queue-empties": IN_TERMINAL,
        "vacnet simulate month --set defaults.share_half_life_days=0 --compare": month,
        "vacnet health": "{} || [ $? = 1 ]",
        "vacnet health --space": "{} || [ $? = 1 ]",
        "vacnet drain --reason TEXT": "{}; vacnet undrain",  # a later command waits for all drains
        "vacnet config push --undo": "echo >>/etc/vacnet/conf.d/shop.toml; vacnet config push --yes\n{}",
        "vacnet logs shop --space --follow --tail 0": "timeout 10 {} || [ $? = 124 ]",
        # The factory does not announce that it has read the new setting.
        "vacnet alert test": f"{SET_ALERT_COMMAND}\nfor _ in $(seq 9); do {{}} && exit; sleep 3; done; false",
        "vacnet delivery run": "timeout 10 {} || [ $? = 124 ]",
        # This site's machines are processes. `libvirt/test_vm_screen.py` saves real screens.
        **{f"vacnet logs {name} --screen FILE": WITHOUT_SCREEN for name in ("MACHINE", "vac02-01")},
        # The pages only name these.
        **{f"vacnet {name}": "{} --help" for name in ("exec", "stop", "target restart")},
    }
    failed = {}
    for command in commands_in_sentences():
        if command.startswith("vacnet stop MACHINE"):  # the drain has ended the first machine
            until(lambda: running(host), 120, "a spare machine runs")
            words["MACHINE"] = running(host)[0]
        script = re.sub(rf"\b(?:{'|'.join(words)})\b", lambda found: words[found[0]], command)
        if (done := host.run(around.get(command, "{}").format(answered(script)))).returncode:
            failed[command] = done.stdout[-1000:]
    assert failed == {}
