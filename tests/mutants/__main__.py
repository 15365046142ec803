"""Plant small bugs, one at a time, and list those that the quick tests miss.

With source files, it plants every bug in them, and runs the tests of --tests. A bug that is marked as a
boundary needs a test only where the limit has a meaning, as it has for a count of machines.

With --sample, it draws bugs from all of agent/, decide/ and brokers/, and judges `make test` as a whole. That
takes a minute or two for each bug that the unit tests of those rooms miss.
"""

import argparse
import ast
import os
import random
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.mutants.bugs import bugs_in
from tests.mutants.hunt import Hunt

ROOMS = ("agent", "decide", "brokers")


def main():
    options = _parse()
    bugs = _sample(options.sample, options.seed) if options.sample else _all_bugs(options.files)
    hunt = Hunt(bugs)
    tests = options.tests or [f"tests/unit/{room}" for room in ROOMS]
    if code := pytest.main(["-qq", "--tier=quick", "--tb=no", "--timeout=0", "--no-summary", *tests], [hunt]):
        return code
    missed = list(_missed_by_make_test(hunt.missed)) if options.sample else hunt.missed
    for bug in missed:
        print(bug)
    for is_boundary, kind in ((False, "bugs"), (True, "moved boundaries")):
        if planted := [bug for bug in bugs if bug.is_boundary == is_boundary]:
            print(f"caught {len(set(planted) - set(missed))} of {len(planted)} {kind}")
    return 0


def _parse():
    parser = argparse.ArgumentParser(
        prog="python -m tests.mutants",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("files", nargs="*", type=Path, metavar="FILE", help="source files or folders")
    parser.add_argument("--tests", nargs="+", help="default: the unit tests of those three rooms")
    parser.add_argument("--sample", type=int, metavar="COUNT")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(10**6))
    options = parser.parse_args()
    if bool(options.files) == bool(options.sample):
        parser.error("give either source files or --sample")
    for path in options.files:
        if not path.exists():
            parser.error(f"there is no {path}")
    return options


def _all_bugs(paths):
    files = [file for path in paths for file in (sorted(path.rglob("*.py")) if path.is_dir() else [path])]
    return [bug for file in files for bug in bugs_in(file)]


def _sample(count, seed):
    bugs = [bug for bug in _all_bugs(Path("vacnet", room) for room in ROOMS) if not bug.is_boundary]
    print(f"drawing {count} of {len(bugs)} bugs with the seed {seed}", flush=True)
    return sorted(random.Random(seed).sample(bugs, count), key=lambda bug: (bug.path, bug.line))


def _missed_by_make_test(bugs):
    """Write each bug into a copy of the checkout, so that the programs which tests start have it too."""
    with tempfile.TemporaryDirectory() as name:
        copy = Path(name, "vacnet")
        shutil.copytree(".", copy, symlinks=True, ignore=shutil.ignore_patterns(".venv", ".*_cache", "build"))
        if failure := _first_failure(copy):
            sys.exit(f"`make test` fails without any bug: {failure}")
        for bug in bugs:
            (copy / bug.path).write_text(ast.unparse(bug.tree()), encoding="utf-8")
            failure = _first_failure(copy)
            shutil.copyfile(bug.path, copy / bug.path)
            print(f"{bug}\n    {failure or 'missed'}", flush=True)
            if not failure:
                yield bug


def _first_failure(checkout):
    """Run `make test`, and return a test that fails: its name shows whether the bug was the cause."""
    environment = os.environ | {"PYTEST_ADDOPTS": "--exitfirst"}
    done = subprocess.run(
        ["make", "test"], cwd=checkout, env=environment, capture_output=True, encoding="utf-8", check=False
    )
    if done.returncode == 0:
        return ""
    lines = done.stdout.splitlines()
    return next((line for line in lines if line.startswith(("FAILED", "ERROR"))), done.stderr.strip())


if __name__ == "__main__":
    sys.exit(main())
