"""Runs a command with the services of a machine, for an admin who repeats that machine by hand."""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import sys
from pathlib import Path

import vacnet
from vacnet.drivers.process import child, processes, system_calls
from vacnet.drivers.process.layer import Layer
from vacnet.drivers.process.plan import Plan
from vacnet.drivers.process.services.planning import own_resolv_conf

_PROGRAM = f"import sys; sys.path.insert(0, sys.argv.pop(1)); from {__name__} import main; sys.exit(main())"
_NO_LIMITS = {"cgroups": [], "disk_bytes": 0, "niceness": 0}
_NEEDED = ("directory", "user", "environment", "services")


def with_services(plan: Plan) -> list[str]:
    """Return the words that run the words after them as the machine's user, with new services."""
    needed = {key: value for key, value in plan.items() if key in _NEEDED}
    root = str(Path(vacnet.__file__).parent.parent)
    return [sys.executable, "-I", "-c", _PROGRAM, root, json.dumps(needed, ensure_ascii=False)]


def main() -> int | str:
    """Run what `with_services` has written. Return the command's exit code, or why it could not run."""
    plan: Plan = json.loads(sys.argv[1]) | _NO_LIMITS
    docker = plan["services"].get("docker")
    if docker and Path(docker["run"], "docker.sock").is_socket():
        return f"{docker['run']} is in use by a Docker engine; wait until the machine has ended, or remove it"
    Layer(files=own_resolv_conf(Path(plan["directory"]))).create(plan["user"])  # it went with the machine
    system_calls.become_subreaper()
    try:
        return _run(plan, sys.argv[2:])
    finally:
        processes.end_all(lambda: processes.descendants(os.getpid(), processes.table()), [])
        if docker:
            shutil.rmtree(docker["run"], ignore_errors=True)


def _run(plan: Plan, command: list[str]) -> int | str:
    from vacnet.drivers.process.services.running import Services  # late: the factory does not need it

    services = Services(plan)
    if failure := services.prepare() or services.start({}):
        return failure
    pid = os.fork()
    if pid == 0:
        try:
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            services.join()
            child.become_user(plan)
            system_calls.die_with_parent()
            os.execvp(command[0], command)  # noqa: S606 (no shell is meant)
        finally:
            os._exit(127)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the command
    ended = system_calls.pidfd_open(pid)
    logs = services.logs
    while ended not in select.select([ended, *(log.source for log in logs)], [], [])[0]:
        for log in logs:
            log.copy()
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    return code if code >= 0 else processes.SIGNAL_BASE - code
