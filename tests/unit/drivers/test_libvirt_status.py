"""How a machine ended, from what libvirt says of its domain."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests import wording
from tests.unit.drivers.libvirt_samples import BOOT, off
from vacnet.drivers.engine import ENDED_FROM_OUTSIDE, STUCK_FILE, Stuck, read_stuck, write_stuck
from vacnet.drivers.libvirt import domain as libvirt_domain
from vacnet.drivers.libvirt.disks import touched_wall
from vacnet.drivers.libvirt.status import (
    BOOTED,
    SESSION_LOGS,
    DomainEvidence,
    Off,
    PauseReason,
    State,
    describe,
    find_stuck,
)
from vacnet.machines.machine import NEVER_STARTED, REBOOTED

RESTORED = 3
"""libvirt's reason of a domain that runs on from a saved state."""


def ending(reason, *, witnessed=True, **known):
    """Return why a domain was lost, and how it failed."""
    seen = describe(off(reason, witnessed=witnessed), DomainEvidence(**{"boot_id": BOOT, **known}))
    assert not seen.running
    return seen.lost, seen.failed


def test_a_guest_that_switched_itself_off_was_not_lost_and_did_not_fail():
    assert ending(Off.SHUT_DOWN) == ("", "")


def test_a_domain_of_an_earlier_boot_ended_with_the_host():
    assert ending(Off.CRASHED, boot_id="another") == (REBOOTED, "")


def test_a_domain_without_a_console_never_ran():
    assert ending(Off.UNKNOWN, has_console=False) == (NEVER_STARTED, "")
    assert ending(Off.UNKNOWN) == ("", "")
    assert not describe(off(Off.UNKNOWN), DomainEvidence(boot_id=BOOT, has_console=False)).began
    assert describe(off(Off.UNKNOWN), DomainEvidence(boot_id=BOOT)).began


def test_a_domain_whose_start_failed_unnoticed_never_ran():
    assert ending(Off.FAILED) == (NEVER_STARTED, "")


@pytest.mark.parametrize("reason", [Off.DESTROYED, Off.FROM_SNAPSHOT, Off.MIGRATED])
def test_what_others_ended_is_no_fault_of_its_own(reason):
    assert ending(reason) == (ENDED_FROM_OUTSIDE, "")


def test_one_that_somebody_shut_down_is_no_fault_of_its_own():
    assert ending(Off.SHUT_DOWN, shutdown_requested=True) == (ENDED_FROM_OUTSIDE, "")
    assert ending(Off.SHUT_DOWN, shutdown_requested=True, boot_id="another") == (REBOOTED, "")


def test_one_that_a_new_libvirt_ended_because_its_start_was_cut_off_is_not_to_blame():
    lost, failed = ending(Off.DAEMON)
    assert not failed
    wording.check(lost)


def test_a_crash_names_the_log_file():
    lost, failed = ending(Off.CRASHED)
    assert (lost, "/var/log/libvirt/qemu/wn01-03.example.org.log" in failed) == ("", True)
    assert "~/.cache/libvirt/qemu/log/wn01-03.example.org.log" in ending(Off.CRASHED, logs=SESSION_LOGS)[1]


def test_a_crash_that_nobody_saw_may_have_been_none():
    lost, failed = ending(Off.CRASHED, witnessed=False)
    assert ("/var/log/libvirt/qemu/wn01-03.example.org.log" in lost, failed) == (True, "")


def test_when_it_ended_is_what_its_files_say_if_we_were_not_there(tmp_path):
    assert touched_wall(tmp_path) is None
    (tmp_path / "root.qcow2").touch()
    known = DomainEvidence(boot_id=BOOT, ended_wall=touched_wall(tmp_path))
    assert describe(off(witnessed=False), known).ended_wall == (tmp_path / "root.qcow2").stat().st_ctime
    assert describe(off(), known).ended_wall is None
    assert describe(off(state=State.RUNNING, witnessed=False), known).ended_wall is None


def test_files_that_are_being_removed_give_no_time(tmp_path, monkeypatch):
    monkeypatch.setattr(Path, "exists", lambda _path: True)
    assert touched_wall(tmp_path) is None


def test_what_was_written_down_before_it_was_ended_stands(tmp_path):
    assert read_stuck(tmp_path) is None
    write_stuck(tmp_path, Stuck(failed="oops"))
    assert ending(Off.DESTROYED, stuck=read_stuck(tmp_path)) == ("", "oops")
    (tmp_path / STUCK_FILE).write_text("{")
    assert read_stuck(tmp_path) is None


@pytest.mark.parametrize(
    ("state", "reason", "failed"),
    [
        (State.CRASHED, 1, True),
        (State.PAUSED, PauseReason.IO_ERROR, True),
        (State.PAUSED, 10, True),
        (State.PAUSED, 99, True),
        (State.PAUSED, PauseReason.USER, False),
        (State.SUSPENDED, 0, False),
    ],
)
def test_a_machine_that_cannot_continue_has_a_reason(state, reason, failed):
    found = find_stuck(off(reason, state=state), BOOT)
    assert (bool(found.failed), bool(found.lost)) == (failed, not failed)
    wording.check(found.failed or found.lost)


@pytest.mark.parametrize("reason", ["MIGRATION", "SAVE", "DUMP", "SHUTTING_DOWN", "SNAPSHOT", "STARTING_UP"])
def test_a_pause_that_libvirt_ends_itself_passes(reason):
    assert find_stuck(off(PauseReason[reason], state=State.PAUSED), BOOT) is None
    assert find_stuck(off(state=State.RUNNING), BOOT) is None


def test_one_that_was_started_again_after_a_reboot_is_over_and_one_that_was_restored_goes_on():
    assert find_stuck(off(BOOTED, state=State.RUNNING), "another") == Stuck(lost=REBOOTED)
    assert find_stuck(off(RESTORED, state=State.RUNNING), "another") is None


def test_a_running_machine_is_seen_with_what_it_may_have():
    domain = off(state=State.RUNNING)
    carried = {**domain.labels, libvirt_domain.MEMORY: "4096"}
    seen = describe(replace(domain, labels=carried), DomainEvidence(boot_id=BOOT))
    assert (seen.running, seen.memory_limit_bytes, seen.reference) == (True, 4096, "u")
