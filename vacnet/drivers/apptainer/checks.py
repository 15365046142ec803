"""Finds the variables for a health check in a container. Apptainer keeps no copy of those that it has set."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise

from vacnet.drivers.process import leaving
from vacnet.drivers.process.checks import Launch, given_variables, variables_of
from vacnet.drivers.process.plan import EngineFolder
from vacnet.drivers.process.prepare import marker_inside
from vacnet.drivers.process.processes import Process
from vacnet.machines.environment import SYSTEM_PATH

HOME = "/home/payload"
_GIVEN = re.compile(r"(?:APPTAINER|SINGULARITY)ENV_(.+)")
_WITH_IMAGE_VARIABLES = f"""given=$(export -p)
export PATH={SYSTEM_PATH}
for script in /.singularity.d/env/*.sh; do [ ! -f "$script" ] || . "$script"; done
path=${{1:-$PATH}}
eval "$given"
PATH=$path
shift
exec "$@"
"""
"""As at the container's start, the target's variables override the image's. The target's `PATH` is the first
argument, because some shells export one of their own."""


def container_launch(folder: EngineFolder, first: Process, command: Sequence[str]) -> Launch:
    """Return how to run a command in the container whose init process is `first`."""
    mark, _ = marker_inside(folder.directory)
    for variables in map(variables_of, leaving.children(first)[:1]):
        if mark in variables:
            return list(command), variables
    options = (word for option, word in pairwise(folder.plan["arguments"]) if option == "--env")
    variables = {
        found[1]: value for name, value in given_variables(folder).items() if (found := _GIVEN.match(name))
    }
    variables |= {name: value for name, _, value in (word.partition("=") for word in options)}
    shell = ["/bin/sh", "-c", _WITH_IMAGE_VARIABLES, "sh", variables.get("PATH", "")]
    return [*shell, *command], {"HOME": HOME, **variables}
