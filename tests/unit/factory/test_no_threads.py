"""The daemon's event loop on a host that cannot start another thread."""

import subprocess
import sys

import pytest

SCRIPT = """
import asyncio, threading
from tests.unit.test_tasks import no_thread
from vacnet.factory.daemon import _new_loop

async def main():
    go = threading.Event()
    busy = asyncio.get_running_loop().run_in_executor(None, go.wait, 60)
    threading.Thread.start = no_thread
    try:
        job = asyncio.ensure_future(asyncio.to_thread(divmod, 7, 2))
        child = await asyncio.create_subprocess_exec("sh", "-c", "exit 5")
    finally:
        go.set()
    print(await busy, await job, await child.wait())

_new_loop().run_until_complete(main())
"""


@pytest.mark.medium
@pytest.mark.parametrize("build", ["", "import os; vars(os).pop('pidfd_open', None)"], ids=["own", "conda"])
def test_jobs_and_child_processes_still_run(pytestconfig, build):
    """In a process of its own, because the loop changes how the whole process waits for children."""
    said = subprocess.check_output(
        [sys.executable, "-c", build + SCRIPT], cwd=pytestconfig.rootpath, text=True
    )
    assert said == "True (3, 1) 5\n"
