"""For which containers a stop of Docker waits; `hosts/test_reboot.py` has systemd run the command."""

import asyncio

import pytest

from tests import wording
from tests.integration.docker.conftest import put_image
from tests.integration.docker.docker_site import Site, until
from vacnet.cli.docker_stop import delay_docker_stop
from vacnet.command_errors import CommandError
from vacnet.drivers.docker.leaving import read_signalled

NEVER_ENDS = "trap : TERM; while :; do sleep 0.1; done"


@pytest.fixture
def delay(root, monkeypatch, capsys):
    """Return a function that runs the command for an engine, and returns what it printed."""
    monkeypatch.setenv("MAINPID", "1")

    def run(socket):
        config = root / "vacnet.toml"
        config.write_text(f'state_directory = "{root}"\nruntimes.docker.socket = "{socket}"\n')
        capsys.readouterr()
        delay_docker_stop(config)
        return capsys.readouterr().err

    return run


async def start_and_signal(site, **target):
    """Return the short id of a container whose factory has begun to stop it, and has then exited."""
    driver, spec = site.driver(), site.spec(NEVER_ENDS, grace_seconds=1, **target)
    await driver.start(spec)
    stop = asyncio.create_task(driver.stop(spec.id, 3600))
    await until(lambda: read_signalled(spec.directory), "it has its signal")
    stop.cancel()
    await asyncio.wait([stop])
    return site.inspect(spec.name)["Id"][:12]


@pytest.mark.engine("docker")
@pytest.mark.parametrize("target", [{}, {"idle_seconds": 60}], ids=["pilot", "long-running worker"])
async def test_a_signalled_container_is_awaited_only_for_its_grace_period(own_site, delay, target):
    container = await start_and_signal(own_site, **target)
    assert container in delay(own_site.settings.socket)


@pytest.mark.engine("docker")
async def test_a_container_without_a_signal_is_not_awaited(own_site, delay):
    spec = own_site.spec(NEVER_ENDS, grace_seconds=1)
    await own_site.driver().start(spec)
    assert own_site.inspect(spec.name)["Id"][:12] not in delay(own_site.settings.socket)


@pytest.mark.engine("docker")
async def test_with_live_restore_nothing_is_awaited(make_engine, root, delay):
    socket = make_engine("--live-restore").address
    site = Site(root, socket, put_image(socket))
    try:
        await start_and_signal(site)
        assert delay(socket) == ""
    finally:
        await site.close()


def test_a_dockerd_that_has_died_is_not_asked(root, delay, monkeypatch):
    monkeypatch.delenv("MAINPID")
    assert delay(f"unix://{root}/docker.sock") == ""


def test_a_dockerd_that_does_not_respond_is_reported(root, delay):
    with pytest.raises(CommandError) as raised:
        delay(f"unix://{root}/docker.sock")
    assert raised.value.problem.code == "docker.stop-not-delayed"
    wording.check(str(raised.value.problem).replace(str(root), "/run"))
