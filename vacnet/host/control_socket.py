"""Creates the control socket of a factory, or says why that is not possible."""

from __future__ import annotations

import grp
import os
import socket
from contextlib import suppress
from pathlib import Path

from vacnet.config.patterns import SOCKET_PATH_MAX, UNFINISHED_SOCKET_SUFFIX
from vacnet.paths import exists
from vacnet.ports import BACKLOG
from vacnet.problems import ProblemError

SOCKET_MODE = 0o660


class SocketFileError(ProblemError):
    """The socket cannot be created."""


def listen_at(path: Path, group: str) -> socket.socket:
    """Return a socket that listens at `path`, with mode 0660 and owned by `group` if that group exists.

    Raises:
        SocketFileError: another factory listens there, or the path cannot be a socket.
    """
    most = SOCKET_PATH_MAX - len(UNFINISHED_SOCKET_SUFFIX)
    if len(os.fsencode(path)) > most:
        raise SocketFileError(
            "socket.too-long", f"{path}: this path is too long", f"use at most {most} bytes"
        )
    refuse_if_taken(path)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        new = path.with_name(path.name + UNFINISHED_SOCKET_SUFFIX)
        new.unlink(missing_ok=True)
        listener.bind(str(new))
        with suppress(KeyError, PermissionError):  # no such group, or not root: only our user has access
            os.chown(new, -1, grp.getgrnam(group).gr_gid)
        new.chmod(SOCKET_MODE)
        listener.listen(BACKLOG)
        new.rename(path)
    except OSError as error:
        listener.close()
        raise SocketFileError(
            "socket.not-created",
            f"{path}: cannot be created ({error.strerror})",
            "check its directory and disk",
        ) from error
    return listener


def refuse_if_taken(path: Path) -> None:
    """Check that a socket may be created at a path.

    Raises:
        SocketFileError: another factory listens there, or the file is not a socket.
    """
    if not exists(path) and not path.is_symlink():
        return
    if not path.is_socket():
        text = "this file exists but is not a socket"
        raise SocketFileError("socket.other-file", f"{path}: {text}", "remove it or choose another path")
    with suppress(ConnectionRefusedError, FileNotFoundError), socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(str(path))
        except PermissionError:
            text = "this socket belongs to another user"
            raise SocketFileError("socket.other-user", f"{path}: {text}", "choose another path") from None
        text = "another factory is listening there"
        raise SocketFileError("socket.in-use", f"{path}: {text}", "stop that factory, or choose another path")
