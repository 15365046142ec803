"""The pages that set up and run a site work as written, from two hosts that have only Debian."""

import json
import re
from dataclasses import replace

import pytest

from tests.integration.pages.blocks import MANUAL, Block, blocks_of, prose_of
from tests.integration.pages.debian_hosts import DebianHosts
from tools.space.space import CHECKOUT

pytestmark = [pytest.mark.slow, pytest.mark.engine("nspawn"), pytest.mark.timeout(1200)]

DOCS = CHECKOUT / "docs"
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


def start_long_job(hosts):
    """Start a job on the second host, and return the id of its machine."""
    hosts.first.shell("vacnet space --until idle --timeout 170; vacnet drain --reason test")
    hosts.first.shell("/opt/workers/bin/rq enqueue --timeout 9999 os.system 'echo long job; sleep 9999'")
    hosts.second.wait_for("vacnet logs vac02-00.example.org", "\nlong job")
    return running(hosts.second)[0]


def running(host):
    machines = json.loads(host.shell("vacnet machines --json"))["machines"]
    return [one["id"] for one in machines if one["ended"] is None]


def test_the_first_jobs_run_on_both_hosts_and_a_later_one_outlives_an_upgrade(hosts):
    follow(hosts, "first-job.md")
    jobs = 2 * int(hosts.first.shell("nproc"))
    hosts.first.wait_for("redis-cli -u $RQ_REDIS_URL zcard rq:finished:default", f"(?m)^{jobs}$")

    process = "systemctl show --property MainPID vacnet"
    machine, factory = start_long_job(hosts), hosts.second.shell(process)
    follow(hosts, "upgrade.md", "From a clone")
    assert hosts.second.shell(process) != factory
    assert machine in running(hosts.second)


def test_a_site_is_set_up_and_maintained_as_the_guide_says(hosts):
    # What comes through ssh cannot reach this machine's network.
    hosts.second.shell("apt-get update && apt-get install --yes --download-only python3-venv bubblewrap")
    follow(hosts, "guide.md")
    assert "greetings" in hosts.second.shell("cat /etc/vacnet/files/hello/hello.sh")
    follow(hosts, "upgrade.md", "With the package")
    assert hosts.second.shell("vacnet peers check").count("● yes") == 1
    explained = follow(hosts, "troubleshooting.md")
    assert "`vacnet why hello --full`" in explained
    assert "\nSpace " in explained
    follow(hosts, "accounting.md")
    assert "hello" in hosts.first.shell("cat machines.csv")

    def keys():
        listed = json.loads(hosts.first.shell("vacnet key list --json"))["keys"]
        return {key["id"] for key in listed if key["role"] == "member"}

    (old,) = keys()
    printed = {}
    for block in blocks_of(DOCS / "maintenance.md"):
        if block.section == "Reboot all hosts":  # needs three hosts: see deploy/test_recipes.py
            continue
        text = answered(block.text)
        printed[block.section] = printed.get(block.section, "") + hosts.do(replace(block, text=text))
    assert len(re.findall(r"vac0\d +live", printed["A read-only key"])) == 2
    assert "`vacnet undrain`" in printed["Remove a host"], "the drain was waited for"
    assert old not in keys()
    assert "vac02" not in hosts.first.shell("vacnet factories")
    assert not (hosts.second.root / "etc/vacnet").exists()


def commands_in_sentences():
    """Return the commands that the pages name outside their blocks; those that change the site come last."""
    prose = " ".join(" ".join(map(prose_of, MANUAL)).split())
    found = set(re.findall(r"`((?:vacnet|journalctl|apt-get|/opt/vacnet/bin/pip) [^`]+)`", prose))
    changes = ("vacnet stop", "vacnet peers remove", "vacnet config example")
    return sorted(found, key=lambda command: (command.startswith(changes), command))


@pytest.mark.timeout(2400)  # two months are simulated, and libvirt is installed
def test_every_command_in_a_sentence_succeeds_on_a_working_site(hosts):
    follow(hosts, "first-job.md")
    host = hosts.second
    for block in blocks_of(DOCS / "virtual-machines.md"):
        host.do(block)
    host.shell("/opt/vacnet/bin/pip install ~/vacnet'[web]'; /opt/vacnet/bin/python -c 'import libvirt'")
    words = {
        "TARGET": "rq",
        "NAME": "rq",
        "shop": "rq",
        "HOST": "vac01.example.org",
        "FILE": "file.tar.gz",
        "MACHINE": start_long_job(hosts),
    }
    around = {
        "vacnet space --web": "{} & curl --fail --retry 8 --retry-connrefused 127.0.0.1:8884; kill $!",
        "vacnet space --simulate queue-empties": IN_TERMINAL,
        "vacnet health": "{} || [ $? = 1 ]",
        "vacnet health --space": "{} || [ $? = 1 ]",
        "vacnet drain --reason TEXT": "{}; vacnet undrain",  # a later command waits for all drains
        "vacnet config push --undo": "echo >>/etc/vacnet/conf.d/rq.toml; vacnet config push --yes\n{}",
        "vacnet stop": "{} --help",  # the pages only name these two
        "vacnet target restart": "{} --help",
    }
    failed = {}
    for command in commands_in_sentences():
        script = re.sub("|".join(words), lambda found: words[found[0]], command)
        if (done := host.run(around.get(command, "{}").format(answered(script)))).returncode:
            failed[command] = done.stdout[-1000:]
    assert failed == {}
