"""A Slurm without nodes on loopback, with its own munge, and the example's service for each factory."""

from __future__ import annotations

import os
import secrets
import subprocess
from pathlib import Path

from tests.integration.examples.site import Site
from tools.space.space import free_ports

_SETTINGS = """\
ClusterName=test
SlurmctldHost=localhost(127.0.0.1)
SlurmctldPort={port}
SlurmdPort={node_port}
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
AuthInfo=socket={home}/munge,cred_expire=5
SlurmUser=root
StateSaveLocation={home}/state
SlurmdSpoolDir={home}/spool-%n
SlurmctldPidFile={home}/slurmctld.pid
SlurmdPidFile={home}/slurmd-%n.pid
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
"""
"""The example's lines are added. With `cred_expire`, a requeued job waits five seconds, not two minutes."""
_AT = ("unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"')
"""Slurm's daemons listen on the address of the host's name. Dynamic nodes all have the same port, so each
gets an address of loopback as its host name."""


class Slurm:
    """Runs until the site ends; `settings` are those of the example.

    Nodes have two processors, and are named factory1 and so on.
    """

    def __init__(self, site: Site, factories: int = 1) -> None:
        self._site = site
        self._home = home = site.directory / "slurm-cluster"
        self.requests = home / "requests"
        self.services: list[subprocess.Popen[bytes]] = []
        (home / "state").mkdir(parents=True)
        self._environment = {
            "PATH": f"{os.environ['PATH']}:/usr/sbin",
            "SLURM_CONF": str(home / "slurm.conf"),
            "PROCESSORS_MAX": "16",
        }
        command = 'work_command = "'
        changes = {
            "/run/vacnet-slurm": str(self.requests),
            '"vacslurm"': '"daemon"',
            "min_processors = 16": "min_processors = 2",
            command: f"{command}/usr/bin/env SLURM_CONF={home}/slurm.conf ",
        }
        self.settings = site.copy("slurm", changes)
        advised = [line[4:] for line in self.settings.splitlines(keepends=True) if line.startswith("#   ")]
        port, node_port = free_ports(2)
        (home / "slurm.conf").write_text(
            _SETTINGS.format(port=port, node_port=node_port, home=home) + "".join(advised)
        )
        self._start_munge()
        site.serve(*_AT, "localhost", "slurmctld", "-D", port=port, env=self._environment)
        for number in range(1, factories + 1):
            self._start_service(f"factory{number}", f"127.0.0.{10 + number}")

    def submit(self, command: str, *options: str) -> str:
        """Queue a job that runs a shell line, and return its number; `options` are for sbatch."""
        script = f"--wrap=date +%s.%N; ({command}) && echo done"
        output = (f"--output={self._home}/%j.out", "--open-mode=append")
        return self.run("sbatch", "--parsable", *output, *options, script)

    def starts(self, job: str) -> list[float]:
        """Return the Unix time of each start."""
        return [float(line) for line in self._output(job) if line[:1].isdigit()]

    def done(self, job: str) -> bool:
        """Tell whether it has run to its end."""
        return "done" in self._output(job)

    def state(self, job: str) -> str:
        """Return a job's state, such as PENDING."""
        return self.run("squeue", "--noheader", "--states=all", f"--jobs={job}", "--format=%T")

    def nodes(self, fields: str = "%N") -> list[str]:
        """Return a line for each node, in a format of sinfo."""
        return self.run("sinfo", "--noheader", "--Node", f"--format={fields}").splitlines()

    def log(self, node: str) -> str:
        """Return what a node's service and its slurmd have printed."""
        return (self._home / f"{node}.log").read_text()

    def run(self, *words: str | Path) -> str:
        """Run a command that talks to this Slurm, and return what it prints."""
        return subprocess.check_output(words, env=self._environment, cwd=self._home, text=True).strip()

    def _output(self, job: str) -> list[str]:
        file = self._home / f"{job}.out"
        return file.read_text().splitlines() if file.exists() else []

    def _start_munge(self) -> None:
        key = self._home / "munge.key"
        key.touch(mode=0o600)
        key.write_bytes(secrets.token_bytes(128))
        files = {"socket": "munge", "key-file": key.name, "pid-file": "munged.pid", "seed-file": "seed"}
        options = (f"--{option}={self._home / name}" for option, name in files.items())
        self._start("munged", "munged", "--foreground", *options)
        self._site.wait((self._home / "munge").exists, "munged answers")

    def _start_service(self, node: str, address: str) -> None:
        script = self._site.directory / "slurm" / "vacnet-slurm"
        words = (*_AT, address, script, self.requests, "daemon", node, f"NodeAddr={address}")
        self.services.append(self._start(node, *words))
        self._site.wait((self.requests / f"{node}.request").exists, f"the service of {node} runs")

    def _start(self, name: str, *words: str | Path) -> subprocess.Popen[bytes]:
        with (self._home / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(words, env=self._environment, stdout=log, stderr=log)
        self._site.cleanup.enter_context(process)
        self._site.cleanup.callback(process.terminate)
        return process
