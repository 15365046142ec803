"""`python -m tools.bench [NAME ...] [--seconds N] [--json FILE] [--base COMMIT]`: run benchmarks."""

from __future__ import annotations

import argparse
import math
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from tools.bench import sites
from tools.bench.baseline import compare
from tools.bench.figure import Figure
from tools.bench.programs import prepared
from tools.bench.table import BENCHES, module_of
from tools.space.space import CHECKOUT


def main(arguments: Sequence[str]) -> int:
    """Run one command line; the exit code is 1 if a benchmark failed, but not for a missed goal."""
    parser = argparse.ArgumentParser(prog="python -m tools.bench", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"of {', '.join(BENCHES)}; none: all")
    parser.add_argument("--seconds", type=float, default=60.0, help="to measure for (default: %(default)s)")
    parser.add_argument("--json", type=Path, help="a file for the figures, written after each benchmark")
    parser.add_argument("--base", metavar="COMMIT", help="compare with this commit")
    options = parser.parse_args(arguments)
    names = options.names or list(BENCHES)
    if unknown := [name for name in names if name not in BENCHES]:
        parser.error(f"no such benchmark: {' '.join(unknown)}")
    if options.base:
        if not options.names:  # it takes hours, and has no figure of speed or memory to compare
            names.remove("largest-sites")
        if "sites" in names:  # simulated, so once is enough; the commit may not have these sites
            names.remove("sites")
            sites.compare(options.base, (), sites.new_seed())
        if failed := compare(names, options.seconds, options.base):
            sys.stderr.write(
                f"not compared, because they failed here or on {options.base}: {' '.join(failed)}\n"
            )
    elif failed := _run_all(names, options.seconds, options.json):
        sys.stderr.write(f"failed: {' '.join(failed)}\n")
    return int(bool(failed))


def _run_all(names: Sequence[str], seconds: float, json_file: Path | None) -> list[str]:
    """Print and save the figures of each benchmark when it ends; return those that failed."""
    all_figures, failed = [], []
    for name in names:
        print(f"== {name}", flush=True)
        began = time.monotonic()
        figures, problem = _run(name, seconds)
        for figure in figures:
            print(figure.as_line())
        end = f"FAILED ({problem})" if problem else "ended"
        print(f"== {name} {end} after {time.monotonic() - began:.0f} s\n", flush=True)
        all_figures += figures
        if json_file:
            json_file.write_bytes(msgspec.json.format(msgspec.json.encode(all_figures), indent=2))
        if problem:
            failed.append(name)
    return failed


def _run(name: str, seconds: float) -> tuple[list[Figure], str]:
    """Return the figures that a benchmark gave, and why it failed, if it did."""
    with tempfile.NamedTemporaryFile() as file:
        command = [sys.executable, "-m", "tools.bench.child", module_of(name), str(seconds), file.name]
        try:
            # Not `subprocess.run`, which kills it on Ctrl-C before it has ended its daemons.
            with prepared(BENCHES[name]), subprocess.Popen(command, cwd=CHECKOUT) as child:
                code = child.wait()
        except OSError as error:
            return [], str(error)
        written = file.read()
    figures = msgspec.msgpack.decode(written, type=list[Figure]) if written else []
    if code:
        return figures, f"exit code {code}"
    return figures, "it measured nothing" if all(math.isnan(one.value) for one in figures) else ""


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
