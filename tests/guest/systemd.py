"""A machine to try a factory on: a guest with systemd as init and cgroup version 2 alone.

    with booted() as guest:
        assert guest.run("systemctl is-system-running").output == "running\\n"

It uses KVM where that works. Elsewhere it is emulated, and each command takes some ten times as long.
"""

from __future__ import annotations

import base64
import io
import json
import os
import socket
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tests.guest.debian import cached_image
from vacnet.drivers.host import inspect_kvm

BOOT_SECONDS = 300.0
"""On a busy host; a quiet one takes a tenth."""
COMMAND_SECONDS = 120.0
STEP_SECONDS = 600.0
"""For what an emulated processor takes minutes for."""
OFF_SECONDS = 180.0
MEMORY_MIB = 1024


@dataclass(frozen=True, slots=True)
class Answer:
    """What became of a command."""

    code: int
    output: str
    """What it wrote to stdout and stderr."""


class Guest:
    """A guest with a disk of its own; `boot` it first."""

    def __init__(self, image: Path, home: Path, memory_mib: int) -> None:
        """Make the disk, which holds only what is different from the image's.

        Args:
            image: the folder with `disk`, `kernel` and `initrd`; they stay as they are.
            home: a folder for the guest's own files.
            memory_mib: its memory.

        Raises:
            OSError: there is no room for it, or no QEMU.
        """
        self._image = image
        self._memory_mib = memory_mib
        self._disk = home / "disk"
        self._console = home / "console"
        self._ends = ExitStack()
        make = ("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", image / "disk", self._disk)
        subprocess.run(make, check=True)

    def boot(self) -> None:
        """Switch it on, and wait until it takes commands.

        Raises:
            OSError: it does not boot.
        """
        ours, theirs = socket.socketpair()
        self._port = self._ends.enter_context(ours)
        self._lines = self._ends.enter_context(ours.makefile("rb"))
        with theirs:
            words = _words(self._image, self._disk, self._console, theirs.fileno(), self._memory_mib)
            self._machine = subprocess.Popen(words, pass_fds=[theirs.fileno()], stdin=subprocess.DEVNULL)
        self._ends.callback(self._machine.wait)
        self._ends.callback(self._machine.kill)
        self._next_line(BOOT_SECONDS)

    def cut_power(self) -> None:
        """End it at once; what it had not yet written to its disk is lost."""
        self._ends.close()

    def run(self, command: str, *, given: bytes = b"", seconds: float = COMMAND_SECONDS) -> Answer:
        """Run a line of shell as root, with `given` as its input, and wait for its end.

        Raises:
            OSError: the guest did not answer in time.
        """
        self._send(command, given, seconds)
        return Answer(**json.loads(self._next_line(seconds)))

    def copy(self, source: Path, place: str) -> None:
        """Copy a file or a folder of the host to a path in the guest.

        Raises:
            OSError: the guest did not take it.
        """
        held = io.BytesIO()
        with tarfile.open(fileobj=held, mode="w") as archive:
            archive.add(source, place.lstrip("/"), filter=_of_root)
        answer = self.run("tar --extract --directory=/", given=held.getvalue(), seconds=STEP_SECONDS)
        if answer.code:
            raise OSError(f"{source} was not copied: {answer.output}")

    def reboot(self, command: str) -> None:
        """Run a command that boots the guest anew, and wait until it is up again.

        Raises:
            OSError: the guest did not come back.
        """
        self._send(command, b"", COMMAND_SECONDS)
        while json.loads(self._next_line(BOOT_SECONDS)):  # the command's own answer may come before
            pass

    def power_off(self) -> None:
        """Have it end all that runs there, and wait until it is off."""
        self._send("systemctl poweroff", b"", COMMAND_SECONDS)  # it may be gone before it could answer
        self._machine.wait(OFF_SECONDS)

    def _send(self, command: str, given: bytes, seconds: float) -> None:
        asked = {"command": command, "given": base64.b64encode(given).decode()}
        self._port.settimeout(seconds)
        self._port.sendall(json.dumps(asked).encode() + b"\n")

    def _next_line(self, seconds: float) -> bytes:
        self._port.settimeout(seconds)
        with suppress(TimeoutError):
            if line := self._lines.readline():
                return line
        said = self._console.read_text(encoding="utf-8", errors="replace")
        raise OSError(f"the guest did not answer within {seconds:.0f} s; it said last:\n{said[-2000:]}")


def says(guest: Guest, command: str) -> str:
    """Run a command that has to succeed, and return what it says."""
    answer = guest.run(command, seconds=STEP_SECONDS)
    assert answer.code == 0, f"{command}: {answer.output}\n{guest.run('journalctl -u vacnet -n 30').output}"
    return answer.output.strip()


@contextmanager
def booted(image: Path | None = None, memory_mib: int = MEMORY_MIB) -> Iterator[Guest]:
    """Boot a guest, and power it off after the block; what was written to its disk is gone then.

    Args:
        image: the folder with its disk and kernel; None: that of `cached_image`.
        memory_mib: its memory.

    Raises:
        OSError: it cannot be built or does not boot.
    """
    with tempfile.TemporaryDirectory(prefix="vacnet-guest-") as held:
        guest = Guest(image or cached_image(), Path(held), memory_mib)
        try:
            guest.boot()
            yield guest
            guest.power_off()
        finally:
            guest.cut_power()


def accelerator(root: Path = Path("/")) -> tuple[str, ...]:
    """Return QEMU's options for the processor of a guest on the host whose files are below `root`.

    QEMU's own fallback is not enough: on some clouds /dev/kvm answers, but cannot run a guest.
    """
    if inspect_kvm(None, frozenset(), "", root).kvm_problem or not os.access(
        root / "dev/kvm", os.R_OK | os.W_OK
    ):
        return ("-accel", "tcg,thread=multi")
    return ("-accel", "kvm", "-cpu", "host")


def _words(image: Path, disk: Path, console: Path, port: int, memory_mib: int) -> list[str]:
    """Return the command that boots a disk with an image's kernel."""
    return [
        *("qemu-system-x86_64", *accelerator(), "-smp", "2", "-m", str(memory_mib)),
        *("-display", "none", "-vga", "none", "-nodefaults", "-no-user-config"),
        *("-kernel", str(image / "kernel"), "-initrd", str(image / "initrd")),
        *("-append", "console=ttyS0 quiet panic=-1 systemd.getty_auto=0"),
        *("-drive", f"file={disk},format=qcow2,if=virtio"),
        *("-serial", f"file:{console}"),
        *("-chardev", f"socket,id=agent,fd={port}"),
        *("-device", "virtio-serial", "-device", "virtserialport,chardev=agent,nr=1"),
    ]


def _of_root(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Give an entry to root, and leave out what the host's Python compiled."""
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return None if "__pycache__" in entry.name else entry
