"""The screens of real virtual machines: kept at a fault, and shown by `vacnet logs`."""

import asyncio
import os
import re
import shlex
import signal
import subprocess
import sys

import pytest

from tests.guest.screen import hanging_disk, rows_of_png
from tests.integration.libvirt.vm_site import MIB, PATIENCE_SECONDS
from tests.integration.libvirt.vm_space import vm_space
from tests.unit.cli.conftest import PROGRAM
from tools.waiting import until
from vacnet.api.answers import StopOrder
from vacnet.machines.spec import SCREEN

pytestmark = [pytest.mark.engine("libvirt")]

TEXT_ROWS = 400
"""The height of the BIOS's screen. Before a guest has set it up, QEMU shows a notice of 480 rows."""


def hanging_target(root, more=""):
    path = root / "hangs.raw"
    path.write_bytes(hanging_disk("Unable to mount the root file system").ljust(MIB, b"\0"))
    path.chmod(0o644)
    return {"hangs": f'root_image = "{path}"\nmemory_per_processor = "16 MiB"\ngrace_seconds = 1\n{more}'}


def shows_text(png):
    rows = rows_of_png(png)
    return len(rows) == TEXT_ROWS and len(set(rows)) > 1


def vacnet(root, *words):
    command = [sys.executable, "-c", PROGRAM, *words]
    return subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)


def first_machine(member, state):
    def found():
        return [one for one in member.client().machines(100).machines if one.state == state]

    until(lambda: bool(found()), PATIENCE_SECONDS, f"a machine is {state}")
    return found()[0]


def follow_the_note(root, member, machine):
    """Run the command that `vacnet logs` names, and return the picture."""
    note = vacnet(root, "logs", machine.id, "--socket", member.socket).stderr
    (command,) = re.findall("`vacnet (.*)`", note)
    vacnet(root, *shlex.split(command)).check_returncode()
    return (root / f"{machine.id}.png").read_bytes()


@pytest.mark.slow
def test_logs_leads_to_the_screen_of_a_machine_that_was_stopped_for_its_heartbeat(libvirt, inside, root):
    target = hanging_target(root, 'heartbeat_file = "heartbeat"\nfizzle_seconds = 5')
    with vm_space(root, libvirt, target) as stage:
        stage.space.start()
        (member,) = stage.members
        assert shows_text(follow_the_note(root, member, first_machine(member, "ended")))
        stage.rest()


@pytest.mark.slow
def test_logs_leads_to_the_screen_of_a_running_machine_but_not_after_an_ordinary_stop(libvirt, inside, root):
    with vm_space(root, libvirt, hanging_target(root)) as stage:
        stage.space.start()
        (member,) = stage.members
        machine = first_machine(member, "running")
        until(lambda: shows_text(follow_the_note(root, member, machine)), PATIENCE_SECONDS, "text is shown")
        stage.make_nothing_new()
        member.client().stop(machine.id, StopOrder(reason="a test"))
        first_machine(member, "ended")
        assert "screen" not in vacnet(root, "logs", machine.id, "--socket", member.socket).stderr
        assert vacnet(root, "logs", machine.id, "--screen", "x", "--socket", member.socket).returncode == 66


async def running(site):
    driver, spec = site.driver(network="user"), site.spec(site.sector())
    await driver.start(spec)
    await site.begun(spec)
    return driver, spec


async def test_the_screen_of_a_kernel_that_panics_is_kept(site):
    driver, spec = site.driver(network="user"), site.linux("echo c >/proc/sysrq-trigger")
    await driver.start(spec)
    await site.ended(driver, spec)
    await driver.remove(spec.id)
    assert shows_text((spec.directory / SCREEN).read_bytes())


async def test_the_screen_of_a_machine_that_never_asks_for_its_user_data_is_kept(site, monkeypatch):
    monkeypatch.setattr("vacnet.drivers.libvirt.driver.FIRST_REQUEST_SECONDS", 0.1)
    driver, spec = site.driver(network="own"), site.spec(site.sector(), user_data="/x")
    await driver.start(spec)
    await site.ended(driver, spec)
    assert rows_of_png((spec.directory / SCREEN).read_bytes())


async def test_only_the_factorys_user_can_read_a_kept_screen(site):
    driver, spec = await running(site)
    await driver.keep_screen(spec.id)
    assert (spec.directory / SCREEN).stat().st_mode & 0o777 == 0o600


async def test_a_repeated_stop_keeps_the_first_picture(site):
    driver, spec = await running(site)
    (spec.directory / SCREEN).write_bytes(b"first")
    await driver.keep_screen(spec.id)
    assert (spec.directory / SCREEN).read_bytes() == b"first"


async def test_a_cancelled_stop_leaves_no_picture(site):
    driver, spec = await running(site)
    await driver.keep_screen(spec.id)
    await driver.cancel_stop(spec.id)
    assert not (spec.directory / SCREEN).exists()


async def test_a_qemu_that_sends_no_picture_is_stopped_all_the_same(site):
    driver, spec = await running(site)
    (pid,) = site.libvirt.emulators()
    os.kill(pid, signal.SIGSTOP)
    async with asyncio.timeout(10.0):
        await driver.keep_screen(spec.id)
    await driver.stop(spec.id, 0.0)
    assert not (await driver.list_machines())[spec.id].running
