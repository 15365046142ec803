"""What a factory restores after a restart and after a reboot."""

import os
import sqlite3

import pytest
from msgspec.structs import replace

from tests.unit.record.record_samples import finish, machine
from vacnet.decide.host_failures import NOT_SUSPECTED, Suspicion
from vacnet.gossip.membership import MetMember
from vacnet.gossip.rows import BackoffWindow
from vacnet.record.schema import migrate
from vacnet.record.state import Clocks, save_suspicion, suspicions

WINDOW = BackoffWindow(number=7, opener="node2", opened_at=4_900.0, length_seconds=600.0, streak=2)


async def test_epochs_rise_with_every_start_and_are_not_under_wall_time(clocks, path):
    seen = []
    for wall in (1_800_000_000.9, 1_800_000_000.9, 1_700_000_000.0, 1_800_000_050.0):
        clocks.wall = wall
        record = await clocks.open(path)
        seen.append(await record.next_epoch())
        await record.close()
    assert seen == [1_800_000_000, 1_800_000_001, 1_800_000_002, 1_800_000_050]


async def test_an_epoch_raised_while_running_is_kept_and_a_lower_one_is_not(clocks, path):
    record = await clocks.open(path)
    await record.save_epoch(1_900_000_000)
    await record.save_epoch(5)
    await record.close()
    record = await clocks.open(path)
    assert await record.next_epoch() == 1_900_000_001
    await record.close()


async def _after(clocks, path, *, boot_id, wall_later, boot):
    record = await clocks.open(path)
    record.save_window("mandelbrot", WINDOW)
    await record.close()
    clocks.boot_id, clocks.boot = boot_id, boot
    clocks.wall += wall_later
    record = await clocks.open(path)
    kept = await record.windows(boot)
    await record.close()
    assert set(kept) == {"mandelbrot"}
    return kept["mandelbrot"]


@pytest.mark.parametrize("wall_later", [-90_000.0, 0.0, 60.0, 90_000.0])
async def test_in_the_same_boot_a_window_is_exact_whatever_wall_time_did(clocks, path, wall_later):
    kept = await _after(clocks, path, boot_id=clocks.boot_id, wall_later=wall_later, boot=5_060.0)
    assert kept == WINDOW


@pytest.mark.parametrize(
    ("wall_later", "age"),
    [(60.0, 160.0), (-90_000.0, 0.0), (90_000.0, 600.0)],
    ids=["clock right", "clock set back", "clock set forward"],
)
async def test_after_a_reboot_a_windows_age_is_taken_from_wall_time_and_clamped(
    clocks, path, wall_later, age
):
    kept = await _after(clocks, path, boot_id="another boot", wall_later=wall_later, boot=30.0)
    assert kept.age(30.0) == pytest.approx(age)
    assert (kept.identity, kept.length_seconds, kept.streak) == (WINDOW.identity, 600.0, 2)


async def test_the_newest_window_of_a_target_replaces_the_one_before(record):
    record.save_window("mandelbrot", WINDOW)
    record.save_window("mandelbrot", BackoffWindow(8, "node3", 4_950.0, 60.0, 1, open=True))
    record.save_window("idle", WINDOW)
    assert await record.windows(5_000.0) == {
        "mandelbrot": BackoffWindow(8, "node3", 4_950.0, 60.0, 1, open=True),
        "idle": WINDOW,
    }


async def test_members_settings_and_small_facts_survive_a_restart(clocks, path):
    members = (
        MetMember("a.example.org", ("192.0.2.1", 995)),
        MetMember("b.example.org", ("2001:db8::1", 996)),
    )
    files = (("vacnet.toml", b"[factory]\n"), ("conf.d/10-site.toml", b"\xff\x00"))
    record = await clocks.open(path)
    record.save_members([MetMember("gone", ("192.0.2.9", 1))])
    record.save_members(members)
    record.save_settings([("old.toml", b"")])
    record.save_settings(files)
    record.save_text("drain", "new disks")
    await record.close()
    record = await clocks.open(path)
    assert await record.members() == members
    assert await record.last_settings() == files
    assert await record.text("drain") == "new disks"
    record.save_text("drain", "")
    assert await record.text("drain") == ""
    await record.close()


async def test_a_small_fact_cannot_overwrite_what_the_record_keeps_for_itself(record):
    epoch = await record.next_epoch()
    record.save_text("epoch", "0")
    assert await record.next_epoch() == epoch + 1


async def test_a_new_record_is_empty(record):
    assert (record.rebuilt, record.problem) == (None, None)
    assert await record.machines(unfinished=False) == []
    assert await record.windows(5_000.0) == {}
    assert (await record.members(), await record.last_settings()) == ((), ())
    assert (await record.events(None, 10), await record.decision_at(2e12)) == ([], None)


ONE = Suspicion(count=2, since=100.0, until=22_000.0, failed=9.0, tried=10.0, rate=0.02)
KEPT = Clocks("boot1", boot=400.0, wall=1_000_000.0)


@pytest.fixture
def connection():
    made = sqlite3.connect(":memory:", isolation_level=None)
    migrate(made)
    save_suspicion(made, "work", ONE, KEPT)
    yield made
    made.close()


def test_in_the_same_boot_it_is_the_same_whatever_the_wall_clock_did(connection):
    assert suspicions(connection, Clocks("boot1", 9_000.0, 5.0)) == {"work": ONE}


@pytest.mark.parametrize(("passed", "left"), [(600.0, 21_000.0), (30_000.0, -8_400.0), (-50_000.0, 21_600.0)])
def test_after_a_reboot_as_much_is_left_as_wall_time_says(connection, passed, left):
    (kept,) = suspicions(connection, Clocks("boot2", 30.0, KEPT.wall + passed)).values()
    assert kept.until - 30.0 == pytest.approx(left)
    assert kept.until - kept.since == pytest.approx(ONE.until - ONE.since)
    assert (kept.count, kept.failed, kept.tried, kept.rate) == (2, 9.0, 10.0, 0.02)


def test_a_suspicion_that_has_ended_is_forgotten(connection):
    save_suspicion(connection, "work", NOT_SUSPECTED, KEPT)
    assert suspicions(connection, KEPT) == {}


async def test_a_record_that_is_closed_again_closes_nobody_elses_file(clocks, path):
    record = await clocks.open(path)
    await record.close()
    others = [os.open("/dev/null", os.O_RDONLY) for _ in range(8)]  # among them the number that the lock had
    await record.close()
    for other in others:
        os.close(other)  # fails if it is closed already


async def test_targets_that_are_gone_for_long_are_forgotten(clocks, path):
    """Each release of a pipe may name its targets anew."""
    record = await clocks.open(path)
    for name in ("gone", "offered", "lately", "running"):
        record.save_window(name, WINDOW)
        record.save_suspicion(name, Suspicion(1, 0.0, 9.0, 1.0, 1.0, 1.0))
    await record.create_machine(machine(1, target="gone"))
    await record.change_machine(machine(1).id, started_wall=clocks.wall)
    await record.finish_machine(machine(1).id, finish())
    await record.create_machine(machine(2, target="running"))
    clocks.wall += 31 * 86_400
    record.save_window("lately", replace(WINDOW, opened_at=clocks.boot))
    record.forget_targets({"offered"})
    assert (await record.windows(clocks.boot)).keys() == {"offered", "lately", "running"}
    assert (await record.suspicions(clocks.boot)).keys() == {"offered", "lately", "running"}
    assert await record.counts() == []
    assert len(await record.accounted_after(0, 9)) == 1  # for good
    await record.close()
