"""/cvmfs in containers: read-only, with what is mounted later; and in clear words when it cannot be given."""

import asyncio
import subprocess

import pytest

from tests import codes
from tests.integration.docker.conftest import put_image
from tests.integration.docker.docker_site import Site, until
from vacnet.machines.driver import UnavailableError

pytestmark = pytest.mark.engine("docker")

REPOSITORIES = ("a.cern.ch",)


def _mount(*words):
    subprocess.run(["mount", *words], check=True)


@pytest.fixture
def tree(root):
    """A directory that is a mount of its own, as the automounter's is."""
    made = root / "cvmfs"
    (made / "a.cern.ch").mkdir(parents=True)
    _mount("--bind", str(made), str(made))
    yield made
    subprocess.run(["umount", "--recursive", str(made)], check=True)


async def test_repositories_are_seen_read_only_also_those_mounted_later(tree, root, make_engine):
    _mount("--make-rshared", str(tree))
    engine = make_engine()
    site = Site(root, engine.address, put_image(engine.address))
    driver = site.driver(cvmfs=tree)
    spec = site.spec(
        "touch /cvmfs/x; echo ready; while ! [ -e /cvmfs/a.cern.ch/file ]; do sleep 0.05; done; echo seen",
        cvmfs_repositories=REPOSITORIES,
    )
    await driver.start(spec)
    await driver.list_machines()
    await until(lambda: "ready" in site.console(spec), "the machine looks for it")
    _mount("-t", "tmpfs", "none", str(tree / "a.cern.ch"))
    (tree / "a.cern.ch" / "file").touch()
    assert (await site.ended(driver, spec.id)).exit_code == 0
    await driver.remove(spec.id)
    await site.close()
    assert sorted(site.console(spec).splitlines()) == [
        "ready",
        "seen",
        "touch: /cvmfs/x: Read-only file system",
    ]


async def test_an_unshared_mount_is_refused_with_the_command_that_fixes_it(tree, site):
    _mount("--make-private", str(tree))
    with pytest.raises(UnavailableError) as told:
        await site.driver(cvmfs=tree).start(site.spec("exit 0", cvmfs_repositories=REPOSITORIES))
    assert f"`mount --make-rshared {tree}`" in told.value.problem.remedy
    assert site.containers() == []


async def test_a_host_without_cvmfs_says_what_to_install(site, root):
    driver = site.driver(cvmfs=root / "nowhere")
    with codes.raises(UnavailableError, "cvmfs.missing", "nowhere"):
        await driver.start(site.spec("exit 0", cvmfs_repositories=REPOSITORIES))
    assert (await site.run(site.spec("exit 0"), driver)).exit_code == 0


async def test_a_repository_that_cannot_be_mounted_is_named(tree, site):
    _mount("--make-rshared", str(tree))
    driver = site.driver(cvmfs=tree)
    with codes.raises(UnavailableError, "cvmfs.unavailable", "cvmfs/b.cern.ch"):
        await driver.start(site.spec("exit 0", cvmfs_repositories=("b.cern.ch",)))


async def test_concurrent_starts_all_get_the_same_answer(site, root):
    driver = site.driver(cvmfs=root / "nowhere")
    specs = [site.spec("exit 0", cvmfs_repositories=REPOSITORIES) for _ in range(4)]
    told = await asyncio.gather(*(driver.start(spec) for spec in specs), return_exceptions=True)
    assert all(isinstance(one, UnavailableError) for one in told)
