"""Which drivers and resources a factory has if it looks after a project."""

from msgspec.structs import replace

from tests.builders import make_settings
from vacnet.config.engines import Model
from vacnet.factory.drivers import Drivers
from vacnet.factory.settings import for_agent
from vacnet.fetch.fetcher import Fetcher
from vacnet.host.settings import UNLIMITED

PROJECT = '[runtimes.openstack]\ncloud = "now"\n'


async def drivers_of(toml, state):
    settings = replace(make_settings(toml), state_directory=str(state))
    fetcher = Fetcher(settings.fetch, state, "0")
    drivers = Drivers(lambda: settings, "f", fetcher, print)
    await drivers.close()
    await fetcher.close()
    return drivers


async def test_the_factory_of_a_project_uses_no_engine_of_its_host(tmp_path):
    drivers = await drivers_of(PROJECT, tmp_path)
    assert drivers.all == (drivers.cloud,)
    assert drivers.by_model == dict.fromkeys(Model, drivers.cloud)


async def test_servers_of_a_cloud_that_was_removed_from_the_settings_are_still_looked_after(tmp_path):
    home = tmp_path / "machines" / "100_t_00"
    home.mkdir(parents=True)
    (home / "openstack.address").write_text("before")
    drivers = await drivers_of("", tmp_path)
    (earlier,) = (driver for driver in drivers.all if driver.traits.name == "openstack")
    assert (earlier.cloud.name, earlier.leftovers) == ("before", {"100_t_00"})
    assert earlier not in drivers.by_model.values()


def test_the_agent_of_a_project_gets_its_offer_and_no_limits_of_the_host():
    given = for_agent(make_settings(PROJECT), (), offered=40, given_up=8)
    assert (given.processors, given.memory_bytes, given.memory_free_bytes_min) == (40, UNLIMITED, 0)
    assert (given.overload_per_processor, given.gpus, given.starting_max) == (UNLIMITED, UNLIMITED, 42)
