"""What bwrap hides, shows and ends."""

import os
import shutil
import signal

import pytest

from tests import codes
from tests.integration.process.process_site import Site, is_there, leads_to, token, until, with_argument
from vacnet.machines.driver import UnavailableError

only_bwrap = pytest.mark.parametrize(
    "sandbox", [pytest.param("bwrap", marks=pytest.mark.engine("bwrap"))], indirect=True
)


@only_bwrap
async def test_other_machines_and_private_places_of_the_host_are_not_there(site):
    other = site.spec("exit 0")
    (site.root / "vacnet.db").write_text("secret")
    listing = f"ls -A /home; ls -A /root; ls -A {site.root}; ls -A {site.root}/machines"
    spec = site.spec(f"{listing}; cat {other.directory}/user_data")
    await site.run(spec)
    assert site.console(spec).splitlines() == [
        "machines",
        spec.id,
        f"cat: {other.directory}/user_data: No such file or directory",
    ]


@only_bwrap
async def test_a_state_directory_is_reached_through_a_link_that_the_sandbox_hides(site):
    (site.root / "real").mkdir()
    (site.root / "link").symlink_to("real")  # in /tmp, of which the payload sees nothing
    site.root /= "link"
    spec = site.spec('echo "200 done" >"$JOBOUTPUTS/shutdown_message"; setsid sleep 300 >/dev/null &')
    await site.run(spec)
    assert (spec.directory / "joboutputs" / "shutdown_message").read_text() == "200 done\n"


@only_bwrap
async def test_only_its_own_places_can_be_written(site):
    places = (
        f"/ /usr /etc {site.root} {site.root}/machines $MACHINEFEATURES $JOBFEATURES $JOBOUTPUTS $HOME /tmp"
    )
    script = (
        f"for d in {places}; do touch $d/x 2>/dev/null && echo writable: $d; done; touch $0 && echo user_data"
    )
    spec = site.spec(script)
    await site.run(spec)
    directory = spec.directory
    writable = [
        line.removeprefix("writable: ") for line in site.console(spec).splitlines() if "writable" in line
    ]
    assert writable == [f"{directory}/joboutputs", f"{directory}/scratch", "/tmp"]  # noqa: S108 (the sandbox's own)


@only_bwrap
async def test_a_machine_has_its_own_name_processes_and_tmp(site):
    left = f"/tmp/left-{site.prefix}"  # noqa: S108 (the sandbox's own)
    spec = site.spec(
        f"hostname; ls /proc | grep -c '^[0-9]'; head -1 $0; cat $JOBFEATURES/x; echo x > {left}"
    )
    (spec.directory / "jobfeatures" / "x").write_text("y\n")
    await site.run(spec)
    name, processes, first, feature = site.console(spec).splitlines()
    assert name == "host-00.example.org"
    assert int(processes) < 8
    assert (first, feature) == ("#!/bin/sh", "y")
    assert (spec.directory / left.lstrip("/")).read_text() == "x\n"
    assert not is_there(left)


@only_bwrap
async def test_the_sandbox_dies_with_its_supervisor(site):
    word, driver = token(), site.driver()
    spec = site.spec(f"exec sleep {word}")
    supervisor = int((await driver.start(spec)).split(":")[0])
    await until(lambda: with_argument(word), "the payload sleeps")
    os.kill(supervisor, signal.SIGKILL)
    await until(lambda: not with_argument(word), "the payload is gone with its keeper")


@only_bwrap
async def test_the_network_of_the_host_stays(site):
    spec = site.spec("readlink /proc/self/ns/net /proc/self/ns/pid")
    await site.run(spec)
    network, processes = site.console(spec).split()
    assert network == leads_to("/proc/self/ns/net")
    assert processes != leads_to("/proc/self/ns/pid")


async def test_a_required_sandbox_that_is_missing_is_reported(root, monkeypatch):
    site = Site(root, "bwrap")
    monkeypatch.setenv("PATH", str(root))
    problem = await site.driver().probe()
    assert problem.code == "sandbox.required"
    with codes.raises(UnavailableError, "sandbox.required", "bubblewrap"):
        await site.driver().start(site.spec("exit 0"))
    auto = Site(root, "auto").driver()
    assert await auto.probe() is None
    assert auto.details[-1].code == "sandbox.missing"


async def test_a_failing_bwrap_is_reported_with_its_message(root, monkeypatch):
    broken = root / "bwrap"
    broken.write_text("#!/bin/sh\necho 'bwrap: setting up uid map: Permission denied' >&2\nexit 1\n")
    broken.chmod(0o755)
    monkeypatch.setenv("PATH", f"{root}:{os.environ['PATH']}")
    site = Site(root, "bwrap")
    assert "setting up uid map: Permission denied" in (await site.driver().probe()).text


@pytest.mark.engine("bwrap")
async def test_a_mount_that_goes_away_during_the_trial_does_not_cost_the_sandbox(root, monkeypatch):
    failure = 'bwrap: Unable to apply mount flags: remount "/newroot/mnt": No such file or directory'
    (root / "once").mkdir()
    (root / "once").chmod(0o777)
    (root / "bwrap").write_text(
        f"#!/bin/sh\nif mkdir {root}/once/failed; then echo '{failure}' >&2; exit 1; fi\n"
        f'exec {shutil.which("bwrap")} "$@"\n'
    )
    (root / "bwrap").chmod(0o755)
    monkeypatch.setenv("PATH", f"{root}:{os.environ['PATH']}")
    assert await Site(root, "bwrap").driver().probe() is None
    assert (root / "once" / "failed").exists()
