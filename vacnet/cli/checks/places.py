"""Attaches a problem to the file and line that define a target."""

from __future__ import annotations

from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.model import Target
from vacnet.problems import Problem


def at_target(target: Target, option: str, problem: Problem) -> FileProblem:
    """Return a warning about an option of a target or, if `option` is empty, about the target itself."""
    place = target.places.get(option) or target.places.get(option.partition(".")[0])
    key = f"targets.{target.name}.{option}" if option else f"targets.{target.name}"
    return FileProblem.at(place or parse_place(target.origin), key, problem, fatal=False)


def parse_place(text: str) -> Place:
    """Parse a place written as ``file:line``."""
    file, _, line = text.rpartition(":")
    return Place(file, int(line)) if line.isdecimal() else Place(text)
