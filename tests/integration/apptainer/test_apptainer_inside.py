"""Pilots start their payloads with Apptainer: a machine of any kind can, where its site allows it."""

import asyncio
import io
import subprocess
import tarfile

import pytest
from msgspec.structs import replace

from tests.builders import make_settings
from tests.integration.docker.conftest import put_image
from tests.integration.docker.docker_site import Site as DockerSite
from tests.integration.docker.docker_site import socket_of_engine
from tests.integration.process.process_site import Site, busybox_image
from tools.engine import TINY_IMAGE, tiny_archive
from vacnet.cli.checks.isolation import check_isolation

pytestmark = pytest.mark.engine("apptainer")

PLACES = ("/usr", "/opt", "/lib", "/lib64", "/etc/apptainer", "/var/lib/apptainer")
HOST = tuple(f"{path}:{path}:ro" for path in PLACES)
"""Where Apptainer is on this host: a container of the test has no package of its own."""


@pytest.fixture
def image(root):
    """Return an image that is one file: it takes all that Apptainer may need."""
    file = root / "images" / "inside.sif"
    file.parent.mkdir()
    subprocess.run(["apptainer", "--quiet", "build", str(file), busybox_image(root)], check=True)
    file.chmod(0o644)
    return file


FILES = """[ -e /etc/passwd ] || {
    echo root:x:0:0::/tmp:/bin/sh >/etc/passwd
    echo root:x:0: >/etc/group
    touch /etc/localtime
}"""
"""What Apptainer looks for, and a tiny image lacks."""


def _inside(image):
    """Return a payload that starts a container of its own, as pilots do."""
    command = f"apptainer --quiet exec --userns --containall {image} echo from inside"
    return f"{FILES}\nPATH=$PATH:/usr/bin {command}"


@pytest.mark.parametrize("sandbox", [pytest.param("bwrap", marks=pytest.mark.engine("bwrap")), "apptainer"])
async def test_a_process_and_a_container_start_one(root, image, sandbox):
    site = Site(root, sandbox)
    shown = (*(HOST if sandbox == "apptainer" else ()), str(image.parent))
    try:
        spec = site.spec(_inside(image), mounts=shown, allow_containers=True)
        status = await site.run(spec)
        assert status.exit_code == 0
        assert site.console(spec).splitlines()[-1:] == ["from inside"]
    finally:
        await site.close()


@pytest.mark.engine("docker")
async def test_a_docker_container_starts_one_only_where_that_is_allowed(root, image):
    site = DockerSite(root, socket_of_engine(), put_image(socket_of_engine()))
    try:
        for allowed in (True, False):
            spec = site.spec(_inside(image), mounts=(*HOST, str(image.parent)), allow_containers=allowed)
            assert ((await site.run(spec)).exit_code == 0) is allowed, site.console(spec)
    finally:
        await site.close()


def _image_of_user(api, user):
    """Return a tiny image that runs as a user, and has the `FILES` that only root could create."""
    archive = io.BytesIO(tiny_archive())
    with tarfile.open(fileobj=archive, mode="a", dereference=True) as files:
        for name in ("passwd", "group", "localtime"):
            files.add(f"/etc/{name}")
    api.import_image_from_data(archive.getvalue(), TINY_IMAGE, f"user-{user}", [f"USER {user}"])
    return f"{TINY_IMAGE}:user-{user}"


@pytest.mark.engine("docker")
@pytest.mark.parametrize(("user", "is_open"), [("0", True), ("65534", False)])
async def test_config_check_warns_exactly_where_proc_sys_is_writable(root, image, user, is_open):
    socket = socket_of_engine()
    site = DockerSite(root, socket, "")
    try:
        site.image = _image_of_user(site.api, user)
        # Opening the file changes no value.
        payload = f"(: >>/proc/sys/vm/swappiness) && echo writable\n{_inside(image)}"
        spec = site.spec(payload, mounts=(*HOST, str(image.parent)), allow_containers=True)
        driver = site.driver()
        await site.run(spec, driver)
        await driver.remove(spec.id)  # copies the last output
        lines = site.console(spec).splitlines()
    finally:
        await site.close()
    assert ("writable" in lines) == is_open
    assert lines[-1] == "from inside"
    settings = replace(make_settings(), docker=site.settings, targets=(spec.target,))
    problems = await asyncio.to_thread(list, check_isolation(settings))
    assert [one.code for one in problems] == ["containers.root-of-host"] * is_open
