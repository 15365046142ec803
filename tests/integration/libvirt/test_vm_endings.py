"""How virtual machines end that do not end by themselves, and what is reported."""

import asyncio
import os
import signal
import time
from pathlib import Path
from typing import Any

import pytest

from tests import codes
from tests.integration.faults.interrupted_removal import remove_until_deleted
from tests.integration.libvirt.vm_site import MIB, until
from vacnet.drivers.base import AwayError
from vacnet.drivers.engine import ENDED_FROM_OUTSIDE, PAUSED
from vacnet.drivers.libvirt import driver as libvirt_driver
from vacnet.drivers.libvirt.client import LibvirtClient
from vacnet.drivers.libvirt.status import LOST_BY_LIBVIRT, PANICKED, DomainList, State
from vacnet.machines.driver import UnavailableError
from vacnet.machines.machine import NEVER_STARTED, REBOOTED

pytestmark = [pytest.mark.engine("libvirt")]


async def running(site):
    """Return a driver with a machine that has begun and was seen."""
    driver = site.driver(network="user")
    spec = site.spec(site.sector())
    await driver.start(spec)
    await site.begun(spec)
    assert (await driver.list_machines())[spec.id].running
    return driver, spec


async def why(site, driver, spec):
    """Return why a machine was lost and how it failed, when it has ended, and forget it."""
    seen = await site.ended(driver, spec)
    # Another life of the factory says the same.
    assert _reasons((await site.driver(network="user").list_machines())[spec.id]) == _reasons(seen)
    await driver.remove(spec.id)
    assert site.domains() == {}
    return _reasons(seen)


class CutOff:
    """A connection to a libvirt that is killed as soon as it has listed its domains."""

    def __init__(self, connection, libvirt):
        self._connection = connection
        self._libvirt = libvirt

    def listAllDomains(self, flags):  # noqa: N802 (libvirt's name)
        listed: list[Any] = self._connection.listAllDomains(flags)
        self._libvirt.kill()
        return listed


def is_told_to_end(pid):
    """Return True if a stopped process has a pending SIGTERM."""
    lines = dict(line.split(":\t") for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return bool(int(lines["ShdPnd"], 16) & 1 << signal.SIGTERM - 1)


def half_started(libvirt, spec):
    """Return True if a machine has a QEMU that libvirt has not let run yet; that takes half a second."""
    file = libvirt.home / "run" / "qemu" / f"{spec.name}.xml"
    status = file.read_text() if file.exists() else ""
    return "reason='starting up'" in status and "pid='0'" not in status


def _reasons(seen):
    return seen.lost, seen.failed


async def test_a_killed_qemu_is_a_machine_that_failed_if_somebody_saw_it(site):
    driver, spec = await running(site)
    (pid,) = site.libvirt.emulators()
    os.kill(pid, signal.SIGKILL)
    log = f"see /var/log/libvirt/qemu/{spec.name}.log"
    seen = await site.ended(driver, spec)
    assert (seen.lost, str(log) in seen.failed) == ("", True)
    seen = (await site.driver(network="user").list_machines())[spec.id]
    away = f"QEMU exited while libvirt or the factory was down: {log}"
    assert _reasons(seen) == (away, "")


async def test_a_machine_that_somebody_destroyed_was_lost(site):
    driver, spec = await running(site)
    site.domain(spec).destroy()
    assert await driver.start(spec) == spec.uuid
    assert not (await driver.list_machines())[spec.id].running, "what has ended is not begun again"
    assert await why(site, driver, spec) == (ENDED_FROM_OUTSIDE, "")


def press_power_button(site, spec):
    site.domain(spec).shutdown()


def end_its_qemu(site, _spec):
    (pid,) = site.libvirt.emulators()
    os.kill(pid, signal.SIGTERM)


@pytest.mark.parametrize("tell", [press_power_button, end_its_qemu])
async def test_a_machine_that_somebody_else_stopped_is_lost(site, tell):
    driver, spec = await running(site)
    events = driver.events()
    await anext(events)  # it hears libvirt
    tell(site, spec)
    await anext(events)  # a factory looks at a machine when it hears of it
    assert _reasons(await site.ended(driver, spec)) == (ENDED_FROM_OUTSIDE, "")


async def test_a_machine_that_somebody_paused_is_ended_with_that_reason(site):
    driver, spec = await running(site)
    site.domain(spec).suspend()
    assert await why(site, driver, spec) == (PAUSED, "")


async def test_a_machine_whose_domain_somebody_took_away_is_gone(site):
    driver, spec = await running(site)
    site.domain(spec).destroy()
    site.domain(spec).undefine()
    assert spec.id not in await driver.list_machines()
    await driver.remove(spec.id)
    assert not (spec.directory / "root.qcow2").exists()


async def test_a_factory_that_is_killed_while_it_removes_a_machine_leaves_no_disk(site):
    driver, spec = await running(site)
    await driver.stop(spec.id, 0.0)
    assert (spec.directory / "root.qcow2").exists()
    await remove_until_deleted(driver, spec.id)
    assert site.domains() == {}
    assert not (spec.directory / "root.qcow2").exists()


@pytest.mark.slow
async def test_a_kernel_that_panics_ends_its_machine_with_that_reason(site):
    driver = site.driver(network="user")
    spec = site.linux("echo c >/proc/sysrq-trigger")
    await driver.start(spec)
    assert await why(site, driver, spec) == ("", PANICKED)


async def test_machines_outlive_a_libvirt_that_is_killed(site, libvirt):
    driver, spec = await running(site)
    changes = driver.events()
    (pid,) = libvirt.emulators()
    libvirt.kill()
    with codes.raises(UnavailableError, "libvirt.no-answer"):
        await driver.list_machines()  # by a connection that has just broken, or by none
    assert "`systemctl start libvirtd`" in (await driver.probe()).remedy
    with pytest.raises(UnavailableError):
        await driver.stop(spec.id, 0.0)
    libvirt.start()
    site.again()
    await anext(changes)
    assert (await driver.list_machines())[spec.id].running
    assert libvirt.emulators() == [pid]
    site.domain(spec).memoryStats()  # waits until libvirt has taken it back
    site.domain(spec).destroy()
    assert await why(site, driver, spec) == (ENDED_FROM_OUTSIDE, "")


async def test_a_machine_is_ended_also_while_libvirt_has_not_taken_it_back(site, libvirt):
    """libvirt then kills its QEMU at once, and afterwards refuses to destroy what does not run."""
    driver, spec = await running(site)
    (pid,) = libvirt.emulators()
    os.kill(pid, signal.SIGSTOP)  # so that it does not answer the next libvirt
    libvirt.kill()
    libvirt.start()
    site.again()
    assert (await driver.list_machines())[spec.id].running
    ending = asyncio.create_task(driver.stop(spec.id, 0.0))
    await until(lambda: is_told_to_end(pid), f"{spec.name} is told to end")
    os.kill(pid, signal.SIGCONT)
    await ending
    assert not (await driver.list_machines())[spec.id].running


async def test_an_end_while_libvirt_is_away_is_found_when_it_is_back(site, libvirt):
    driver, spec = await running(site)
    (pid,) = libvirt.emulators()
    libvirt.kill()
    os.kill(pid, signal.SIGKILL)
    await until(lambda: not libvirt.emulators(), "QEMU has ended")
    libvirt.start()
    site.again()
    seen = (await driver.list_machines())[spec.id]
    assert (seen.running, seen.lost.endswith(".log")) == (False, True)


async def test_a_machine_that_libvirt_does_not_find_again_leaves_no_qemu_and_is_not_to_blame(site, libvirt):
    driver, spec = await running(site)
    libvirt.kill()
    (libvirt.home / "run" / "qemu" / f"{spec.name}.xml").unlink()
    libvirt.start()
    site.again()
    seen = (await driver.list_machines())[spec.id]
    assert (seen.running, seen.lost, seen.ended_wall) == (False, LOST_BY_LIBVIRT, None)
    assert libvirt.emulators()
    await driver.remove(spec.id)
    await until(lambda: not libvirt.emulators(), "its QEMU has ended")


async def test_machines_stay_ours_if_libvirt_stops_during_a_listing(site, libvirt):
    _, spec = await running(site)
    domains, client = DomainList("f1"), LibvirtClient(libvirt.uri)
    with pytest.raises(AwayError):
        await client.ask(lambda connection: domains.refresh(CutOff(connection, libvirt)))
    libvirt.start()
    site.again()
    assert list(await client.ask(domains.refresh)) == [spec.id]
    client.close()


async def test_a_machine_that_a_killed_libvirt_was_starting_is_not_to_blame(site, libvirt):
    driver, spec = await running(site)
    await driver.stop(spec.id, 0.0)
    starting = asyncio.create_task(asyncio.to_thread(site.domain(spec).create))
    await until(lambda: half_started(libvirt, spec), f"{spec.name} has a QEMU and is not started")
    libvirt.kill()
    assert isinstance((await asyncio.gather(starting, return_exceptions=True))[0], Exception)
    libvirt.start()
    site.again()
    await until(lambda: not site.domain(spec).isActive(), "the next libvirt has ended it")
    lost, failed = _reasons((await site.driver(network="user").list_machines())[spec.id])
    # What libvirt says depends on how far its QEMU had come: a loaded host's has no monitor yet.
    assert ("libvirt" in lost, failed) == (True, "")


async def test_the_time_of_an_unseen_end_comes_from_the_machines_files(site):
    spec = site.spec(site.sector(0.2))
    await site.driver(network="user").start(spec)
    await until(lambda: not site.domain(spec).isActive(), f"{spec.name} has ended")
    since = time.time() + 0.5  # libvirt may have a last thing to do
    await until(lambda: time.time() > since, "a factory comes later")
    ended_wall = (await site.driver(network="user").list_machines())[spec.id].ended_wall
    assert ended_wall is not None
    assert spec.created_wall <= ended_wall < since


async def test_a_start_that_was_cut_off_before_the_machine_ran_is_reported(site):
    driver, spec = await running(site)
    xml = site.domain(spec).XMLDesc(0)
    await driver.stop(spec.id, 0.0)
    await driver.remove(spec.id)
    (spec.directory / "console.log").unlink()
    site.connection.defineXML(xml)
    seen = (await site.driver().list_machines())[spec.id]
    assert (seen.running, seen.lost) == (False, NEVER_STARTED)


async def test_more_memory_than_the_host_has_is_no_outcome_and_leaves_nothing(site):
    spec = site.spec(site.sector(), memory_bytes=1 << 46)
    with codes.raises(UnavailableError, "engine.cannot-start", "memory_per_processor"):
        await site.driver(network="user").start(spec)
    assert (site.domains(), site.images.held) == ({}, set())
    assert not (spec.directory / "root.qcow2").exists()


async def test_an_image_that_does_not_boot_is_no_outcome(site):
    image = site.root / "none.raw"
    image.write_bytes(bytes(MIB))
    image.chmod(0o644)
    with codes.raises(UnavailableError, "image.no-boot-sector"):
        await site.driver(network="user").start(site.spec(str(image)))
    assert (site.domains(), site.images.held) == ({}, set())


async def test_a_paused_machine_can_be_ended(site):
    driver, spec = await running(site)
    site.domain(spec).suspend()
    assert site.domain(spec).state()[0] == State.PAUSED
    await driver.stop(spec.id, 30.0)
    assert not (await driver.list_machines())[spec.id].running


async def test_a_machine_that_others_start_again_after_a_reboot_has_ended(site, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(libvirt_driver.processes, "boot_id", lambda: "earlier")
        before = site.driver(network="user")
    spec = site.spec(site.sector())
    await before.start(spec)
    await site.begun(spec)
    await before.close()
    site.domain(spec).destroy()
    site.domain(spec).create()  # as libvirt-guests does
    assert (await site.ended(site.driver(network="user"), spec)).lost == REBOOTED
