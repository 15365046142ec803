"""A worker keeps seeing the site's files as they were at its start, on every engine that has mounts."""

import os
import secrets
import shutil
import tempfile
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.builders import make_settings
from tests.integration.as_is.engines import (
    APPTAINER,
    BWRAP,
    DOCKER,
    PODMAN,
    allow,
    machine,
    only_on,
    said,
    until_said,
)
from tests.unit.cli.push_site import write
from vacnet.config.sections import DockerSettings
from vacnet.drivers import file_copies
from vacnet.site.push.far.old_trees import remove_old
from vacnet.site.push.far.switch import exchange

WITH_MOUNTS = only_on(BWRAP, APPTAINER, DOCKER, PODMAN)
SCRIPT = """echo ready >$JOBOUTPUTS/said
until [ -e $JOBOUTPUTS/look ]; do sleep 0.1; done
for path; do cat $path; done >>$JOBOUTPUTS/said 2>&1
echo done >>$JOBOUTPUTS/said
sleep 999
"""


@pytest.fixture
def config():
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:  # the sandbox hides /tmp
        Path(name).chmod(0o755)
        put_version(Path(name, "vacnet"), "old")
        yield Path(name, "vacnet")


def put_version(config, text):
    for path in ("shop/prices", "shop/lib/tax", "other/rules", "top"):
        write(config / "files" / path, f"{text}\n")


def push(config):
    """Replace `files` as a push does, and return the tree that has the old ones."""
    tree = config / f".push/1-{secrets.token_hex(6)}"  # a mount of another test must not have this name
    put_version(tree, "new")
    exchange(tree / "files", config / "files")
    return tree


def replace_by_hand(config):
    shutil.rmtree(config / "files/shop")
    put_version(config, "new")


class Worker:
    """Reads some paths when it is told to."""

    def __init__(self, site, config, *paths, **options):
        self.driver = site.driver()
        section = "docker" if isinstance(site.settings, DockerSettings) else "process"
        self.driver.use(replace(make_settings(config_directory=str(config)), **{section: site.settings}))
        command = ("sh", "-c", SCRIPT, "sh", *map(str, paths))
        self.spec = machine(site, command=command, files_directory=f"{config}/files/shop", **options)

    async def start(self):
        await self.driver.start(self.spec)
        await until_said(self.spec, "ready")
        return self

    async def reads(self):
        allow(self.spec, "look")
        await until_said(self.spec, "done")
        return said(self.spec)[1:-1]

    async def end(self):
        await self.driver.stop(self.spec.id, 0.0)
        await self.driver.remove(self.spec.id)


@WITH_MOUNTS
@pytest.mark.parametrize("inside", ["/mnt", "{config}/files/shop"], ids=["elsewhere", "same-path"])
async def test_a_mount_keeps_the_files_that_a_push_replaces_and_they_stay_until_the_worker_ends(
    site, config, inside
):
    inside = inside.format(config=config)
    worker = await Worker(site, config, f"{inside}/prices", mounts=(f"{config}/files/shop:{inside}",)).start()
    tree = push(config)
    remove_old(config, config / ".push/later")
    assert await worker.reads() == ["old"]
    await worker.end()
    remove_old(config, config / ".push/later")
    assert not tree.exists()


@WITH_MOUNTS
@pytest.mark.parametrize("edit", [lambda config: put_version(config, "new"), replace_by_hand])
async def test_no_edit_reaches_a_read_only_mount_and_its_copy_goes_with_the_worker(site, config, edit):
    mounts = (f"{config}/files/shop:/mnt:ro",)
    worker = await Worker(site, config, "/mnt/prices", "/mnt/lib/tax", mounts=mounts).start()
    edit(config)
    later = await Worker(site, config, "/mnt/prices", mounts=mounts).start()
    assert (await worker.reads(), await later.reads()) == (["old", "old"], ["new"])
    await worker.end()
    assert not (worker.spec.directory / file_copies.COPIES).exists()


@only_on(BWRAP)
@pytest.mark.parametrize("idle_seconds", [0, 60], ids=["one-job", "long-running"])
async def test_a_sandbox_keeps_all_files_by_any_path_but_sees_a_renewed_certificate(
    site, config, idle_seconds
):
    write(config / "ca.pem", "old\n")
    (config / "files/shop/rules").symlink_to(config / "files/other/rules")
    paths = ("prices", "../other/rules", "rules", f"{config}/files/shop/lib/tax", f"{config}/files/top")
    options = {"working_directory": f"{config}/files/shop", "idle_seconds": idle_seconds}
    worker = await Worker(site, config, *paths, "../../ca.pem", **options).start()
    push(config)
    remove_old(config, config / ".push/later")
    write(config / "next.pem", "new\n")
    (config / "next.pem").rename(config / "ca.pem")
    assert await worker.reads() == ["old"] * len(paths) + ["new"]


@only_on(BWRAP)
@pytest.mark.parametrize("edit", [lambda config: put_version(config, "new"), replace_by_hand])
async def test_in_a_sandbox_only_edits_of_other_targets_files_arrive(site, config, edit):
    """Those do not make the worker outdated, so it would otherwise never get them."""
    paths = ("prices", "../shop/lib/tax", config / "files/top", "../other/rules")
    worker = await Worker(site, config, *paths, working_directory=f"{config}/files/shop").start()
    edit(config)
    assert await worker.reads() == ["old", "old", "old", "new"]


@only_on(BWRAP)
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run machines as another user")
@pytest.mark.parametrize("closed", ["", "files", "files/shop", "files/shop/prices"])
async def test_a_sandbox_shows_nothing_that_the_user_may_not_read(site, config, closed):
    (config / closed).chmod(0o700)
    worker = await Worker(
        site, config, "${WHERE}", environment={"WHERE": f"{config}/files/shop/prices"}
    ).start()
    (line,) = await worker.reads()
    assert line.endswith("Permission denied")


@only_on(BWRAP)
async def test_files_that_are_too_large_to_copy_still_outlast_a_push(site, config):
    with (config / "files/shop/model").open("wb") as file:
        file.truncate(file_copies.BYTES_MAX + 1)
    worker = await Worker(site, config, config / "files/shop/prices").start()
    assert not (worker.spec.directory / file_copies.COPIES).exists()
    push(config)
    assert await worker.reads() == ["old"]
