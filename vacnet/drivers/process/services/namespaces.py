"""The user and network name spaces of a machine that has services. Part of the supervisor.

| name space | root in it is | who is root in it |
| --- | --- | --- |
| outer user | the machine's user | slirp4netns, which has to be root to confine itself |
| inner user | a subordinate id | the Docker engine, if there is one |

The inner one owns the network. In it the machine's user keeps its number, so that a container with
`--user $(id -u)` can write to the job's files, as with an engine that runs as root. rootlesskit cannot map
ids in this way, and would put the engine into another network than the job.

The job keeps the host's /sys, so its /sys/class/net lists the host's interfaces and not its own.

Sources: user_namespaces(7), network_namespaces(7), the kernel's Documentation/networking/ip-sysctl.rst.
"""

from __future__ import annotations

import contextlib
import os
import signal

from vacnet.drivers.process import processes, system_calls

TYPE_CHECKING = False

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from vacnet.drivers.process.plan import DockerPlan, User

IDS = 65536
"""How many users and groups containers have."""
_NEW_USER = 0x10000000
_NEW_NET = 0x40000000
_NETWORK_SETTINGS = {
    "ipv4/ping_group_range": "0 0",  # the machine's group, as the outer name space calls it
    # Without these, IPv6 works only after a second or two.
    "ipv6/conf/default/accept_dad": "0",
    "ipv6/conf/default/router_solicitation_delay": "0",
}
_DONE = b"\0"


class Namespaces:
    """Open name spaces. They last as long as this process, or any process in them."""

    def __init__(self, user: User | None, docker: DockerPlan | None) -> None:
        """Create the name spaces, or raise `OSError`."""
        self._user = user
        uid, gid = (user["uid"], user["gid"]) if user else (os.geteuid(), os.getegid())
        first_uid, first_gid = (docker["first_uid"], docker["first_gid"]) if docker else (0, 0)
        with _after(self._create_outer) as pid:
            if user is None:
                processes.write_control(f"/proc/{pid}/setgroups", "deny")
            _write_maps(pid, outer_map(uid, first_uid), outer_map(gid, first_gid))
            self.outer = open_namespace(pid, "user")
        with _after(self._create_inner) as pid:
            self.inner = open_namespace(pid, "user")
            self.network = open_namespace(pid, "net")
            maps = (inner_map(own, has_more=bool(docker)) for own in (uid, gid))
            with _after(lambda: self._set_up_inner(pid, *maps)):
                pass

    def _create_outer(self) -> None:
        if self._user:
            # What the kernel counts for each user, such as inotify instances, is charged to the creator.
            # The capabilities are for hosts that allow user name spaces only to root and to bwrap.
            system_calls.keep_capabilities()
            os.setresgid(*[self._user["gid"]] * 3)
            os.setresuid(*[self._user["uid"]] * 3)
        system_calls.unshare(_NEW_USER)

    def _create_inner(self) -> None:
        self.become_root(self.outer)
        system_calls.unshare(_NEW_USER | _NEW_NET)

    def _set_up_inner(self, pid: int, uids: str, gids: str) -> None:
        system_calls.setns(self.outer)  # only a process of the parent name space may map more than itself
        _write_maps(pid, uids, gids)
        system_calls.setns(self.network)
        for name, value in _NETWORK_SETTINGS.items():
            processes.put(f"/proc/sys/net/{name}", value)

    def become_root(self, namespace: int) -> None:
        """Make this process root of `outer` or `inner`. It loses all privileges on the host."""
        if self._user:
            os.setgroups(self._user["groups"])
        system_calls.setns(namespace)
        os.setresgid(0, 0, 0)
        os.setresuid(0, 0, 0)

    def join_network(self) -> None:
        """Move this process into the network. It keeps its user, and gains nothing that outlasts execve."""
        if self._user is None:
            system_calls.setns(self.inner)
        system_calls.setns(self.network)


def outer_map(own: int, first: int) -> str:
    """Map root to the machine's id, and the next ids to the subordinate ones from `first`, unless it is 0."""
    return f"0 {own} 1\n" + (f"1 {first} {IDS}\n" if first else "")


def inner_map(own: int, *, has_more: bool) -> str:
    """Map the machine's id to itself, and with `has_more` all others below `IDS` to subordinate ones."""
    ranges = [(own, 0, 1)]
    if has_more:
        ranges += [(0, 1, min(own, IDS)), (own + 1, own + 2, IDS - own - 1)]
    return "".join(f"{inside} {outside} {count}\n" for inside, outside, count in ranges if count > 0)


def _write_maps(pid: int, uids: str, gids: str) -> None:
    processes.write_control(f"/proc/{pid}/uid_map", uids)
    processes.write_control(f"/proc/{pid}/gid_map", gids)


def open_namespace(pid: int, kind: str) -> int:
    return os.open(f"/proc/{pid}/ns/{kind}", os.O_RDONLY)


@contextlib.contextmanager
def _after(step: Callable[[], None]) -> Iterator[int]:
    """Do a step in a child, which cannot be undone in this process, and yield its PID while it waits.

    Raises:
        OSError: the step failed.
    """
    answer, answer_end = os.pipe()
    hold, hold_end = os.pipe()
    pid = os.fork()
    if pid == 0:
        try:
            os.close(hold_end)
            step()
            os.write(answer_end, _DONE)
            os.read(hold, 1)  # returns if the supervisor dies
        except OSError as error:
            os.write(answer_end, str(error.strerror).encode())
        finally:
            os._exit(0)
    os.close(answer_end)
    try:
        if (said := os.read(answer, 1024)) != _DONE:
            raise OSError(0, said.decode() or "a process was killed")
        yield pid
    finally:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
        for handle in (answer, hold, hold_end):
            os.close(handle)
