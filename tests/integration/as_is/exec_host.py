"""A host with the target `shop` on one engine, and `vacnet exec` as a shell runs it there."""

import json
import os
import pty
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from tests.integration.process.process_site import with_argument
from tests.leftovers import processes_that_mention
from tests.unit.cli.conftest import PROGRAM
from tests.unit.cli.terminal import IN_TERMINAL, Terminal
from tools.space.space import Space
from tools.waiting import until
from vacnet.drivers.process import limits

SECONDS = 120
PIPES = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)


class Host:
    def __init__(self, site):
        self.site = site
        self.has_engine = hasattr(site, "api")
        self.space = Space.make(site.root / "s", 1, name=f"s{site.prefix}")
        self.factory = self.space.member(1)
        if self.has_engine:
            self.space.settings("engine", f'[runtimes.docker]\nsocket = "{site.settings.socket}"\n')
            self._base = {"root_image": f"docker://{site.image}"}
        elif site.image:
            self._base = {"machine_model": "apptainer", "root_image": site.image}
        else:
            self._base = {"machine_model": "process", "sandbox": site.sandbox}
        self.set_target()

    def set_target(self, **options):
        """Define `shop`. None leaves an option out."""
        usual = {"target_share": 1, "command": "sleep 999", "memory_per_processor": "256 MiB"}
        chosen = {**usual, **self._base, **options}
        lines = [f"{name} = {json.dumps(value)}" for name, value in chosen.items() if value is not None]
        self.space.settings("shop", "\n".join(["[targets.shop]", *lines, ""]))

    def words(self, *words, program=PROGRAM):
        python = "env", "--default-signal", sys.executable  # tests that run in the background ignore SIGINT
        return [*python, "-c", program, "exec", "--config", str(self.factory.config), "shop", *words]

    def run(self, *words, given=b""):
        return subprocess.run(
            self.words(*words), input=given, capture_output=True, check=False, timeout=SECONDS
        )

    def sh(self, script, **options):
        return self.run("--", "sh", "-c", script, **options)

    @contextmanager
    def running(self, script):
        """Start a script, and wait for its first line."""
        with subprocess.Popen(self.words("--", "sh", "-c", script), **PIPES) as process:
            try:
                assert process.stdout.readline(), process.stderr.read()
                yield process
            finally:
                process.kill()

    @contextmanager
    def terminal(self, *words):
        ours, theirs = pty.openpty()
        made = Terminal(None, ours, SECONDS)
        made.resize(100, 30)
        with subprocess.Popen(
            self.words(*words, program=IN_TERMINAL),
            **dict.fromkeys(PIPES, theirs),
            env={**os.environ, "TERM": "vt220"},
            start_new_session=True,
        ) as made.process:
            os.close(theirs)
            try:
                yield made
            finally:
                made.process.kill()
                os.close(ours)

    def machines(self):
        return [file.stem for file in self.factory.state.glob("exec/*.lock")]

    def containers(self):
        rows = self.site.api.containers(all=True, filters={"label": "vacnet.exec"}) if self.has_engine else []
        return [row for row in rows if str(self.site.root) in str(row["Mounts"])]

    def leftovers(self, machine="", argument="none of ours"):
        """Return the files and containers of all commands, and the cgroups and processes of one."""
        found = [*self.factory.state.glob("exec/*"), *self.containers(), *with_argument(argument)]
        if machine:
            trees = (Path(tree.base) for tree in limits.cgroup_trees())
            found += [path for tree in trees for path in tree.glob(f"vacnet/*/{machine}")]
            found += processes_that_mention(machine)
        return found

    def until_clean(self, machine, argument):
        until(lambda: not self.leftovers(machine, argument), SECONDS, "nothing of the command is left")
