"""A host that moves from one engine to another, as from Docker to Podman, with containers that run."""

import pytest
from docker import APIClient

from tests.integration.docker.conftest import put_image
from tests.integration.docker.test_docker_factory import PATIENCE_SECONDS, SETTINGS, WORK
from tests.integration.factory.test_drain import ended, finish, running
from tools.space.space import Space
from tools.waiting import until

pytestmark = pytest.mark.engine("docker")


def _names(engine):
    api = APIClient(base_url=engine.address, version="auto")
    try:
        return {row["Names"][0].removeprefix("/") for row in api.containers()}
    finally:
        api.close()


@pytest.mark.slow  # two engines, and a factory that listens for 15 s after its restart
def test_containers_on_the_engine_of_before_are_kept_and_new_ones_are_made_on_the_other(root, make_engine):
    engines = make_engine(), make_engine()
    work = root / "work"
    work.write_text(WORK)
    before, now = (
        SETTINGS.format(socket=engine.address, image=put_image(engine.address), work=work)
        for engine in engines
    )
    with Space.make(root / "s", 1, fragment=before) as space:
        factory = space.members[0]
        factory.start()
        until(lambda: len(running(factory)) == 2, PATIENCE_SECONDS, "two containers run")
        kept = {machine.name for machine in running(factory)}
        space.settings("fragment", now)
        factory.stop()
        factory.start()
        until(lambda: len(running(factory)) == 2, PATIENCE_SECONDS, "it has them again")
        assert (_names(engines[0]), _names(engines[1])) == (kept, set())
        finish(running(factory)[0])
        until(lambda: ended(factory) == ["200 done"], PATIENCE_SECONDS, "its end is judged")
        until(lambda: len(_names(engines[1])) == 1, PATIENCE_SECONDS, "the next one is on the other engine")
        assert len(_names(engines[0])) == 1
