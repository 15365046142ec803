"""A host whose engine has another image under the same tag is named."""

import pytest
from docker import APIClient

from tests.integration.factory.test_drift import wait_for
from tools.engine import import_tiny_image
from tools.space import Space, settings

pytestmark = [pytest.mark.slow, pytest.mark.engine("docker")]

SETTINGS = """
[runtimes.docker]
socket = "{socket}"
[targets.web]
machine_model = "docker"
target_share = 0
root_image = "{image}"
"""


def test_a_host_with_another_image_under_one_tag_is_named_until_it_has_the_same(root, make_engine):
    usual, stale = make_engine().address, make_engine().address
    with (
        APIClient(base_url=usual, version="auto") as usual_api,
        APIClient(base_url=stale, version="auto") as stale_api,
        Space.make(root / "s", 3) as space,
    ):
        image = import_tiny_image(usual_api, changes=["ENV VERSION=2"])
        import_tiny_image(stale_api, changes=["ENV VERSION=1"])
        for member, socket in zip(space.members, (usual, usual, stale), strict=True):
            settings.add(member, "fragment", SETTINGS.format(socket=socket, image=image))
        space.start()
        wait_for(space.member(1), {"web": "3"})
        stale_api.load_image(b"".join(usual_api.get_image(image)))
        wait_for(space.member(1), {})
