"""Finds the lines of the targets' environment files that other programs read differently."""

from __future__ import annotations

from itertools import islice

from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.model import Target
from vacnet.config.other_readers import find_differences
from vacnet.config.variables import read_assignments
from vacnet.drivers.base import HangSafeReader
from vacnet.machines.environment import known_to_file, load_file
from vacnet.problems import ProblemError

LINES_MAX = 20
"""How many lines of one file are reported."""


async def check_environment_file(target: Target) -> list[FileProblem]:
    """Return a warning at each such line. It does not name the target, because several may share the file."""

    def check() -> list[FileProblem]:
        problems = []
        known = set(known_to_file(target))
        for path, data in (load_file(target, name) for name in target.environment_files):
            found = islice(find_differences(data, known), LINES_MAX)
            problems += [FileProblem.at(Place(str(path), line), "", one, fatal=False) for line, one in found]
            known |= {one.name for one in read_assignments(data) if one.written is not None}
        return problems

    try:
        return await HangSafeReader().run(f"{target.name}'s environment_file", check)
    except ProblemError:  # reported with the target's program
        return []
