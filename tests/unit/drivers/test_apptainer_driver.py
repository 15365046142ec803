"""The command line of a container of Apptainer."""

from pathlib import Path

import pytest

from tests import wording
from tests.unit.drivers.spec_samples import sample_spec
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import ApptainerSettings
from vacnet.drivers.apptainer import driver
from vacnet.drivers.apptainer import images as images_of_apptainer
from vacnet.drivers.apptainer.images import ApptainerImages
from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.process.plan import EngineFolder
from vacnet.machines.driver import UnavailableError


@pytest.mark.parametrize(
    "stderr",
    [
        "write /tmp/x: no space left on device",
        "http: server gave HTTP response to HTTPS client",
        "x509: certificate signed by unknown authority",
        "tls: failed to verify certificate",
        "reading manifest: unauthorized",
        "incorrect username or password",
        "toomanyrequests",
        "dial tcp: i/o timeout",
        'exec: "mksquashfs": executable file not found in',
        "gremlins",
    ],
)
async def test_a_failed_pull_has_a_remedy_for_apptainer(tmp_path, stderr):
    program = tmp_path / "apptainer"
    program.write_text(f"#!/bin/sh\necho 'FATAL: {stderr}' >&2\nexit 255\n")
    program.chmod(0o755)
    images = ApptainerImages(tmp_path / "images", ApptainerSettings(), lambda _target, name: Path(name), None)
    target = Target(name="t", machine_model=Model.APPTAINER, root_image="docker://r.example.org/x:1")
    with wording.raises(UnavailableError, "image.pull-failed"):
        await images.ensure_image(target, str(program), HangSafeReader())


@pytest.mark.parametrize("program", ["apptainer", "singularity"])
async def test_each_program_gets_its_directories_in_its_own_variables(tmp_path, program):
    """A pull that works elsewhere seems to stand still, and is ended after ten minutes."""
    script, name = tmp_path / program, program.upper()
    script.write_text(f'#!/bin/sh\necho "${name}_TMPDIR ${name}_CACHEDIR" >"$3"\n')
    script.chmod(0o755)
    images = ApptainerImages(tmp_path / "images", ApptainerSettings(), lambda _target, name: Path(name), None)
    target = Target(name="t", machine_model=Model.APPTAINER, root_image="docker://r.example.org/x:1")
    made = await images.ensure_image(target, str(script), HangSafeReader())
    part = made.with_suffix(".part")
    assert made.read_text().split() == [str(part), f"{part}/cache"]
    command = driver.build_command(sample_spec(target, tmp_path), str(script), made)
    assert command.environment[f"{name}_TMPDIR"] == str(tmp_path / "unpacked")
    assert tmp_path / "unpacked" in command.folders


async def test_a_program_that_is_gone_is_no_full_disk(tmp_path):
    images = ApptainerImages(tmp_path / "images", ApptainerSettings(), lambda _target, name: Path(name), None)
    target = Target(name="t", machine_model=Model.APPTAINER, root_image="docker://r.example.org/x:1")
    with wording.raises(UnavailableError, "image.pull-file-error"):
        await images.ensure_image(target, "/none/apptainer", HangSafeReader())


async def test_an_image_in_an_unavailable_repository_gets_the_cvmfs_remedy(tmp_path, monkeypatch):
    monkeypatch.setattr(images_of_apptainer, "CVMFS", tmp_path)
    images = ApptainerImages(tmp_path / "images", ApptainerSettings(), lambda _target, name: Path(name), None)
    target = Target(name="t", machine_model=Model.APPTAINER, root_image=f"{tmp_path}/a.example.org/x.sif")
    with wording.raises(UnavailableError, "cvmfs.unavailable"):
        await images.ensure_image(target, "apptainer", HangSafeReader())


NO_ROOM = """WARNING: whatever
FATAL:   while extracting /image.sif: root filesystem extraction failed: extract command failed:

Write on output file failed because No space left on device
FATAL ERROR: writer: failed to write file
: exit status 1
"""


@pytest.mark.parametrize(
    ("console", "failed"),
    [
        (NO_ROOM, True),
        ("FATAL:   could not open image /x: no such file\n", True),
        ("FATAL: no events\ncleaning up\n", False),
        ("", False),
    ],
    ids=["no room", "no image", "a payload's own", "silent"],
)
def test_apptainers_reason_for_a_failed_start_is_reported(tmp_path, console, failed):
    (tmp_path / "console.log").write_text(console)
    folder = EngineFolder(tmp_path, {}, {}, None, {}, held=False)
    reason = driver._why_not_started(folder)
    assert bool(reason) is failed
    wording.check(reason)


@pytest.mark.parametrize(
    "kernel",
    [
        {"user/max_user_namespaces": "0\n"},
        {"user/max_user_namespaces": "9\n", "kernel/apparmor_restrict_unprivileged_userns": "1\n"},
        {},
    ],
    ids=["sysctl", "AppArmor", "unknown"],
)
async def test_without_user_namespaces_the_setting_that_forbids_them_is_named(monkeypatch, kernel):
    async def fail(*_):
        return "unshare failed: Operation not permitted"

    monkeypatch.setattr(driver.shutil, "which", lambda name: name)
    monkeypatch.setattr(driver, "try_command", fail)
    monkeypatch.setattr(
        "vacnet.drivers.process.processes.text", lambda path: kernel.get(path.removeprefix("/proc/sys/"), "")
    )
    with wording.raises(UnavailableError, "apptainer.no-namespaces"):
        await driver.find_program(None)


async def test_apptainer_works_where_only_programs_with_a_profile_get_user_namespaces(monkeypatch):
    """As on Ubuntu 24.04, where `unshare` has no AppArmor profile."""

    async def answer(command, _user):
        if command[0] == "unshare":
            return "unshare: write failed /proc/self/uid_map: Operation not permitted"
        return "FATAL:   container creation failed: mount hook function failure"

    monkeypatch.setattr(driver.shutil, "which", lambda name: f"/usr/bin/{name}")
    monkeypatch.setattr(driver, "try_command", answer)
    assert await driver.find_program(None) == "/usr/bin/apptainer"
