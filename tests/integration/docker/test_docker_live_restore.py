"""An engine that keeps its containers while it is away (`live-restore`): its death costs no machine."""

import asyncio

import psutil
import pytest

from tests.integration.docker.conftest import put_image
from tests.integration.docker.docker_host import DockerHost, until
from tests.integration.docker.docker_site import Site
from vacnet.drivers.docker.status import ENGINE_RESTARTED

pytestmark = pytest.mark.engine("docker")

WAITS = "while ! [ -e $JOBOUTPUTS/go ]; do sleep 0.05; done; echo '200 done' > $JOBOUTPUTS/shutdown_message"


@pytest.fixture
def keeping_engine(make_engine):
    return make_engine("--live-restore")


@pytest.fixture
async def kept(keeping_engine, root):
    made = Site(root, keeping_engine.address, put_image(keeping_engine.address))
    yield made
    await made.close()


@pytest.mark.slow
async def test_machines_run_on_and_one_that_ends_meanwhile_is_reported_as_it_ended(kept, keeping_engine):
    host = DockerHost(kept, WAITS)
    await host.open_record()
    async with host.keeping() as keeper:
        for _ in range(3):
            keeper.start(host.wish())
        await until(lambda: [view.state for view in keeper.live()] == ["running"] * 3, "all run")
        first, *others = (view.id for view in keeper.live())
        await asyncio.to_thread(keeping_engine.kill)
        await until(lambda: any(note.name == "engine.away" for note in host.notes), "it is missed")
        _let_go(kept, first)
        await asyncio.to_thread(keeping_engine.start)
        await until(lambda: [view.id for view in keeper.live()] == others, "the end is seen, and one only")
        assert {view.state for view in keeper.live()} == {"running"}
        for machine in others:
            _let_go(kept, machine)
        await host.settled(keeper)
    assert [str(end.outcome.message) for end in host.ends()] == ["200 done"] * 3
    assert await host.what_is_wrong() == []
    await host.record.close()


async def test_one_that_an_upgraded_engine_does_not_find_again_does_not_run_on(kept, keeping_engine):
    driver, spec = kept.driver(), kept.spec(WAITS)
    await driver.start(spec)
    first = psutil.Process(kept.inspect(spec.name)["State"]["Pid"])
    keeping_engine.kill()
    (keeping_engine.home / "exec").rename(keeping_engine.home / "exec-of-the-old-one")
    await asyncio.to_thread(keeping_engine.start)
    assert (await kept.ended(driver, spec.id)).lost == ENGINE_RESTARTED
    assert first.is_running()
    await driver.remove(spec.id)
    assert await asyncio.to_thread(psutil.wait_procs, [first], 10) == ([first], [])


def _let_go(site, machine):
    (site.root / "machines" / machine / "joboutputs" / "go").touch()
