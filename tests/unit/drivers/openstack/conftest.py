"""The toy cloud, and drivers that ask it without pauses."""

from contextlib import AsyncExitStack

import pytest
from msgspec.structs import replace

from tests.support.toy_cloud import toy_cloud
from tools.space.space import free_ports
from vacnet.config.sections import MetadataSettings, OpenStackSettings
from vacnet.drivers.openstack.driver import OpenStackDriver
from vacnet.factory.metadata_server import MetadataServer
from vacnet.machines.driver import DiskImage, ImageFormat
from vacnet.machines.metadata_pages import SiteMetadata


class LocalImages:
    async def hold(self, target, directory):
        return DiskImage(directory.parents[2] / target.root_image, ImageFormat.RAW, 4)

    async def release(self, directory):
        pass


@pytest.fixture
def cloud(tmp_path):
    with toy_cloud(tmp_path) as cloud:
        yield cloud


@pytest.fixture
async def make(cloud, tmp_path):
    """Return a function that makes the driver of a factory."""

    def make(factory="f", space="s", **values):
        address = f"127.0.0.1:{free_ports(1)[0]}"
        metadata = MetadataServer(
            SiteMetadata, settings=MetadataSettings(listen=address, url=f"http://{address}")
        )
        settings = OpenStackSettings(
            cloud="toy", clouds_file=cloud.clouds_file, network="vm-net", requests_per_second=1000
        )
        state = tmp_path / f"{factory}.{space}"
        state.mkdir(exist_ok=True)
        driver = OpenStackDriver(replace(settings, **values), state, factory, space, LocalImages(), metadata)
        driver.list_seconds = driver.sweeper.retry_seconds = driver.project.quota_seconds = 0.0
        stack.push_async_callback(metadata.close)
        stack.push_async_callback(driver.close)
        return driver

    async with AsyncExitStack() as stack:
        yield make
