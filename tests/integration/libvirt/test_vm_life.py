"""A virtual machine's life: it boots, gets its identity, leaves a message and ends without a trace."""

import os

import pytest
from msgspec.structs import replace

from tests import codes
from tests.integration.libvirt.vm_site import PATIENCE_SECONDS, until
from vacnet.config.engines import Model
from vacnet.drivers.libvirt import domain
from vacnet.drivers.process import processes
from vacnet.machines.directory import read_message, write_token
from vacnet.machines.driver import NameTakenError

pytestmark = [pytest.mark.engine("libvirt")]

WORK = """
echo "told to be $(get /latest/meta-data/instance-id)"
get /machinefeatures/total_cpu | put cpus
get /jobfeatures/job_id | put job
get /credentials/token | put token
until [ "$(get /credentials/token)" = second ]; do sleep 0.2; done
echo '200 all done' | put shutdown_message
"""
GB = 10**9


def words_of(home, name):
    return (home / "joboutputs" / name).read_text().strip()


@pytest.mark.parametrize(
    ("model", "network"),
    [
        # The space of both kinds has these too, on one network of each kind.
        pytest.param(Model.CERNVM3, "own", marks=pytest.mark.slow),
        (Model.VM, "user"),
    ],
)
async def test_a_machine_gets_its_identity_and_leaves_a_shutdown_message(site, model, network):
    driver = site.driver(network=network)
    assert await driver.probe() is None
    spec = site.linux(WORK, machine_model=model, disk_bytes=GB, token=b"first")
    assert await driver.start(spec) == spec.uuid
    assert await driver.start(spec) == spec.uuid
    assert set(site.domains()) == {spec.name}
    carried = (await driver.list_machines())[spec.id].labels
    assert (carried["vacnet.factory"], carried["vacnet.name"]) == ("f1", spec.name)
    assert (domain.PORT in carried) == (network == "user")

    await until((spec.directory / "joboutputs/token").exists, "it has said its token")
    assert words_of(spec.directory, "token") == "first"
    write_token(spec, b"second")
    seen = await site.ended(driver, spec)
    assert (seen.lost, seen.failed) == ("", ""), site.console(spec)
    assert f"told to be {spec.uuid}" in site.console(spec)
    assert read_message(spec.directory / "joboutputs") == b"200 all done\n", site.console(spec)
    assert words_of(spec.directory, "cpus") == "1"
    assert words_of(spec.directory, "job") == spec.uuid

    await driver.remove(spec.id)
    await driver.remove(spec.id)
    assert (await driver.list_machines(), site.domains(), site.images.held) == ({}, {}, set())
    assert not {path.name for path in spec.directory.iterdir()} & {"root.qcow2", "root.raw", "stuck.json"}


async def test_stopping_a_machine_presses_its_power_button(site):
    driver = site.driver(network="user")
    spec = site.spec(site.sector())
    await driver.start(spec)
    await site.begun(spec)
    await driver.stop(spec.id, PATIENCE_SECONDS)
    seen = (await driver.list_machines())[spec.id]
    assert (seen.running, seen.lost, seen.failed) == (False, "", "")
    assert seen.usage.cpu_seconds > 0
    assert seen.usage.memory_bytes > 0


async def test_a_machine_that_ignores_the_request_is_killed_after_its_grace_period(site):
    driver = site.driver(network="user")
    spec = site.spec(site.sector())
    await driver.start(spec)  # still in its BIOS, which knows no button
    await driver.stop(spec.id, 0.0)
    assert not (await driver.list_machines())[spec.id].running


async def test_another_factory_sees_adopts_and_touches_nothing_of_this_one(site):
    mine, other = site.driver(network="user"), site.driver("f2", network="user")
    spec = site.spec(site.sector())
    await mine.start(spec)
    assert await other.probe() is None
    await other.start(site.spec(site.sector(), factory="f2"))
    assert list(await mine.list_machines()) == [spec.id]
    assert spec.id not in await other.list_machines()
    await other.stop(spec.id, 0.0)
    await other.remove(spec.id)
    assert (await mine.list_machines())[spec.id].running


async def test_a_foreign_domain_keeps_its_name(site):
    spec = site.spec(site.sector())
    site.connection.defineXML(
        f"<domain type='qemu'><name>{spec.name}</name><memory unit='MiB'>16</memory>"
        "<os><type arch='x86_64' machine='pc'>hvm</type></os></domain>"
    )
    with codes.raises(NameTakenError, "name.foreign", "`virsh domrename"):
        await site.driver(network="user").start(spec)
    assert set(site.domains()) == {spec.name}
    assert site.images.held == set()


@pytest.mark.parametrize("exists", [True, False])
async def test_a_machine_is_pinned_to_its_cpus_or_runs_unpinned_if_they_are_gone(site, exists):
    own, driver = os.sched_getaffinity(0), site.driver(network="user")
    spec = replace(site.spec(site.sector()), cpus=(max(own) if exists else 4095,))
    await driver.start(spec)
    await site.begun(spec)
    (qemu,) = processes.find_living("cmdline", f"guest={spec.name}".encode())
    assert os.sched_getaffinity(qemu.pid) == ({max(own)} if exists else own)
