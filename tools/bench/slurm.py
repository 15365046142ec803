"""Slurm on loopback, a peer to measure beside: one node with so many places, and jobs that wait for them.

Its daemons are children of the benchmark, with settings, key and state in a directory of their own, so a
Slurm that this host may have is left alone. It looks every second for jobs to start: by default it does so
less often, and its places are idle for longer.
"""

from __future__ import annotations

import os
import secrets
import socket
import subprocess
import sys
from pathlib import Path
from typing import Self

from tools.bench.programs import require_only_loopback, why_missing
from tools.space.space import free_ports
from tools.waiting import until

PATIENCE_SECONDS = 60.0
PATH = f"{os.environ['PATH']}:/usr/sbin"

_SETTINGS = """\
ClusterName=bench
SlurmctldHost=localhost(127.0.0.1)
SlurmctldPort={ports[0]}
SlurmdPort={ports[1]}
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
AuthInfo=socket={directory}/munge
SlurmUser=root
StateSaveLocation={directory}/state
SlurmdSpoolDir={directory}/spool
SlurmctldPidFile={directory}/slurmctld.pid
SlurmdPidFile={directory}/slurmd.pid
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SlurmdParameters=config_overrides
SchedulerParameters=batch_sched_delay=0,sched_interval=1,bf_interval=1
NodeName=bench NodeHostname={host} NodeAddr=127.0.0.1 CPUs={places}
PartitionName=all Nodes=ALL Default=YES
"""


class Cluster:
    """A cluster that runs until the end of a `with`; none where Slurm is not installed or we are not root."""

    def __init__(self, directory: Path, places: int) -> None:
        """Start nothing yet; the directory is made, in one that all users can pass: munged insists."""
        self.installed = not why_missing("slurm")
        self._directory = directory
        self._places = places
        self._environment = {"PATH": PATH, "SLURM_CONF": str(directory / "slurm.conf")}
        self._processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        """Start its daemons, and wait until the node takes jobs."""
        if not self.installed:
            sys.stderr.write(f"the comparison with Slurm is left out: {why_missing('slurm')}\n")
            return self
        require_only_loopback("Slurm")
        for name in ("state", "spool", "output"):
            (self._directory / name).mkdir(parents=True)
        settings = _SETTINGS.format(
            directory=self._directory,
            host=socket.gethostname().partition(".")[0],
            places=self._places,
            ports=free_ports(2),
        )
        (self._directory / "slurm.conf").write_text(settings, encoding="utf-8")
        key = self._directory / "munge.key"
        key.touch(mode=0o600)
        key.write_bytes(secrets.token_bytes(128))
        files = {"socket": "munge", "pid-file": "munged.pid", "log-file": "munged.log", "seed-file": "seed"}
        options = [f"--{option}={self._directory / name}" for option, name in files.items()]
        try:
            self._start("munged", "--foreground", f"--key-file={key}", *options)
            until((self._directory / "munge").exists, PATIENCE_SECONDS, "munged answers")
            self._start("slurmctld", "-D")
            self._start("slurmd", "-D")
            until(self._takes_jobs, PATIENCE_SECONDS, "Slurm takes jobs")
        except BaseException:
            self._end()
            for log in self._directory.glob("*.out"):
                sys.stderr.write(f"{log.name}:\n{log.read_text(encoding='utf-8', errors='replace')}")
            raise
        return self

    def __exit__(self, *_: object) -> None:
        """End jobs and daemons."""
        if self._processes:
            try:
                self._run("scancel", "--user=root")
                until(self.is_idle, PATIENCE_SECONDS, "Slurm's jobs end")
            finally:
                self._end()

    def submit(self, job: Path, count: int) -> None:
        """Queue a program so many times."""
        if self._processes:
            output = self._directory / "output" / "%A_%a"
            self._run("sbatch", f"--array=1-{count}", f"--output={output}", str(job))

    def is_idle(self) -> bool:
        """Tell whether all jobs have ended."""
        return not self._run("squeue", "--noheader")

    def outputs(self) -> list[Path]:
        """Return the files with what jobs have printed."""
        return list((self._directory / "output").glob("*"))

    def _start(self, *words: str) -> None:
        with (self._directory / f"{words[0]}.out").open("wb") as log:
            self._processes.append(
                subprocess.Popen(words, env=self._environment, stdout=log, stderr=log, start_new_session=True)
            )

    def _takes_jobs(self) -> bool:
        try:
            return self._run("sinfo", "--noheader", "--format=%T") == "idle"
        except subprocess.CalledProcessError:  # slurmctld does not listen yet
            return False

    def _run(self, *words: str) -> str:
        output = subprocess.run(
            words, env=self._environment, capture_output=True, encoding="utf-8", check=True
        )
        return output.stdout.strip()

    def _end(self) -> None:
        for daemon in reversed(self._processes):
            daemon.terminate()
            daemon.wait()
