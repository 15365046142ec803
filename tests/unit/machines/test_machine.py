"""What is known of one machine: its heartbeat, and how well it uses its processors."""

import pytest
from msgspec import structs

from vacnet.config.model import Target
from vacnet.machines.driver import Usage
from vacnet.machines.machine import NOT_CREATED, NOT_UPDATED, Heartbeat
from vacnet.machines.meter import RECENT_SECONDS, Meter

BEATING = Target(name="a", heartbeat_file="heartbeat", heartbeat_seconds=100, fizzle_seconds=600)


def _watch(stamps, *, until, target=BEATING, factory_started_at=0.0, gap=1):
    """Look every `gap` seconds; `stamps` says when the file is written. Return what was missed, and when."""
    heartbeat, stamp = Heartbeat(), None
    for now in range(0, until, gap):
        written = [at for at in stamps if at <= now]
        stamp = stamps[max(written)] if written else None
        heartbeat.update(stamp, float(now))
        if missed := heartbeat.missed(target, 0.0, factory_started_at, float(now)):
            return missed, now
    return "", until


def test_a_file_that_never_comes_is_missed_at_fizzle_seconds_and_not_before():
    assert _watch({}, until=2000) == (NOT_CREATED, 600)


def test_a_file_that_is_no_longer_written_is_missed_after_heartbeat_seconds():
    assert _watch({100: 1, 590: 2}, until=2000) == (NOT_UPDATED, 691)


def test_a_machine_that_beats_is_never_ended():
    assert _watch({at: at for at in range(50, 5000, 90)}, until=5000) == ("", 5000)


def test_with_heartbeat_seconds_0_the_file_need_only_be_there():
    target = structs.replace(BEATING, heartbeat_seconds=0)
    assert _watch({100: 1}, until=9000, target=target) == ("", 9000)
    assert _watch({}, until=9000, target=target) == (NOT_CREATED, 600)


def test_without_a_file_or_with_fizzle_seconds_0_there_is_no_rule():
    for change in ({"heartbeat_file": ""}, {"fizzle_seconds": 0}):
        assert _watch({}, until=9000, target=structs.replace(BEATING, **change)) == ("", 9000)


def test_nothing_is_missed_before_our_own_start_and_fizzle_seconds():
    assert _watch({}, until=3000, factory_started_at=1000.0) == (NOT_CREATED, 1600)


def test_a_suspended_host_has_looked_at_nothing():
    heartbeat = Heartbeat()
    for now in (1000.0, 1001.0, 5000.0, 5001.0):
        heartbeat.update(7, now)
        assert heartbeat.missed(BEATING, 0.0, 0.0, now) == ""


def test_a_stamp_in_the_future_is_no_heartbeat_that_lasts():
    far = 4_000_000_000_000_000_000
    assert _watch({100: far}, until=2000) == (NOT_UPDATED, 600)


def test_a_machine_of_a_factory_that_just_started_is_looked_for_before_it_is_missed():
    heartbeat = Heartbeat()
    heartbeat.update(None, 10_000.0)
    assert heartbeat.missed(BEATING, 0.0, 0.0, 10_000.0) == ""


def test_before_a_measurement_nothing_is_said():
    meter = Meter()
    assert (meter.efficiency(100.0, 4), meter.efficiency_recent(4)) == (None, None)
    meter.sample(Usage(), 150.0)  # an engine that cannot tell
    assert meter.efficiency(100.0, 4) is None


def test_a_measurement_counts_for_the_life_until_then_however_old_it_is():
    meter = Meter(cpu_seconds=20.0)
    assert meter.efficiency(100.0, 4) is None
    meter.sample(Usage(40.0, 1), 110.0)
    assert meter.efficiency(100.0, 4) == pytest.approx(1.0)
    assert meter.efficiency(110.0, 4) is None
    assert meter.efficiency(None, 4) is None


def test_of_late_forgets_what_was_before_and_life_does_not():
    meter, cpu = Meter(), 0.0
    for now in range(0, 7200, 30):
        cpu += 60.0 if now > 3600 else 0.0
        meter.sample(Usage(cpu, 1), float(now))
    assert meter.efficiency_recent(2) == pytest.approx(1.0)
    assert meter.efficiency(-30.0, 2) == pytest.approx(cpu / 7200 / 2)


def test_of_late_spans_no_more_than_its_time_however_often_it_is_measured():
    meter = Meter()
    for now in range(10_000):
        meter.sample(Usage(float(now), 1), float(now))
    assert meter._samples[-1][0] - meter._samples[0][0] <= RECENT_SECONDS + 1


def test_the_memory_in_use_is_that_of_the_last_measurement_and_unknown_if_that_has_failed():
    meter, seen = Meter(), []
    for usage in (Usage(1.0, 900), Usage(2.0, 300), Usage()):
        meter.sample(usage, 1.0)
        seen.append(meter.memory_bytes)
    assert seen == [900, 300, None]


def test_an_engine_that_lost_count_takes_nothing_back():
    meter = Meter()
    meter.sample(Usage(50.0, 7), 1.0)
    meter.sample(Usage(0.0, 9), 2.0)
    assert (meter.cpu_seconds, meter.memory_peak_bytes) == (50.0, 9)
