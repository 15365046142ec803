"""The copies of the site's files that a worker gets."""

import os
import shutil

import pytest
from structlog.testing import capture_logs

from tests.unit.cli.push_site import listing, write
from tests.unit.drivers.spec_samples import sample_spec
from vacnet.config.model import PROXY_OPTION, Target
from vacnet.drivers import file_copies
from vacnet.drivers.file_copies import COPIES, as_originals, with_mounts_copied


@pytest.fixture
def shop(tmp_path):
    write(tmp_path / "files/shop/lib/run", "old", 0o750)
    (tmp_path / "machine").mkdir()
    return tmp_path / "files/shop"


async def mounts_of(shop, *mounts, **options):
    """Return the mounts of a worker, by default with `shop` read-only."""
    target = Target(name="shop", mounts=mounts or (f"{shop}:/app:ro",), **{"idle_seconds": 60, **options})
    spec = sample_spec(target, shop.parents[1] / "machine")
    return (await with_mounts_copied(spec, str(shop.parent))).target.mounts


async def test_a_copy_has_the_modes_times_and_links_of_its_original_and_is_made_once(shop, tmp_path):
    (shop / "link").symlink_to("/etc/shadow")
    (shop / "empty").mkdir(0o550)
    (mount,) = await mounts_of(shop)
    copy = tmp_path / "machine" / COPIES / tmp_path.relative_to("/")
    assert listing(copy) == listing(tmp_path)
    assert (copy / "files/shop/lib/run").stat().st_mtime_ns == (shop / "lib/run").stat().st_mtime_ns
    assert as_originals(mount, tmp_path / "machine") == f"{shop}:/app:ro" != mount

    write(shop / "lib/run", "new")
    assert await mounts_of(shop) == (mount,)
    assert (copy / "files/shop/lib/run").read_text() == "old"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
async def test_a_copy_has_the_owner_of_its_original(shop, tmp_path):
    shutil.chown(shop / "lib/run", "daemon", "bin")
    await mounts_of(shop)
    (copy,) = (tmp_path / "machine").rglob("run")
    assert (copy.owner(), copy.group()) == ("daemon", "bin")


async def test_what_must_stay_current_is_not_copied(shop, tmp_path):
    (tmp_path / "data").mkdir()
    (shop.parent / "data").symlink_to(tmp_path / "data")
    await mounts_of(shop, f"{shop}:/app", f"{shop}/lib:/lib:ro")
    await mounts_of(shop, f"{tmp_path}/data:/a:ro", f"{shop.parent}/data:/b:ro")
    await mounts_of(shop, token_file=f"{shop}/token")
    await mounts_of(shop, idle_seconds=0)
    assert list((tmp_path / "machine").iterdir()) == []


@pytest.mark.parametrize(
    "option", ["token_file", "user_data_proxy_cert", "user_data_proxy_key", PROXY_OPTION]
)
async def test_a_directory_with_a_credential_is_not_copied_even_if_that_is_a_link(shop, tmp_path, option):
    (shop / "current").symlink_to(tmp_path / "monday")
    given = (
        {"user_data_files": {option: "current"}} if option == PROXY_OPTION else {option: f"{shop}/current"}
    )
    assert await mounts_of(shop, files_directory=str(shop), **given) == (f"{shop}:/app:ro",)


async def test_a_mount_through_a_link_into_files_is_not_copied_because_edits_outdate_nothing(shop, tmp_path):
    (tmp_path / "app").symlink_to(shop)
    assert await mounts_of(shop, f"{tmp_path}/app:/app:ro") == (f"{tmp_path}/app:/app:ro",)


@pytest.mark.parametrize("limit", ["FILES_MAX", "BYTES_MAX", "DEPTH_MAX", "a pipe"])
async def test_a_worker_gets_the_original_of_what_cannot_be_copied(shop, tmp_path, monkeypatch, limit):
    if limit == "a pipe":
        os.mkfifo(shop / "pipe")
    else:
        monkeypatch.setattr(file_copies, limit, 0)
    with capture_logs() as logs:
        assert await mounts_of(shop) == (f"{shop}:/app:ro",)
    assert [one["event"] for one in logs] == ["files.not-copied"]
    assert list((tmp_path / "machine").iterdir()) == []
