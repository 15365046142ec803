"""The admin of a trial, who pushes settings from the first host, and drains and undrains hosts."""

from __future__ import annotations

import subprocess
from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

import tomlkit

from tests.engines.workers import WORKERS
from tests.integration.chaos.checker import CAPS
from tests.integration.chaos.damage import InForce
from tests.integration.chaos.plan import LONG_RUNNING, Fault, Kind
from tests.integration.chaos.site import BROKER_URL, CLOCK, HERE, ChaosHost, ChaosSite
from vacnet.host.pushes import read_push

COMMAND_SECONDS = 120
COMMANDS = {
    "celery": f"{WORKERS}/bin/celery --app tasks --broker {BROKER_URL} worker --concurrency 2",
    "rq": f"{WORKERS}/bin/rq worker --url {BROKER_URL} rq",
    "capped": f"{WORKERS}/bin/rq worker --url {BROKER_URL} capped",
    "singleton": "/srv/app/singleton",
}
OPTIONS = {
    "celery": {"queue": {"kind": "celery", "url": BROKER_URL}},
    "rq": {"queue": {"kind": "rq", "url": BROKER_URL, "name": "rq"}},
    "capped": {
        "queue": {"kind": "rq", "url": BROKER_URL, "name": "capped"},
        "max_machines_running": CAPS["capped"],
    },
    "singleton": {"min_machines_running": 1, "max_machines_running": CAPS["singleton"]},
}
COMMON = {"target_share": 1, "mounts": ["/srv/jobs"]}
PILOT = {"machine_model": "process", "user_data": "pilot", "proof": "job_started", "environment": CLOCK}


class Wish(NamedTuple):
    targets: str
    drained: frozenset[int]
    may_repeat: bool
    """A command that has failed is typed again only when no fault is in force. A push needs that only if it
    was not made at all."""


class Admin:
    """`want` says what is to be done, and `work`, which may take minutes, does it in another thread."""

    def __init__(self, site: ChaosSite, tell: Callable[[str], None]) -> None:
        self._site, self._tell = site, tell
        self._rollouts: set[Fault] = set()
        self._wish = Wish("", frozenset(), may_repeat=True)
        self._tried = self._wish
        self._pushed, self._drained = "", set()
        self.repeated_pushes = 0
        site.hosts[0].write("/etc/vacnet/files/pilot/pilot", (HERE / "app/pilot").read_text())

    def want(self, faults: InForce) -> None:
        self._rollouts |= {fault for fault in faults if fault.kind is Kind.ROLLOUT}
        versions = Counter(name for fault in self._rollouts for name in fault.detail.split())
        broken = {fault.detail for fault in faults if fault.kind is Kind.BAD_ROLLOUT}
        drained = (host for fault, hosts in faults.items() if fault.kind is Kind.DRAIN for host in hosts)
        self._wish = Wish(_targets(versions, broken), frozenset(drained), may_repeat=not faults)

    def is_done(self) -> bool:
        return (self._pushed, self._drained) == (self._wish.targets, self._wish.drained)

    def work(self) -> None:
        wish, before = self._wish, self._tried
        self._tried = wish
        if wish.targets != before.targets:
            self._push(wish.targets)
        elif wish.may_repeat and wish.targets != self._pushed:
            self.repeated_pushes += 1
            self._push(wish.targets)
        to_undrain = (self._drained if wish.may_repeat else before.drained) - wish.drained
        for host in self._site.hosts:
            if host.number in wish.drained - before.drained:
                self._drained.add(host.number)  # even a command that fails may have had its effect
                self.type(host, "drain", "--reason", "a trial")
            elif host.number in to_undrain and self.type(host, "undrain"):
                self._drained.remove(host.number)

    def type(self, host: ChaosHost, *words: str) -> bool:
        """Run a command of vacnet, tell what it printed, and return whether it succeeded."""
        if not host.is_up:
            return False
        command = ("timeout", "--signal=KILL", str(COMMAND_SECONDS), *host.vacnet(*words))
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run(command, encoding="utf-8", check=False, **pipes)
        self._tell(f"{host.number}: `vacnet {' '.join(words)}` exits with {done.returncode}\n{done.stdout}")
        return done.returncode == 0

    def _push(self, targets: str) -> None:
        first = self._site.hosts[0]
        self._pushed = ""
        try:
            first.write("/etc/vacnet/conf.d/targets.toml", targets)
        except OSError:  # it has no power
            return
        before = read_push(first.path("/etc/vacnet"))
        has_succeeded = self.type(first, "config", "push", "--yes")
        after = read_push(first.path("/etc/vacnet"))
        if has_succeeded or (before and after and after.id != before.id):  # the other hosts get it delivered
            self._pushed = targets


def _targets(versions: Counter[str], broken: set[str]) -> str:
    targets = {
        name: {
            **COMMON,
            "command": "/bin/false" if name in broken else COMMANDS[name],
            "working_directory": "/srv/app",
            "environment": CLOCK | {"VERSION": str(versions[name])},
            **OPTIONS[name],
        }
        for name in LONG_RUNNING
    }
    return tomlkit.dumps({"targets": targets | {"pilot": COMMON | PILOT}})
