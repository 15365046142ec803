import tempfile
import threading
from pathlib import Path

import pytest

from tests.engines.loopback import only_loopback
from tests.integration.applications.recipe import Jobs, Recipe
from tests.integration.examples.site import Site


@pytest.fixture
def recipe():
    # Not below /tmp: a sandbox shows machines another one.
    with (
        only_loopback(),
        tempfile.TemporaryDirectory(prefix="vn-", dir="/var/tmp") as home,
        Jobs() as jobs,
        Site() as site,
    ):
        Path(home).chmod(0o755)
        threading.Thread(target=jobs.serve_forever).start()
        site.cleanup.callback(jobs.shutdown)
        site.cleanup.callback(lambda: jobs.finish(*jobs.begun))
        made = Recipe(site, Path(home), jobs)
        site.cleanup.callback(made.host.down)
        yield made
