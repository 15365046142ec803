"""`python -m tests.engines list` says which engines answer; `run -- COMMAND` brings them for a command."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Sequence

from tests.child import run_to_end
from tests.engines.bring import brought
from tests.engines.table import ENGINES, wanted

USAGE = "usage: python -m tests.engines list | run -- COMMAND..."


def main(words: Sequence[str]) -> int:
    """Carry out one command line and return its exit code."""
    match words:
        case ["list"]:
            return _list()
        case ["run", "--", *command] if command:
            return _run(command)
        case _:
            sys.stderr.write(f"{USAGE}\n")
            return 2


def _list() -> int:
    problems = {name: engine.probe() for name, engine in ENGINES.items()}
    for name, problem in problems.items():
        print(f"{name:10} {problem or 'answers'}")
    return int(any(problems.values()))


def _run(command: Sequence[str]) -> int:
    with brought() if wanted() else contextlib.nullcontext():
        code, _ = run_to_end(command)
        return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
