"""Runs one machine on a host with an /etc, a /run, a name and a network of its own. Needs root."""

import asyncio
import json
import shlex
import subprocess
import sys
from pathlib import Path

from tests.integration.process.process_site import Site, until
from vacnet.drivers.base import HangSafeReader

TOP = Path(__file__).parents[3]
_NEW_HOST = """
mkdir upper work state
mount -t overlay -o lowerdir=/etc,upperdir=upper,workdir=work overlay /etc
mount -t tmpfs -o mode=755 tmpfs /run
hostname node
ip link set lo up
echo 127.0.0.1 localhost >/etc/hosts
printf 'passwd: files\\ngroup: files\\nhosts: files\\n' >/etc/nsswitch.conf
home() { sed -i "/^nobody:/ s|:[^:]*:[^:]*$|:$1:/bin/false|" /etc/passwd; }
"""
WAIT = "echo ready; until [ -e $JOBOUTPUTS/go ]; do sleep 0.05; done"
"""Holds a script until the host has run `meanwhile`."""


def said_on(root, sandbox, set_up, script, **options):
    """Return a machine's output. `set_up` is for a shell, where `home DIR` moves the user's home."""
    host = f'{_NEW_HOST}{set_up}\ncd {shlex.quote(str(TOP))}; exec "$@"'
    words = ["unshare", "--mount", "--net", "--uts", "sh", "-ec", host, "sh", sys.executable, "-m", __name__]
    words += [str(root / "state"), sandbox, script, json.dumps(options)]
    done = subprocess.run(words, cwd=root, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


async def _run(state, sandbox, script, *, mounts=(), meanwhile="", file_seconds=60):
    site = Site(Path(state), sandbox)
    spec, driver = site.spec(script, mounts=tuple(mounts)), site.driver()
    driver._files = HangSafeReader(file_seconds)
    try:
        await driver.start(spec)
        if meanwhile:
            await until(lambda: "ready" in site.console(spec), "the machine is ready")
            await asyncio.to_thread(subprocess.run, ["sh", "-ec", meanwhile], check=True)
            (spec.directory / "joboutputs/go").touch()
        await site.ended(driver, spec.id)
        return site.console(spec).splitlines()
    finally:
        await site.close()


if __name__ == "__main__":
    sys.stdout.write(json.dumps(asyncio.run(_run(*sys.argv[1:4], **json.loads(sys.argv[4])))))
