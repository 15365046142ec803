"""`python -m tools.bench.child MODULE SECONDS FILE`: one benchmark in a process of its own.

So its threads, its memory and its failure do not reach the next one. The file is in MessagePack, because JSON
has no NaN, and is written after each figure.
"""

from __future__ import annotations

import sys
from importlib import import_module
from pathlib import Path

import msgspec


def _main(module: str, seconds: str, file: str) -> None:
    figures = []
    for figure in import_module(module).measure(float(seconds)):
        figures.append(figure)
        Path(file).write_bytes(msgspec.msgpack.encode(figures))


if __name__ == "__main__":
    _main(*sys.argv[1:])
