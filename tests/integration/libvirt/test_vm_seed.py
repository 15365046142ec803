"""Virtual machines with metadata on a CD-ROM: a small guest reads it, with a network and without."""

import pytest

from vacnet.config.model import Metadata
from vacnet.config.network import Network
from vacnet.drivers.libvirt import domain
from vacnet.machines.directory import read_message

pytestmark = [pytest.mark.engine("libvirt")]

SHOW = """
echo "serial: $serial."
echo "cards: $(ls /sys/class/net | tr '\\n' ' ')."
cat /seed/meta-data /seed/network-config
"""


async def run(site, script, **target):
    """Have a machine from its start to its end, and look at its seed disk in between."""
    driver = site.driver(network="user")
    spec = site.linux(SHOW + script, **target)
    await driver.start(spec)
    root, seed = ((spec.directory / name).stat() for name in ("root.qcow2", "seed.iso"))
    assert (seed.st_mode & 0o777, seed.st_uid) == (0o600, root.st_uid), "as its disk: QEMU's user's alone"
    seen = await site.ended(driver, spec)
    assert (seen.lost, seen.failed) == ("", ""), site.console(spec)
    assert "serial: ." in site.console(spec), "it is not led to HTTP"
    assert spec.uuid in site.console(spec)
    await driver.remove(spec.id)
    assert not (spec.directory / "seed.iso").exists()
    return spec, seen


@pytest.mark.slow
async def test_a_machine_without_a_network_reads_its_seed_disk_and_leaves_no_message(site):
    spec, seen = await run(site, "", network=Network.NONE)
    said = site.console(spec)
    assert "cards: lo ." in said
    assert '"config": "disabled"' in said
    assert '"wall_limit_secs"' in said, "its features are on the disk"
    assert not seen.labels.keys() & {domain.ADDRESS, domain.PORT, domain.MAC}
    assert list((spec.directory / "joboutputs").iterdir()) == []


@pytest.mark.slow
async def test_a_seed_disk_gives_the_address_for_uploads(site):
    leave = """
    base=$(sed -n 's,.*"joboutputs": "\\(.*\\)/joboutputs".*,\\1,p' /seed/meta-data)
    echo "200 all done" | put shutdown_message
    """
    spec, seen = await run(site, leave, metadata=Metadata.SEED)
    assert f":{seen.labels[domain.PORT]}/{spec.uuid}/joboutputs" in site.console(spec)
    assert read_message(spec.directory / "joboutputs") == b"200 all done\n", site.console(spec)
