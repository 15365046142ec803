"""Runs one machine from a process of its own, which can have another user or other mounts than the test."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

from tests.integration.private.machines import hold, release, with_docker, with_network
from tests.integration.process.process_site import Site

TOP = Path(__file__).parents[3]


def after_mounting(set_up):
    """Return the words for an interpreter with mounts of its own, which a script has changed."""
    return ["unshare", "--mount", "sh", "-ec", f'{set_up}\nexec "$@"', "sh", sys.executable]


def run_in_factory(words, state, script, *, has_docker=False, meanwhile="", **options):
    """Return what a machine says. `meanwhile` is a script for the host, while the machine is in `WAIT`."""
    arguments = json.dumps([str(state), script, has_docker, meanwhile])
    done = subprocess.run(
        [*words, "-m", __name__, arguments], cwd=TOP, capture_output=True, text=True, check=False, **options
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


async def _run(state, script, has_docker, meanwhile):
    site = Site(Path(state), "bwrap")
    spec = (with_docker if has_docker else with_network)(site, script)
    try:
        if meanwhile:
            await hold(site, spec)
            await asyncio.to_thread(subprocess.run, ["sh", "-ec", meanwhile], check=True)
            await release(site, spec)
        else:
            await site.run(spec)
        return site.console(spec).splitlines()
    finally:
        await site.close()


if __name__ == "__main__":
    sys.stdout.write(json.dumps(asyncio.run(_run(*json.loads(sys.argv[1])))))
