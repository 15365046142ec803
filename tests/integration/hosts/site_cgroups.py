"""Gives each site of a test its own cgroups.

The hosts of all sites have the same names and state directories. On one kernel, two machines that start
in the same second would therefore share a cgroup, and the end of one would kill the other.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tools.waiting import until
from vacnet.drivers.process import limits

SECONDS = 60.0


class SiteCgroups:
    def __init__(self, name: str) -> None:
        folders = {Path(tree.base, name): tree.version for tree in limits.cgroup_trees()}
        self.folders = list(folders)
        joins = "".join(f"echo 0 >{one}/tasks; " for one, version in folders.items() if version == 1)
        self.enter = ("sh", "-ec", f'{joins}exec "$@"', "sh")
        """Goes before each command. In version 1, a factory creates machines below its own cgroup."""
        self.version_2 = next((str(one) for one, version in folders.items() if version == 2), "")
        """A host mounts this over its parent, because there a factory creates machines below the root."""

    @contextmanager
    def made(self) -> Iterator[None]:
        for folder in self.folders:
            folder.mkdir()
        try:
            yield
        finally:
            until(self._remove, SECONDS, "the processes of the site have ended")

    def _remove(self) -> bool:
        for top in filter(Path.exists, self.folders):
            for folder in sorted(top.glob("**/"), reverse=True):
                with suppress(OSError):
                    folder.rmdir()
        return not any(map(Path.exists, self.folders))
