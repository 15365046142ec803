"""System calls that Python does not offer, or not in every build.

A Python has only the calls that were known where it was compiled. conda-forge compiles for Linux 3.10, so its
builds lack newer calls on every host. Supervisors import this file, so it imports nothing large.

Sources: capset(2), mount(2), prctl(2), pidfd_getfd(2), pidfd_open(2), pidfd_send_signal(2), setns(2),
syscall(2), unshare(2).
"""

from __future__ import annotations

import ctypes
import os
import signal

_SET_PDEATHSIG = 1
_SET_NAME = 15
_SET_SECUREBITS = 28
_SET_CHILD_SUBREAPER = 36
_SET_NO_NEW_PRIVS = 38
_NO_SETUID_FIXUP = 4
_CAPABILITY_VERSION = 0x20080522

# The same on all architectures but Alpha and MIPS. The C library has these functions only since glibc 2.36.
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434
_PIDFD_GETFD = 438

# The fork server looks them up once, for all supervisors.
_libc = ctypes.CDLL(None, use_errno=True)
_prctl = _libc.prctl
_syscall = _libc.syscall
_prctl.argtypes = (ctypes.c_int, ctypes.c_ulong, ctypes.c_ulong, ctypes.c_ulong, ctypes.c_ulong)
_syscall.argtypes = (ctypes.c_long,) * 5
_syscall.restype = ctypes.c_long


def _checked(result: int, name: str) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{name}: {os.strerror(code)}")
    return result


def pidfd_open(pid: int, flags: int = 0) -> int:
    """Return a file descriptor for a process, which becomes readable when the process ends."""
    return _checked(_syscall(_PIDFD_OPEN, pid, flags, 0, 0), "pidfd_open")


def pidfd_send_signal(handle: int, number: int) -> None:
    _checked(_syscall(_PIDFD_SEND_SIGNAL, handle, number, 0, 0), "pidfd_send_signal")


def pidfd_getfd(handle: int, descriptor: int) -> int:
    """Return a copy of another process's file descriptor."""
    return _checked(_syscall(_PIDFD_GETFD, handle, descriptor, 0, 0), "pidfd_getfd")


def unshare(flags: int) -> None:
    _checked(_libc.unshare(flags), "unshare")


def setns(handle: int) -> None:
    _checked(_libc.setns(handle, 0), "setns")


def mount(source: str, target: str, *, kind: str = "", flags: int = 0) -> None:
    _checked(_libc.mount(*map(os.fsencode, (source, target, kind)), ctypes.c_ulong(flags), None), "mount")


def _call_prctl(option: int, value: int) -> None:
    _checked(_prctl(option, value, 0, 0, 0), f"prctl option {option}")


def become_subreaper() -> None:
    """Become the new parent of all our descendants whose own parent ends."""
    _call_prctl(_SET_CHILD_SUBREAPER, 1)


def die_with_parent() -> None:
    """Make the kernel kill us when our parent dies. Changing the user resets this, so call it afterwards."""
    _call_prctl(_SET_PDEATHSIG, signal.SIGKILL)


def give_up_new_privileges() -> None:
    """Prevent set-user-id programs from giving us or our children more privileges (no_new_privs)."""
    _call_prctl(_SET_NO_NEW_PRIVS, 1)


def keep_capabilities() -> None:
    """Keep root's capabilities when we change the user, until we enter another user name space."""
    _call_prctl(_SET_SECUREBITS, _NO_SETUID_FIXUP)


def drop_capabilities() -> None:
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION, 0)
    none = (ctypes.c_uint32 * 6)()
    _checked(_libc.capset(header, none), "capset")


def set_name(name: str) -> None:
    """Set the name that `ps` shows. The kernel cuts it to 15 bytes."""
    buffer = ctypes.create_string_buffer(name.encode())
    _call_prctl(_SET_NAME, ctypes.addressof(buffer))
