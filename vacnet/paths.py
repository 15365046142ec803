"""Whether a path exists, with an `OSError` if that cannot be found out.

Since Python 3.14, the methods of `Path` with these names return False for any error. A folder that may not be
entered, or a failing disk, would then look like "no keys" or "no machines".
"""

from __future__ import annotations

import errno
import stat
from pathlib import Path

_MISSING = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP})


def exists(path: Path) -> bool:
    return _mode(path) is not None


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode(path) or 0)


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode(path) or 0)


def is_socket(path: Path) -> bool:
    return stat.S_ISSOCK(_mode(path) or 0)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # no file can have this name
        return None
    except OSError as error:
        if error.errno in _MISSING:
            return None
        raise
