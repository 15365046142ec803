"""The computer of a user who tries a site: it has its own Docker and network, and the command `testbed`."""

import os
import secrets
import subprocess
import sys

from docker import APIClient

from tests.engines.compose import as_plugin
from tests.integration.queues import celery_image
from tools.engine import import_tiny_image
from tools.space.space import CHECKOUT
from tools.waiting import until

SECONDS = 600
_COMMAND = '#!/bin/sh\nPYTHONPATH={checkout} exec {python} -P -m tools.testbed --name {name} "$@"\n'


class Computer:
    def __init__(self, site, monkeypatch):
        """Use the directory and the cleanup of a `Site`, and stay in the engine's network until it ends."""
        self.name = f"site-{secrets.token_hex(3)}"
        self.home = site.directory / "home"
        (self.home / "bin").mkdir(parents=True)
        as_plugin(self.home)
        command = self.home / "bin/testbed"
        command.write_text(_COMMAND.format(checkout=CHECKOUT, python=sys.executable, name=self.name))
        command.chmod(0o755)
        self.engine = celery_image.start_empty_engine(site)
        monkeypatch.setenv("DOCKER_HOST", self.engine)
        site.cleanup.callback(self.do, "testbed down")

    def add_tiny_image(self, tag):
        with APIClient(self.engine) as api:
            return import_tiny_image(api, tag, ["ENV PATH=/bin"])

    def write(self, name, text, mode=0o644):
        (self.home / name).parent.mkdir(parents=True, exist_ok=True)
        (self.home / name).write_text(text)
        (self.home / name).chmod(mode)

    def run(self, script):
        """Run a script in the user's home, and return its exit code and all its output."""
        done = subprocess.run(
            ["sh", "-euc", script.replace(".testbed.example", f".{self.name}.example")],
            cwd=self.home,
            env=os.environ | {"HOME": str(self.home), "PATH": f"{self.home}/bin:{os.environ['PATH']}"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=SECONDS,
            check=False,
        )
        return done.returncode, done.stdout

    def do(self, script):
        code, output = self.run(script)
        assert code == 0, f"{script}\n{output}"
        return output

    def until(self, script, is_expected):
        """Repeat a script until its output is as expected, and return that."""
        outputs = []

        def is_done():
            outputs.append(self.run(script)[1])
            return is_expected(outputs[-1])

        try:
            until(is_done, SECONDS / 2, f"{script} prints what is expected")
        except TimeoutError as error:
            error.add_note(outputs[-1])
            raise
        return outputs[-1]
