"""The libvirt client: messages of libvirt 9 and QEMU 7, their remedies, and connections."""

import asyncio
import builtins
import gc
import re
import sys
import threading
import time
from types import ModuleType

import pytest

from tests import codes, wording
from vacnet.drivers.base import RefusalError, start_failure
from vacnet.drivers.libvirt import client as libvirt_client
from vacnet.drivers.libvirt.client import (
    PRESSING_THREADS,
    SLOW_THREADS,
    START_REMEDIES,
    LibvirtClient,
    LibvirtTimeouts,
    explain_refusal,
    is_away,
)
from vacnet.machines.driver import StartFailedError, UnavailableError

NOT_NOW = [
    "internal error: unable to write /var/lib/libvirt/qemu/x: No space left on device",
    "qemu-system-x86_64: cannot set up guest memory 'pc.ram': Cannot allocate memory",
    "qemu-system-x86_64: Could not access KVM kernel module: No such file or directory",
    "Cannot access storage file '/var/lib/vacnet/root.qcow2' (as uid:64055, gid:109): Permission denied",
    "unsupported configuration: virtiofs does not yet support read-only mode",
    "Network filter not found: no nwfilter with matching name 'clean-traffic'",
    "Failed to connect socket to '/run/libvirt/virtlogd-sock': Connection refused",
    "Timed out during operation: cannot acquire state change lock",
]


def test_what_a_retry_or_an_admin_can_fix_is_no_outcome():
    errors = [start_failure("libvirt", RefusalError(1, message), START_REMEDIES) for message in NOT_NOW]
    assert {type(error) for error in errors} == {UnavailableError}
    wording.check(errors)


def test_other_refusals_are_failed_starts_with_qemus_message():
    found = start_failure("libvirt", RefusalError(1, "internal error: qemu said\n  no"), START_REMEDIES)
    assert isinstance(found, StartFailedError)
    assert str(found) == "internal error: qemu said no"


@pytest.mark.parametrize(
    "words",
    [
        "Failed to connect socket to '/var/run/libvirt/libvirt-sock': No such file or directory",
        "internal error: client socket is closed",
        "End of file while reading data: Input/output error",
        "Cannot recv data: Connection reset by peer",
        "internal error: connection closed due to keepalive timeout",
    ],
)
def test_a_lost_connection_is_recognised_by_its_message(words):
    assert is_away(words)
    assert not is_away("Domain not found: no domain with matching uuid")


@pytest.mark.parametrize(
    "words",
    [
        "Failed to connect socket to '/run/libvirt/virtlogd-sock': Connection refused",
        "Unable to read from monitor: Connection reset by peer",
        "failed to connect to monitor socket: Connection refused",
    ],
)
def test_errors_about_other_daemons_are_no_lost_connection(words):
    assert not is_away(words)


@pytest.mark.parametrize(
    ("path", "programs", "command"),
    [
        ([libvirt_client.DEBIAN_MODULES], ["apt-get"], r"apt-get install python3-libvirt`"),
        ([], ["apt-get"], r"apt-get install libvirt-dev .* && /.* -m pip install libvirt-python`"),
        ([], [], r"dnf install --enablerepo=crb libvirt-devel gcc python3.* -m pip install libvirt-python`"),
    ],
)
async def test_without_its_library_the_probe_says_what_to_install(monkeypatch, path, programs, command):
    real = builtins.__import__

    def none(name, *rest, **more):
        if name == "libvirt":
            raise ImportError("No module named 'libvirt'")
        return real(name, *rest, **more)

    monkeypatch.delitem(sys.modules, "libvirt", raising=False)
    monkeypatch.setattr(builtins, "__import__", none)
    others = [one for one in sys.path if one != libvirt_client.DEBIAN_MODULES]
    monkeypatch.setattr(sys, "path", [*others, *path])
    monkeypatch.setattr(
        libvirt_client, "is_installed", lambda *names: any(name in programs for name in names)
    )
    libvirt = LibvirtClient("qemu:///system")
    with codes.raises(UnavailableError, "libvirt.no-library") as caught:
        await libvirt.ask(lambda connection: connection)
    assert re.search(f"`{command}", caught.value.problem.remedy)
    libvirt.close()


class _Silent(ModuleType):
    """A library whose daemon never answers."""

    libvirtError = RuntimeError  # noqa: N815 (the library's name)
    why = ""

    def open(self, _uri):
        raise RuntimeError(f"Failed to connect socket to {self.why}")


@pytest.mark.parametrize(
    "why",
    [
        "'/run/none': No such file or directory",
        "'/run/virtqemud-sock': No such file or directory",
        "'/run/virtqemud-sock': Permission denied",
    ],
)
async def test_an_unreachable_libvirt_has_a_remedy(monkeypatch, tmp_path, why):
    monkeypatch.setattr(libvirt_client, "is_installed", lambda *_: True)
    library = _Silent("libvirt")
    library.why = why
    monkeypatch.setattr(libvirt_client, "load", lambda: library)
    client = LibvirtClient(f"qemu+unix:///system?socket={tmp_path}/none")
    with wording.raises(UnavailableError, "libvirt.no-answer"):
        await client.ask(lambda connection: connection)
    client.close()


def test_a_refused_authentication_has_a_remedy():
    refusal = RefusalError(45, "authentication unavailable: no polkit agent available")
    wording.check(explain_refusal("qemu:///system", refusal))


class Connection:
    """Counts who asks over it at the same time."""

    def __init__(self):
        self.alive = True
        self.closed = threading.Event()
        self._asking = threading.Lock()

    def isAlive(self):  # noqa: N802 (the library's name)
        return self.alive

    def wait(self, gate):
        assert self._asking.acquire(blocking=False), "two ask over one connection"
        gate.wait(5)
        self._asking.release()
        return self

    def close(self):
        self.closed.set()


class Library(ModuleType):
    """A library whose connections are counted."""

    libvirtError = RuntimeError  # noqa: N815 (the library's name)

    def open(self, _uri):
        return Connection()


@pytest.fixture
def client(monkeypatch):
    monkeypatch.setattr(libvirt_client, "load", lambda: Library("libvirt"))
    return LibvirtClient("test:///none")


async def test_questions_at_the_same_time_go_over_connections_of_their_own(client):
    together = threading.Barrier(SLOW_THREADS)
    used = await asyncio.gather(*(client.make(lambda held: held.wait(together)) for _ in range(SLOW_THREADS)))
    assert len({id(one) for one in used}) == SLOW_THREADS


async def test_of_many_starts_that_are_ordered_together_none_is_given_up_for_its_wait(client):
    client.timeouts = LibvirtTimeouts(make_seconds=1.0)
    # Each sleep stands for a slow call of the engine.
    await asyncio.gather(*(client.make(lambda _: time.sleep(0.3)) for _ in range(5 * SLOW_THREADS)))


async def test_quick_requests_share_the_connection_for_events(client):
    heard = list[object]()
    client.on_connect = lambda _library, made: heard.append(made)
    open_gate = threading.Event()
    open_gate.set()
    used = await asyncio.gather(*(client.ask(lambda held: held.wait(open_gate)) for _ in range(20)))
    await client.make(lambda held: held.wait(open_gate))
    assert {id(one) for one in used} == {id(heard[0])}
    assert len(heard) == 1
    used[0].alive = False
    again = await client.ask(lambda held: held.wait(open_gate))
    assert heard == [used[0], again]


async def test_hanging_power_button_requests_block_no_other_requests(client):
    heard, now = threading.Event(), threading.Event()
    now.set()
    presses = [
        asyncio.create_task(client.send_to_qemu(lambda held: held.wait(heard)))
        for _ in range(5 * PRESSING_THREADS)
    ]
    try:
        await asyncio.sleep(0)
        async with asyncio.timeout(3):
            await client.ask(lambda held: held.wait(now))
            await client.make(lambda held: held.wait(now))
        assert not any(press.done() for press in presses)
    finally:
        heard.set()
        await asyncio.gather(*presses)


async def test_closing_closes_each_connection_in_its_own_thread(client):
    now = threading.Event()
    now.set()
    used = [await put(lambda held: held.wait(now)) for put in (client.ask, client.make, client.send_to_qemu)]
    client.close()
    gc.collect()
    for one in used:
        assert await asyncio.to_thread(one.closed.wait, 5)
