"""Starts a machine's own Docker engine. Part of the supervisor.

The engine has to see the payload's files, so that `docker run --volume` works, and no others. So a second
sandbox is set up like the payload's, and the engine gets a copy of its mounts. As the copy belongs to another
user name space, the kernel locks them: not even a privileged container can unmount one or make it writable.
The engine does not run in bwrap itself, whose no_new_privs would break sudo in every container.

Sources: mount_namespaces(7) ("Restrictions on mount namespaces"), sd_notify(3), rootlesskit's docs/api.md.
"""

from __future__ import annotations

import contextlib
import os
import socket

from vacnet.drivers.process import child, leaving, processes, system_calls
from vacnet.drivers.process.services.namespaces import open_namespace

TYPE_CHECKING = False

if TYPE_CHECKING:
    from collections.abc import Iterator

    from vacnet.drivers.process.plan import DockerPlan
    from vacnet.drivers.process.services.namespaces import Namespaces
    from vacnet.drivers.process.services.service import Service

_NOTIFY = "notify.sock"
_ROOTLESSKIT = "api.sock"
_VARIABLES = {
    "HOME": "/run/docker-home",
    "XDG_RUNTIME_DIR": "/run",
    "NOTIFY_SOCKET": f"/run/{_NOTIFY}",
    "ROOTLESSKIT_STATE_DIR": "/run",  # dockerd refuses `--rootless` without it
}
_PROXY_VARIABLES = ("http_proxy", "https_proxy", "no_proxy")
_NO_PORT_DRIVER = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}"
"""Newer engines ask rootlesskit who forwards ports. Nobody does: the job shares their network."""
_PACKET_BYTES_MAX = 4096
_CGROUPS = "/sys/fs/cgroup"
_REMOUNT = 0x20
_BIND = 0x1000
_RECURSIVE = 0x4000
_SLAVE = 0x80000
_NEW_MOUNTS = 0x20000


def start(service: Service, plan: DockerPlan, namespaces: Namespaces, variables: dict[str, str]) -> None:
    """Start the engine, and wait until it answers. `variables` are those of the payload."""
    proxies = {name: value for name, value in variables.items() if name.lower() in _PROXY_VARIABLES}
    with (
        _sandbox(service, plan) as sandbox,
        _bound(plan["run"], _NOTIFY, socket.SOCK_DGRAM) as notify,
        _bound(plan["run"], _ROOTLESSKIT, socket.SOCK_STREAM) as rootlesskit,
    ):

        def enter() -> None:
            for handle in (*sandbox, namespaces.network):
                system_calls.setns(handle)
            with contextlib.suppress(PermissionError):  # as in some containers; most jobs do without
                _clear_flags("/run")
            with contextlib.suppress(PermissionError):
                _mount_own_sys()
            namespaces.become_root(namespaces.inner)

        rootlesskit.listen()
        service.run(plan["arguments"], _VARIABLES | proxies, enter)
        while True:
            if service.wait_for(notify.fileno(), rootlesskit.fileno()) == rootlesskit.fileno():
                _answer(service, rootlesskit)
            elif b"READY=1" in notify.recv(_PACKET_BYTES_MAX):
                return


def _clear_flags(point: str) -> None:
    """Take nosuid and nodev from a mount, before a new user name space locks them.

    BuildKit cannot mount layers if they are locked. They protect nothing here: the engine can create neither
    devices nor files that belong to the host's root.
    """
    system_calls.mount("", point, flags=_REMOUNT | _BIND)


def _leave_flags_of_host(folder: str) -> None:
    """Mount a folder without the flags of its file system, only for this process and its children."""
    system_calls.unshare(_NEW_MOUNTS)
    system_calls.mount("", "/", flags=_SLAVE | _RECURSIVE)
    system_calls.mount(folder, folder, flags=_BIND)
    _clear_flags(folder)


def _mount_own_sys() -> None:
    # The engine looks for its bridges in /sys, and a privileged container can mount a writable /sys only if
    # there is one already. Its files still belong to the host's root.
    os.chdir(_CGROUPS)
    system_calls.mount("sysfs", "/sys", kind="sysfs")
    system_calls.mount(".", _CGROUPS, flags=_BIND | _RECURSIVE)
    os.chdir("/")


def _answer(service: Service, rootlesskit: socket.socket) -> None:
    with rootlesskit.accept()[0] as client:
        service.wait_for(client.fileno())
        client.recv(_PACKET_BYTES_MAX)
        client.sendall(_NO_PORT_DRIVER)


@contextlib.contextmanager
def _sandbox(service: Service, plan: DockerPlan) -> Iterator[list[int]]:
    """Yield the name spaces with the mounts and the host name of a sandbox, whose processes have ended."""
    question_end, question = os.pipe()
    answer, answer_end = os.pipe()

    def enter() -> None:
        os.dup2(question_end, 0)
        os.dup2(answer_end, 1)
        with contextlib.suppress(PermissionError):
            _leave_flags_of_host(plan["run"])  # hardened hosts mount /var with nosuid and nodev
        child.become_user(service.plan)

    os.write(question, b"\n")
    service.run(plan["sandbox"], {}, enter)
    service.wait_for(answer)
    bwrap = processes.find_process(service.pid)
    inside = leaving.children(bwrap) if bwrap else []
    handles = [open_namespace(inside[0].pid if inside else 0, kind) for kind in ("uts", "mnt")]
    for handle in (question, question_end, answer, answer_end):
        os.close(handle)
    os.waitpid(service.pid, 0)
    yield handles
    for handle in handles:
        os.close(handle)


@contextlib.contextmanager
def _bound(folder: str, name: str, kind: int) -> Iterator[socket.socket]:
    """Yield a socket that the engine can reach. It is gone before the payload runs."""
    handle = os.open(folder, os.O_PATH | os.O_NOFOLLOW | os.O_DIRECTORY)
    mask = os.umask(0)
    with socket.socket(socket.AF_UNIX, kind) as made:
        made.bind(f"/proc/self/fd/{handle}/{name}")  # the real path may be too long for a socket
        os.umask(mask)
        try:
            yield made
        finally:
            os.unlink(name, dir_fd=handle)
            os.close(handle)
