"""The Debian package, as an admin meets it: upgraded, stopped, rebooted, cut from its power, removed.

The package is installed when the guest's disk is made (`tests.guest.packaged`). The tests share the guest, in
their order: each begins with a factory that runs.
"""

import csv
import json
import re

import pytest

from tests.guest.packaged import LATER, packaged_image
from tests.guest.systemd import booted, says
from tools.waiting import until
from vacnet.api.conditions import SHUTTING_DOWN

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(2400, func_only=True),  # an emulated processor, and perhaps a guest to build
    pytest.mark.engine("systemd"),
]

PATIENCE_SECONDS = 600.0
SETTINGS = """
[targets.worker]
target_share = 1
machine_model = "process"
user_data = "/etc/vacnet/files/worker"
max_machines_per_factory = 1
memory_per_processor = "64 MiB"
fizzle_seconds = 600
backoff_seconds = 1

[factory]
processors = 2
overload_per_processor = 1000     # an emulated processor is always busy
memory_free_min = "0 MiB"

[runtimes.process]
process_user = "vacpayload"
"""
QUICK = """
[targets.quick]
target_share = 1
machine_model = "process"
user_data = "/etc/vacnet/files/quick"
max_machines_per_factory = 1
memory_per_processor = "64 MiB"
fizzle_seconds = 1
backoff_seconds = 1
"""
CLOUD = """
state_directory = "/var/lib/vacnet-cloud"

[space]
name = "cloud.example.org"
listen = "127.0.0.1:8886"
key_file = "/etc/vacnet/space.key"

[runtimes.openstack]
cloud = "project"                 # the guest has none, and the factory waits for it
"""
UNITS = "/etc/systemd/system"
FILES = {
    "/etc/vacnet-cloud/vacnet.toml": CLOUD,
    f"{UNITS}/vacnet-cloud.service.d/test.conf": "[Service]\nTimeoutStartSec=600\nWatchdogSec=180\n",
    "/etc/vacnet/conf.d/targets.toml": SETTINGS,
    "/etc/vacnet/files/worker": "#!/bin/sh\nexec sleep infinity\n",
    "/etc/vacnet/files/quick": '#!/bin/sh\necho "200 done" >"$JOBOUTPUTS/shutdown_message"\n',
    f"{UNITS}/vacnet.service.d/test.conf": """[Service]
TimeoutStartSec=600
WatchdogSec=180
ExecStart=
ExecStart=/usr/bin/vacnet run --log json
""",
}
NEWER_RECORD = """import sqlite3
with sqlite3.connect("/var/lib/vacnet/vacnet.db") as record:
    print(record.execute("PRAGMA user_version").fetchone()[0])
    record.execute("PRAGMA user_version = {version}")
"""


@pytest.fixture(scope="module")
def host():
    """Return a guest where the factory of the installed package runs."""
    with booted(packaged_image()) as guest:
        says(guest, "vacnet config init --space vac.example.org")
        for place, text in FILES.items():
            says(guest, f"mkdir -p $(dirname {place}) && cat >{place} <<'END'\n{text}END")
        says(
            guest, "chmod 755 /etc/vacnet/files/* && systemctl daemon-reload && systemctl enable --now vacnet"
        )
        yield guest


def machines(host):
    """Return all machines by their ids; none while no factory answers."""
    answer = host.run("vacnet machines --json --ended 1000", seconds=PATIENCE_SECONDS)
    return {one["id"]: one for one in json.loads(answer.output)["machines"]} if answer.code == 0 else {}


def messages(host):
    """Return what the machines that have ended said last."""
    return {name: one["message"] for name, one in machines(host).items() if one["outcome"]}


def workers(host, other_than=frozenset()):
    """Return the machines of `worker` that run, once there are any.

    After a boot, lost machines are listed until the factory has read their ends.
    """
    found = set()

    def look():
        there = machines(host)
        found.clear()
        found.update(name for name in there if "worker" in name and there[name]["state"] == "running")
        return bool(found - other_than)

    try:
        until(look, PATIENCE_SECONDS, "a worker runs")
    except TimeoutError as error:
        error.add_note(host.run("vacnet why worker --full; vacnet events", seconds=PATIENCE_SECONDS).output)
        raise
    return found


def cloud_unit(host, name):
    """Return a property of the cloud's unit."""
    return says(host, f"systemctl show --property={name} --value vacnet-cloud")


def test_a_long_answer_of_the_guest_arrives_whole(host):
    assert says(host, "seq 50000").split() == [str(number) for number in range(1, 50001)]


def test_the_unit_for_a_cloud_is_not_enabled_and_starts_the_packaged_program(host):
    assert (cloud_unit(host, "UnitFileState"), cloud_unit(host, "ActiveState")) == ("disabled", "inactive")
    says(host, "systemctl start vacnet-cloud")
    says(host, f"vacnet files vacnet-cloud.service | cmp - {cloud_unit(host, 'FragmentPath')}")


def test_an_upgrade_ends_no_machine_restarts_a_copied_unit_and_names_a_broken_one(host):
    before = workers(host)
    copy, broken = f"{UNITS}/vacnet-cloud.service", f"{UNITS}/vacnet-cloud-two.service"
    says(host, f"vacnet files vacnet-cloud.service >{copy} && systemctl enable --now vacnet-cloud")
    says(host, f"sed s,/usr/bin/,/usr/local/bin/, {copy} >{broken}")
    said = says(host, f"dpkg --install /root/{LATER}")
    assert workers(host) == before
    environment = says(host, "readlink /usr/lib/vacnet/environment")
    assert environment in says(host, f"cat /proc/{cloud_unit(host, 'MainPID')}/cmdline")
    assert set(re.findall(r"vacnet[\w-]*\.service", said)) == {"vacnet-cloud-two.service"}
    assert says(host, "systemctl show --property=ActiveState --value vacnet-cloud-two") == "inactive"
    says(host, f"systemctl disable --now vacnet-cloud && rm {copy} {broken} && systemctl daemon-reload")


def test_a_stopped_factory_leaves_machines_to_the_next(host):
    before = workers(host)
    says(host, "systemctl stop vacnet")
    says(host, "pgrep --uid vacpayload sleep")
    says(host, "systemctl start vacnet")
    assert workers(host) == before


def test_a_reboot_ends_machines_and_a_drain_until_then(host):
    before = workers(host)
    says(host, "vacnet drain --reason firmware --until-reboot")
    host.reboot("systemctl reboot")
    assert workers(host, other_than=before).isdisjoint(before)
    assert messages(host) == dict.fromkeys(before, f"100 {SHUTTING_DOWN}")


def test_a_power_cut_loses_no_outcome_and_no_drain(host):
    before = workers(host)
    says(host, f"cat >/etc/vacnet/conf.d/quick.toml <<'END'{QUICK}END")
    says(host, "sync /etc/vacnet/conf.d/quick.toml")  # or the power cut may leave it empty
    until(lambda: "200 done" in messages(host).values(), PATIENCE_SECONDS, "a quick one has ended")
    ended = messages(host)
    says(host, "vacnet drain --reason disk")
    host.cut_power()
    host.boot()
    until(lambda: machines(host), PATIENCE_SECONDS, "the factory answers")
    after = messages(host)
    assert after.items() >= ended.items()
    assert after.keys() >= before
    counted = csv.DictReader(says(host, "vacnet accounting --by machine --format csv").splitlines())
    begun = [(one["name"], one["started"]) for one in counted]
    assert len(begun) == len(set(begun)) >= len(ended)
    assert "disk" in says(host, "vacnet why worker")
    says(host, "vacnet undrain")
    assert workers(host, other_than=before).isdisjoint(before)


def test_the_journal_has_the_log_as_json(host):
    before = workers(host)
    lines = says(host, "journalctl --boot --unit vacnet --output cat --grep '^{'").splitlines()
    started = [one for one in map(json.loads, lines) if one["event"] == "machine.started"]
    assert before <= {one["id"] for one in started}
    assert {"timestamp", "level", "machine", "target"} <= started[0].keys()


def test_on_a_full_disk_an_end_is_recorded_and_nothing_starts(host):
    (worker,) = workers(host)
    says(host, "rm -f /etc/vacnet/conf.d/quick.toml")
    host.run("cat /dev/zero >/filler", seconds=PATIENCE_SECONDS)  # it fails when the disk is full
    says(host, "test $(df --output=avail / | tail -n 1) = 0")
    says(host, f"vacnet stop {worker} --reason tidying")
    until(lambda: worker in messages(host), PATIENCE_SECONDS, "its end is recorded")
    assert "disk" in says(host, "vacnet why worker")
    assert not any(one["state"] == "running" for one in machines(host).values())
    says(host, "rm /filler")
    assert worker not in workers(host)


def test_an_older_package_refuses_the_record_of_a_later_one(host):
    before = workers(host)
    says(host, "systemctl stop vacnet")
    known = says(host, f"python3 - <<'END'\n{NEWER_RECORD.format(version=999)}END")
    refused = host.run("vacnet run", seconds=PATIENCE_SECONDS)
    assert refused.code != 0
    assert "vacnet.db" in refused.output
    assert "Traceback" not in refused.output
    says(host, f"python3 - <<'END'\n{NEWER_RECORD.format(version=known)}END")
    says(host, "systemctl start vacnet")
    assert workers(host) == before


def test_a_factory_that_hangs_is_started_again(host):
    before = workers(host)
    hung = says(host, "systemctl show --property=MainPID --value vacnet")
    says(host, f"kill -STOP {hung}")
    until(lambda: host.run(f"test -e /proc/{hung}").code, PATIENCE_SECONDS, "systemd has ended it")
    assert workers(host) == before


def test_removal_keeps_settings_and_a_purge_deletes_them(host):
    says(host, "systemctl enable --now vacnet-cloud")
    said = says(host, "dpkg --remove vacnet")
    assert re.findall(r"--config ([\w/-]+)", said) == ["/etc/vacnet-cloud"]  # how to delete its servers
    assert cloud_unit(host, "MainPID") == "0"
    says(host, f"test ! -L {UNITS}/multi-user.target.wants/vacnet-cloud.service")
    assert host.run("command -v vacnet").code != 0
    says(host, "test -s /etc/vacnet/space.key && test -s /var/lib/vacnet/vacnet.db")
    says(host, "dpkg --purge vacnet")
    says(host, "test ! -e /etc/vacnet && test ! -e /var/lib/vacnet")
    says(host, "test -s /etc/vacnet-cloud/vacnet.toml && test -s /var/lib/vacnet-cloud/vacnet.db")
