"""The options that workers bring from Compose have Compose's meaning, on each engine that has them."""

import os
import socket
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests import wording
from tests.integration.as_is.engines import (
    APPTAINER,
    BWRAP,
    DOCKER,
    PODMAN,
    machine,
    only_on,
    said,
    until_said,
)
from tests.integration.as_is.exec_host import Host
from tests.integration.as_is.test_commands import image_with_dockerfile
from tests.integration.as_is.test_one_signal import WORKER
from tools.waiting import eventually
from vacnet.drivers.docker.named_objects import find_missing_objects
from vacnet.drivers.docker.status import parse_container
from vacnet.machines.driver import UnavailableError

SAY = ("sh", "-c", 'echo "$${ENTERED-no}" "$@" >$JOBOUTPUTS/said', "sh")


async def run(site, script, **options):
    """Return what a script prints."""
    spec = machine(
        site, f"({script}) >$JOBOUTPUTS/said 2>&1", command=("sh", "-c", "sh $JOBOUTPUTS/worker"), **options
    )
    await site.run(spec)
    return said(spec)


@only_on(APPTAINER, DOCKER, PODMAN)
async def test_an_entrypoint_replaces_both_the_images_entrypoint_and_its_command(site):
    image, seen = image_with_dockerfile(site), []
    for entrypoint, command in (
        ((*SAY, "${WORD}"), ("b",)),
        (SAY, ()),
        ((), (*SAY, "c")),
        (None, (*SAY, "d")),
    ):
        options = {"entrypoint": entrypoint, "command": command, "environment": {"WORD": "a"}}
        await site.run(spec := machine(site, root_image=image, **options))
        seen += said(spec)
    assert seen == ["no a b", "no", "no c", "yes d"]


@only_on(BWRAP, APPTAINER, DOCKER, PODMAN)
def test_exec_runs_a_command_through_the_targets_entrypoint_unless_told_not_to(site):
    host = Host(site)
    with host.space:
        host.set_target(entrypoint=["env", "ENTERED=ours"])
        command = ("--", "sh", "-c", "echo ${ENTERED-no}")
        seen = [host.run(*flags, *command).stdout for flags in ((), ("--no-entrypoint",))]
    assert seen == [b"ours\n", b"no\n"]


@only_on(DOCKER, PODMAN)
async def test_a_container_runs_as_container_user(site):
    assert await run(site, "id -u; id -g", container_user="1234:56") == ["1234", "56"]


@only_on(BWRAP, APPTAINER, DOCKER, PODMAN)
async def test_single_files_and_sockets_can_be_mounted(site):
    for name in ("open", "closed", "point"):
        (site.root / name).write_text(f"{name}\n")
        (site.root / name).chmod(0o666)
    root = site.root
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(root / "sock"))
        mounts = (f"{root}/open:{root}/open:rw,z", f"{root}/closed:{root}/point:z,ro", f"{root}/sock")
        script = (
            f"cd {root}; cat point; echo x 2>/dev/null >point; echo new >open; test -S sock && echo socket"
        )
        seen = await run(site, script, mounts=mounts)
    assert (seen[0], seen[-1]) == ("closed", "socket")
    assert [(root / name).read_text() for name in ("open", "closed")] == ["new\n", "closed\n"]


@only_on(BWRAP)
async def test_a_process_can_mount_a_file_that_is_a_link(site):
    link = next(path for path in Path("/etc/alternatives").iterdir() if os.path.isfile(path))  # noqa: ASYNC240, PTH113
    assert await run(site, f"test -f {link} && echo there", mounts=(f"{link}:{link}:ro",)) == ["there"]


@only_on(DOCKER, PODMAN)
async def test_a_missing_source_is_not_created_even_with_z(site):
    with pytest.raises(UnavailableError) as caught:
        await run(site, "true", mounts=(f"{site.root}/gone:/data:z",))
    assert (caught.value.problem.code, (site.root / "gone").exists()) == ("mounts.not-directory", False)


@only_on(DOCKER, PODMAN)
@pytest.mark.parametrize("options", ["", ":z"])
async def test_a_named_volume_outlives_its_workers_and_is_not_their_disk(site, options):
    name, driver = f"{site.prefix}_media", site.driver()
    spec = machine(site, command=("sh", "-c", "echo kept >/media/file"), mounts=(f"{name}:/media{options}",))
    ((option, warning),) = await find_missing_objects(site.settings, spec.target)
    assert (option, warning.code) == ("mounts", "docker.no-volume")
    try:
        await site.run(spec)
        assert parse_container(site.api.inspect_container(spec.name), spec.id).volumes == ()
        await driver.remove(spec.id)
        assert await find_missing_objects(site.settings, spec.target) == []
        script = "cat /media/file; touch /media/new 2>/dev/null || echo read-only"
        assert await run(site, script, mounts=(f"{name}:/media:ro",)) == ["kept", "read-only"]
    finally:
        for container in site.api.containers(all=True, filters={"volume": name}):
            site.api.remove_container(container["Id"], force=True)
        site.api.remove_volume(name)


@contextmanager
def network(site):
    name = site.api.create_network(f"{site.prefix}_default", driver="bridge")["Id"]
    try:
        yield f"{site.prefix}_default"
    finally:
        for container in site.api.containers(all=True, filters={"network": f"{site.prefix}_default"}):
            site.api.remove_container(container["Id"], force=True)
        site.api.remove_network(name)


@only_on(DOCKER, PODMAN)
async def test_a_container_joins_an_existing_network_and_no_other(site):
    with network(site) as name:
        spec = machine(site, command=("sleep", "99"), network=f"docker:{name}")
        await site.driver().start(spec)
        assert list(site.api.inspect_container(spec.name)["NetworkSettings"]["Networks"]) == [name]


@only_on(DOCKER, PODMAN)
async def test_a_missing_network_is_the_hosts_fault_and_not_the_targets(site):
    spec = machine(site, command=("true",), network="docker:shop_default", mounts=("shop_media:/media",))
    with pytest.raises(UnavailableError) as caught:
        await site.driver().start(spec)
    found = await find_missing_objects(site.settings, spec.target)
    assert found[0] == ("network", caught.value.problem)
    wording.check([problem for _, problem in found])


ORPHAN = "sh -c 'sleep 0.1 & echo $! >$JOBOUTPUTS/orphan'; exec sleep 99"


@only_on(DOCKER, PODMAN)
@pytest.mark.parametrize("init", [False, True])
async def test_orphans_become_zombies_only_without_init(site, init):
    spec = machine(site, ORPHAN, command=("sh", "-c", "exec sh $JOBOUTPUTS/worker"), init=init)
    await site.driver().start(spec)
    file = spec.directory / "joboutputs" / "orphan"
    await eventually(lambda: file.exists() and file.read_text())
    root = f"/proc/{site.api.inspect_container(spec.name)['State']['Pid']}/root"
    stat = Path(root, "proc", file.read_text().strip(), "stat")
    await eventually(lambda: not stat.exists() if init else ") Z " in stat.read_text())


@only_on(DOCKER, PODMAN)
async def test_a_worker_behind_init_gets_one_signal_and_finishes_its_job(site):
    driver = site.driver()
    spec = machine(site, WORKER, command=("sh", "-c", "sh $JOBOUTPUTS/worker; true"), init=True)
    await driver.start(spec)
    await until_said(spec, "ready")
    await driver.ask_to_leave(spec.id)
    await until_said(spec, "TERM")
    (spec.directory / "joboutputs" / "finish").touch()
    await until_said(spec, "finished")
    assert said(spec) == ["ready", "TERM", "finished"]
