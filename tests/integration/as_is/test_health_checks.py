"""On each engine, a health check runs inside the worker, with no more rights, and leaves nothing behind."""

import asyncio
import os
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest

from tests.integration.as_is.engines import (
    APPTAINER,
    BWRAP,
    DOCKER,
    PLAIN,
    PODMAN,
    allow,
    machine,
    only_on,
    said,
    until_said,
)
from tests.integration.private.own_factory import TOP
from tests.integration.process.process_site import (
    NOBODY,
    Site,
    interpreter_for_nobody,
    token,
    until,
    with_argument,
)
from tools.engine import import_tiny_image
from vacnet.api.space import WorkerHealth
from vacnet.config.network import Network
from vacnet.drivers.docker import checks as docker_checks
from vacnet.machines.driver import CHECK_OUTPUT_BYTES, CheckResult, UnavailableError
from vacnet.machines.environment import SYSTEM_PATH

PATIENCE_SECONDS = 120.0
DESCRIBE = """id; pwd; hostname; echo "$GREETING $HOME $PATH $VACNET_MACHINE"; ulimit -f
grep -E '^(CapPrm|CapEff|CapAmb|NoNewPrivs|Seccomp):' /proc/self/status; cat /proc/self/cgroup
for kind in user mnt pid net ipc uts; do readlink /proc/self/ns/$kind; done"""
WAIT = "echo ready >>$JOBOUTPUTS/said; until [ -e $JOBOUTPUTS/end ]; do sleep 1; done"
OPTIONS = {"environment": {"GREETING": "hello"}, "working_directory": "/etc"}


async def _running(site, script=WAIT, **options):
    """Return a worker, and the driver of a factory that has adopted it."""
    spec = machine(site, script, command=("sh", "-c", ". $JOBOUTPUTS/worker"), **options)
    await site.driver().start(spec)
    await until_said(spec, "ready")
    return spec, site.driver()


async def _check(driver, spec, line, seconds=PATIENCE_SECONDS):
    return await driver.run_check(spec.id, ["/bin/sh", "-c", line], seconds)


async def _is_like_its_worker(site, **options):
    spec, driver = await _running(site, f"({DESCRIBE}) >$JOBOUTPUTS/said; {WAIT}", **OPTIONS, **options)
    result = await _check(driver, spec, DESCRIBE)
    assert (result.exit_code, result.output.splitlines()) == (0, said(spec)[:-1])
    assert "hello" in result.output


async def test_a_check_has_the_surroundings_and_rights_of_its_worker(site):
    await _is_like_its_worker(site)


async def in_own_site(root, sandbox, network):
    site = Site(Path(root), sandbox)
    try:
        await _is_like_its_worker(site, network=Network(network))
    finally:
        await site.close()


@pytest.mark.slow
@pytest.mark.engine("private-docker")
@pytest.mark.parametrize("uid", [0, NOBODY])
@pytest.mark.parametrize(
    "kind",
    [("bwrap", "private"), ("bwrap", "nat"), pytest.param(("apptainer", "nat"), marks=APPTAINER.marks)],
)
def test_so_it_has_in_a_private_network_and_under_a_factory_that_is_not_root(uid, kind):
    with tempfile.TemporaryDirectory(prefix="vn-") as name:
        root = Path(name)
        root.chmod(0o755)
        os.chown(root, uid, uid)
        module = "tests.integration.as_is.test_health_checks"
        program = f"import asyncio, {module} as here; asyncio.run(here.in_own_site(*{(name, *kind)}))"
        command = [*interpreter_for_nobody(root), "-c", program]
        subprocess.run(command, cwd=TOP, user=uid, group=uid, extra_groups=[], check=True)


def _set_in_image(image, variables):
    scripts = Path(image, ".singularity.d/env")
    scripts.mkdir(parents=True)
    (scripts / "10-docker2singularity.sh").write_text(f"export {variables}\n")
    for name in ("90-environment.sh", "99-base.sh", "99-runtimevars.sh"):
        (scripts / name).touch()


@only_on(PLAIN, BWRAP, APPTAINER)
@pytest.mark.parametrize("variables", [{}, {"PATH": "/usr/bin:/bin"}], ids=["default PATH", "own PATH"])
async def test_a_check_gets_the_variables_of_a_worker_that_has_lost_them(site, variables):
    if site.image:
        _set_in_image(site.image, f"PATH=/app:{SYSTEM_PATH} GREETING=no OF_IMAGE=yes")
    show = 'echo "$GREETING $OF_IMAGE $HOME $PATH $VACNET_MACHINE $JOBOUTPUTS"'
    lose = 'exec env -i /bin/sh -c "echo ready >>$JOBOUTPUTS/said; /bin/sleep 999; :"'
    environment = {"GREETING": 'it\'s "$$1"', **variables}
    spec, driver = await _running(site, f"{show} >$JOBOUTPUTS/said; {lose}", environment=environment)
    assert (await _check(driver, spec, show)).output.splitlines() == said(spec)[:1]


async def test_a_failure_has_its_exit_code_and_the_end_of_its_output(site):
    spec, driver = await _running(site)
    result = await _check(driver, spec, r"seq 50000 >&2; printf 'last \377' >&2; exit 3")
    assert (result.exit_code, result.output[-12:]) == (3, "50000\nlast \ufffd")
    assert len(result.output) == CHECK_OUTPUT_BYTES


async def test_a_missing_program_is_a_failure_that_names_it(site):
    spec, driver = await _running(site)
    result = await driver.run_check(spec.id, ["no-such-check"], PATIENCE_SECONDS)
    assert result.exit_code in {126, 127}
    assert "no-such-check" in result.output


async def _hangs_and_is_killed(site):
    spec, driver = await _running(site)
    number = token()
    line = f"(setsid sleep {number} &); sleep {number} & echo waiting; sleep {number}"
    assert await _check(driver, spec, line, seconds=5.0) == CheckResult(None, "waiting\n")
    assert with_argument(number) == []
    assert await _check(driver, spec, "true") == CheckResult(0, "")


async def test_a_check_that_hangs_is_killed_with_all_that_it_started(site):
    await _hangs_and_is_killed(site)


@only_on(DOCKER, PODMAN)
async def test_a_factory_that_cannot_see_containers_kills_a_check_through_the_engine(site, monkeypatch):
    monkeypatch.setattr(docker_checks, "cgroups_of", lambda *_: [])
    await _hangs_and_is_killed(site)


async def _begun(driver, spec):
    number = token()
    check = asyncio.create_task(_check(driver, spec, f"sleep {number}; true"))
    await until(lambda: with_argument(number))
    return check, number


async def test_a_check_that_is_no_longer_wanted_ends(site):
    spec, driver = await _running(site)
    check, number = await _begun(driver, spec)
    check.cancel()
    await asyncio.wait([check])
    await until(lambda: not with_argument(number), seconds=60)


@only_on(DOCKER, PODMAN)
async def test_the_next_factory_ends_a_check_that_was_left_running(site):
    spec, driver = await _running(site)
    check, number = await _begun(driver, spec)
    await _check(site.driver(), spec, "true")
    assert with_argument(number) == []
    await check


async def test_a_check_neither_holds_up_nor_outlives_its_worker(site):
    spec, driver = await _running(site)
    check, number = await _begun(driver, spec)
    allow(spec, "end")
    assert (await site.ended(driver, spec.id)).exit_code == 0
    await asyncio.gather(check, return_exceptions=True)
    assert with_argument(number) == []
    with pytest.raises(UnavailableError):
        await _check(driver, spec, "true")


@only_on(DOCKER)
async def test_a_check_that_the_engine_refuses_has_no_result(site):
    spec, driver = await _running(site)
    site.api.pause(spec.name)
    with pytest.raises(UnavailableError):
        await _check(driver, spec, "true")


@only_on(DOCKER)
async def test_the_verdict_of_an_images_own_check_is_listed(site):
    check = "HEALTHCHECK --interval=0.2s --retries=1 CMD cat /var/spool/joboutputs/well"
    image = import_tiny_image(site.api, "checked", [check])
    spec, driver = await _running(site, root_image=f"docker://{image}")

    async def last_check(verdict):
        async with asyncio.timeout(PATIENCE_SECONDS):
            while (found := (await driver.list_machines())[spec.id].image_check).verdict is not verdict:
                with suppress(TimeoutError):  # a factory also polls without an event
                    await asyncio.wait_for(anext(driver.events()), 0.1)
        return found.last

    assert "well" in (await last_check(WorkerHealth.UNHEALTHY)).output
    allow(spec, "well")
    assert await last_check(WorkerHealth.HEALTHY) == CheckResult(0, "")
