"""The program that runs one health check inside a running machine. `checks` starts it.

Its input is a socket. It reads a request, joins the machine and gives up all rights that the payload lacks.
Only a child can enter a PID name space, so a child does the rest: it runs the command, ends all processes
that the command has started, and answers. If the socket is closed, because the factory has ended or lost
interest, the check ends at once.

Inside the machine, Python's own files may be missing or forged, so nothing is imported late.

Sources: setns(2), ioctl_ns(2), user_namespaces(7).
"""

from __future__ import annotations

import fcntl
import json
import os
import select
import sys
import time
import warnings  # noqa: F401 (os.execvpe would import it late)

from vacnet.drivers.process import child, processes, system_calls

TYPE_CHECKING = False

if TYPE_CHECKING:
    from typing import TypedDict

    from vacnet.drivers.process.plan import Plan

    class Request(TypedDict):
        """One check."""

        plan: Plan
        pid: int
        start: int
        """The process whose name spaces and directory the check gets."""
        is_confined: bool
        """True for a sandbox or container. Any other machine has at most a network of its own."""
        command: list[str]
        environment: dict[str, str]
        seconds: float
        output_bytes: int


NOT_EXECUTABLE, NOT_FOUND = 126, 127
"""Exit codes as in a shell."""
_CONFINING = ("cgroup", "ipc", "uts", "pid", "mnt")
_GET_OWNER = 0xB701
"""NS_GET_USERNS of linux/nsfs.h."""
_CHUNK_BYTES = 1 << 16


def main() -> None:
    """Answer with `exit_code` and `output` as JSON, or with `unknown`: why the check cannot be run."""
    request: Request = json.loads(sys.stdin.buffer.readline())
    factory = os.dup(0)
    system_calls.set_name("vacnet-check")
    result: processes.Values
    try:
        _join(request)
        if pid := os.fork():
            os.waitpid(pid, 0)
            os._exit(0)
        result = _run(request, factory)
    except OSError as error:
        result = {"unknown": error.strerror}
    os.write(factory, json.dumps(result).encode())
    os._exit(0)


def _join(request: Request) -> None:
    """Become a process of the machine, but for its PID name space."""
    plan = request["plan"]
    proc = f"/proc/{request['pid']}"
    kinds = ("net", *(_CONFINING if request["is_confined"] else ()))
    spaces = [os.open(f"{proc}/ns/{kind}", os.O_RDONLY) for kind in kinds if _differs(proc, kind)]
    user = os.open(f"{proc}/ns/user", os.O_RDONLY) if spaces and _differs(proc, "user") else None
    root, directory = (os.open(f"{proc}/{name}", os.O_PATH) for name in ("root", "cwd"))
    if processes.open_process(request["pid"], request["start"]) is None:  # then those may be another's
        raise OSError(0, "it has ended")
    child.join_machine(plan, os.open("/dev/null", os.O_WRONLY))
    entered = [os.fstat(owner).st_ino for owner in map(_enter, spaces) if owner is not None]
    if request["is_confined"]:
        os.fchdir(root)
        os.chroot(".")
    child.become_user(plan)
    if user is not None and os.fstat(user).st_ino not in entered:
        system_calls.setns(user)
    system_calls.drop_capabilities()  # entering a user name space has given us all
    os.fchdir(directory)


def _differs(proc: str, kind: str) -> bool:
    return os.readlink(f"{proc}/ns/{kind}") != os.readlink(f"/proc/self/ns/{kind}")  # noqa: PTH115 (pathlib is large)


def _enter(namespace: int) -> int | None:
    """Enter a name space. Only root can do that directly; others first enter its owner, which is returned."""
    try:
        system_calls.setns(namespace)
    except PermissionError:
        owner = fcntl.ioctl(namespace, _GET_OWNER)
        system_calls.setns(owner)
        system_calls.setns(namespace)
        return owner
    return None


def _run(request: Request, factory: int) -> processes.Values:
    system_calls.become_subreaper()
    source, output = os.pipe()
    pid = os.fork()
    if pid == 0:
        _execute(request, output)
    try:
        has_ended, said = _wait(request, pid, source, factory)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) if has_ended else None
    finally:
        processes.end(os.getpid(), [], _reap)
    return {
        "exit_code": code if code is None or code >= 0 else processes.SIGNAL_BASE - code,
        "output": said.decode(errors="replace"),
    }


def _execute(request: Request, output: int) -> None:
    program = request["command"][0]
    code = NOT_EXECUTABLE
    try:
        os.setsid()
        system_calls.die_with_parent()
        os.dup2(output, 1)
        os.dup2(output, 2)
        os.execvpe(program, request["command"], request["environment"])  # noqa: S606 (no shell is meant)
    except OSError as error:
        code = NOT_FOUND if isinstance(error, FileNotFoundError) else code
        os.write(output, f"cannot run {program}: {error.strerror}".encode(errors="replace"))
    finally:
        os._exit(code)


def _wait(request: Request, pid: int, source: int, factory: int) -> tuple[bool, bytes]:
    """Return whether the command has ended in time, and the end of its output."""
    ended = system_calls.pidfd_open(pid)
    said = b""
    deadline = time.monotonic() + request["seconds"]
    while (left := deadline - time.monotonic()) > 0:
        ready = select.select([source, ended, factory], [], [], left)[0]
        if source in ready:
            said = (said + os.read(source, _CHUNK_BYTES))[-request["output_bytes"] :]
        if ended in ready or factory in ready:
            return ended in ready, said
    return False, said


def _reap() -> bool:
    """Collect the children that have ended. Return False if no child is left."""
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        return False
    return True
