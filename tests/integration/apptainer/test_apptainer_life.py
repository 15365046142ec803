"""What containers of Apptainer have beside a tree of processes: an image, their own places, failed starts."""

import asyncio

import pytest

from tests import codes
from tests.integration.process.process_site import is_there
from vacnet.machines.driver import UnavailableError

pytestmark = pytest.mark.engine("apptainer")


SEES = """env; pwd; id -u; hostname; ps | grep -c .
cat $MACHINEFEATURES/total_cpu; echo; echo kept > /srv/out/file; echo x > /var/tmp/file
touch /here || echo read-only; ls /work 2>/dev/null
echo '200 ok' > $JOBOUTPUTS/shutdown_message"""


async def test_a_payload_finds_the_places_of_vac_and_nothing_of_the_host(site, monkeypatch):
    monkeypatch.setenv("SECRET", "of the factory")
    spec = site.spec(SEES, tmp_binds=("/srv/out",))
    status = await site.run(spec)
    said = site.console(spec).splitlines()
    assert status.exit_code == 0
    assert {"MACHINEFEATURES=/tmp/machinefeatures", "JOBOUTPUTS=/tmp/joboutputs", "HOME=/home/payload"} <= {
        *said
    }
    assert f"VACNET_MACHINE={spec.id}" in said
    assert not [
        line for line in said if "SECRET" in line or (str(site.root) in line and "CONTAINER" not in line)
    ]
    assert {"/tmp", "host-00.example.org", "1", "read-only"} <= {*said}  # noqa: S108 (inside the container)
    assert (spec.directory / "joboutputs/shutdown_message").read_text() == "200 ok\n"


async def test_an_image_that_is_one_file_runs_and_leaves_no_process(site):
    file = site.root / "image.sif"
    building = await asyncio.create_subprocess_exec("apptainer", "--quiet", "build", str(file), site.image)
    assert await building.wait() == 0
    assert (await site.run(site.spec("exit 4", root_image=str(file)))).exit_code == 4


@pytest.mark.parametrize(
    ("command", "words"), [("/no/such", "/no/such"), ("/etc/passwd", "ermission denied")]
)
async def test_a_failed_start_is_reported_with_apptainers_message(site, command, words):
    status = await site.run(site.spec("", command=command))
    assert words in status.failed
    assert "FATAL" not in status.failed


async def test_a_missing_image_is_no_outcome_and_leaves_nothing(site):
    driver, spec = site.driver(), site.spec("exit 0", root_image="/no/such.sif")
    with codes.raises(UnavailableError, "image.unreadable", "/no/such.sif"):
        await driver.start(spec)
    assert await driver.list_machines() == {}
    assert not is_there(spec.directory / "engine")


async def test_a_directory_of_the_host_can_be_elsewhere_and_read_only(site):
    (site.root / "data").mkdir()
    (site.root / "data" / "set").write_text("numbers\n")
    spec = site.spec("cat /data/set; touch /data/new || echo refused", mounts=(f"{site.root}/data:/data:ro",))
    await site.run(spec)
    said = site.console(spec).splitlines()
    assert (said[0], said[-1]) == ("numbers", "refused")
