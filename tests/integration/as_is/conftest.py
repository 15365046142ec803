"""A site on each engine that can run a program as it is."""

import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.engines.podman import private_podman
from tests.integration.as_is.engines import ALL
from tests.integration.docker import docker_site
from tests.integration.docker.conftest import put_image
from tests.integration.process import process_site


@pytest.fixture(params=ALL)
async def site(request):
    with ExitStack() as stack:
        # Not tmp_path, which is closed to other users and too long for a socket.
        root = Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="vn-", ignore_cleanup_errors=True))
        )
        root.chmod(0o755)  # noqa: ASYNC240 (nothing else runs yet)
        if request.param == "podman":
            socket = stack.enter_context(private_podman(root))
        else:
            socket = docker_site.socket_of_engine() if request.param == "docker" else ""
        made = (
            docker_site.Site(root, socket, put_image(socket))
            if socket
            else process_site.Site(root, request.param)
        )
        yield made
        await made.close()
