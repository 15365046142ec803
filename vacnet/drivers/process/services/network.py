"""Connects a machine's own network to the outside, through slirp4netns. Part of the supervisor.

slirp4netns opens the machine's connections as the machine's user, so the host's firewall rules for that user
still apply.

Sources: slirp4netns(1), the kernel's Documentation/networking/filter.rst and tuntap.rst.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import struct

from vacnet.drivers.process import processes, system_calls

TYPE_CHECKING = False

if TYPE_CHECKING:
    from vacnet.drivers.process.services.namespaces import Namespaces
    from vacnet.drivers.process.services.service import Service

ADDRESSES = "198.19.254.0/24"
"""Reserved for benchmarks (RFC 2544). The default, 10.0.2.0/24, would hide a part of many sites' networks."""
RESOLVER_V4, RESOLVER_V6 = "198.19.254.3", "fd00::3"
"""slirp4netns forwards queries for these to the host's first name server of the same IP version."""
_DEVICE = "tap0"


def start(service: Service, program: str, namespaces: Namespaces) -> None:
    """Start slirp4netns, and wait until the network works."""
    ready, ready_end = os.pipe()

    def enter() -> None:
        for handle in (ready_end, namespaces.network):
            os.set_inheritable(handle, True)  # noqa: FBT003 (os's own signature)
        namespaces.become_root(namespaces.outer)
        system_calls.give_up_new_privileges()

    arguments = [program, "--configure", "--mtu=65520", f"--cidr={ADDRESSES}", "--enable-ipv6"]
    arguments += [
        "--disable-host-loopback",
        "--enable-sandbox",
        "--enable-seccomp",
        f"--ready-fd={ready_end}",
    ]
    service.run([*arguments, "--netns-type=path", f"/proc/self/fd/{namespaces.network}", _DEVICE], {}, enter)
    os.close(ready_end)
    service.wait_for(ready)
    os.close(ready)
    _drop_packets_for_loopback(service.pid)


# --- the host's loopback --------------------------------------------------------------------------
# `--disable-host-loopback` only closes the gateway's address. slirp4netns still delivers a packet that is
# addressed to 127.0.0.1, and a job can send one by binding a socket to the device. A job with Docker could
# remove a firewall rule, but not a filter on slirp4netns's end of the device.

_LOAD_WORD = 0x20
_LOAD_HALF = 0x28
_LOAD_BYTE = 0x30
_IF_EQUAL = 0x15
_RETURN = 0x06
_FILTER = (
    # Operation, instructions to skip if true and if false, operand.
    (_LOAD_HALF, 0, 0, 12),  # the type of the Ethernet frame
    (_IF_EQUAL, 0, 3, 0x0800),
    (_LOAD_BYTE, 0, 0, 30),  # the start of an IPv4 destination
    (_IF_EQUAL, 5, 0, 127),
    (_IF_EQUAL, 4, 3, 0),  # 0.0.0.0 means this host too
    (_IF_EQUAL, 0, 2, 0x86DD),
    (_LOAD_WORD, 0, 0, 38),  # the start of an IPv6 destination
    (_IF_EQUAL, 1, 0, 0),  # ::, ::1, and IPv4 addresses written as IPv6
    (_RETURN, 0, 0, 0xFFFFFFFF),  # pass
    (_RETURN, 0, 0, 0),  # drop
)
_ATTACH_FILTER = 0x801054D5 if os.uname().machine.startswith("ppc") else 0x401054D5
"""TUNATTACHFILTER of linux/if_tun.h, on 64-bit hosts."""


def _drop_packets_for_loopback(pid: int) -> None:
    folder = f"/proc/{pid}/fdinfo"
    names = os.listdir(folder)  # noqa: PTH208 (pathlib is large)
    number = next((name for name in names if f"iff:\t{_DEVICE}" in processes.text(f"{folder}/{name}")), -1)
    process = system_calls.pidfd_open(pid)
    device = system_calls.pidfd_getfd(process, int(number))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *row) for row in _FILTER))
    fcntl.ioctl(device, _ATTACH_FILTER, struct.pack("HP", len(_FILTER), ctypes.addressof(code)))
    os.close(device)
    os.close(process)
