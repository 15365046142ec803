"""`vacnet target restart` pulls a tag again, and replaces no worker until that has worked."""

import pytest
from docker import APIClient

from tests.integration.docker.test_docker_images import IMAGE, serve  # noqa: F401 (a fixture)
from tests.integration.factory.test_restart import PATIENCE_SECONDS, WORKER, problems, started, workers
from tools.space import Space
from tools.waiting import until
from vacnet.cli.rollout import wait_for_rollout
from vacnet.command_errors import CommandError

pytestmark = [pytest.mark.slow, pytest.mark.engine("docker")]

SETTINGS = """
[runtimes.docker]
socket = "{socket}"
[targets.shop]
target_share = 1
root_image = "docker://{image}"
command = ["/bin/sh", "-c", '''{worker}''']
work_command = "/bin/echo 0 0"
spare_machines = 1
fizzle_seconds = 3
memory_per_processor = "64 MiB"
"""


def test_workers_get_the_new_image_of_a_tag_and_carry_on_while_it_cannot_be_pulled(root, engine, serve):  # noqa: F811
    serve()
    fragment = SETTINGS.format(socket=engine.address, image=IMAGE, worker=WORKER)
    with (
        APIClient(engine.address, version="auto") as api,
        Space.make(root / "s", 1, fragment=fragment) as space,
    ):
        old, client = started(space), space.member(1).client()
        old_image = api.inspect_image(IMAGE)["Id"]
        serve("reader:secret")
        client.restart("shop")
        with pytest.raises(CommandError) as failed:
            wait_for_rollout(client, "shop", PATIENCE_SECONDS)
        assert failed.value.problem.code == "restart.not-fetched"
        until(lambda: problems(space), PATIENCE_SECONDS, "health says so")
        assert workers(space) == old

        serve()
        client.restart("shop")
        wait_for_rollout(client, "shop", PATIENCE_SECONDS)
        assert {one["ImageID"] for one in api.containers()} == {api.inspect_image(IMAGE)["Id"]} != {old_image}
        until(lambda: not problems(space), PATIENCE_SECONDS, "the warning ends")
