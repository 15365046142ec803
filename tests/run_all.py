"""What `make test-all` and `make fuzz` run: pytest for each part, and a table of their results and times."""

from __future__ import annotations

import argparse
import hashlib
import os
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from pytest import ExitCode  # noqa: PT013 (this is no test)

from tests import changes
from tests.child import run_to_end
from tests.journal import count_skipped, passed_in
from tests.parts import NAMES, PARTS, Part, part_of

JOURNALS = Path(".pytest_cache/journals")


@dataclass(frozen=True)
class Result:
    part: Part
    code: int
    seconds: float
    skipped: int

    def __str__(self) -> str:
        verdict = "passed" if self.code == ExitCode.OK else "FAILED"
        skipped = f", {self.skipped} skipped" if self.skipped else ""
        return f"{self.part.name:12} {verdict} {self.seconds / 60:6.1f} min{skipped}"


def main(arguments: Sequence[str]) -> int:
    options = _parse(arguments)
    journal = _journal(options)
    if options.since:
        options.tests = changes.select(options.since)
        if not options.tests:
            print(f"No change since {options.since} concerns a test.")
            return ExitCode.OK
    passed_earlier = passed_in(journal)
    results = list(_run_parts(options, journal))
    print()
    for result in results:
        print(result)
    if passed_earlier:
        print(f"Left out because they passed in an earlier run: {len(passed_earlier)}")
    elif not results:
        print("No test was selected.")
        return ExitCode.NO_TESTS_COLLECTED
    failure = next((result.code for result in results if result.code != ExitCode.OK), ExitCode.OK)
    if failure:
        print("To run only the tests that have not passed, add RESUME=1 to the command.")
    else:  # or resuming next week would pass without running anything
        journal = journal.replace(journal.with_suffix(".complete.tsv"))
    print(f"Each test's seconds and result: {journal}")
    return failure


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="make test-all", description=__doc__)
    parser.add_argument("tests", nargs="+", help="folders, files or single tests")
    parser.add_argument("--part", action="append", choices=NAMES, dest="parts")
    parser.add_argument("--subject", default="")
    parser.add_argument("--since", default="", help="select by the files that changed since this commit")
    parser.add_argument("--tier", help="instead of the quick, medium and slow tests")
    parser.add_argument("--workers", help="instead of each part's own number")
    parser.add_argument("--resume", action="store_true")
    options, options_of_pytest = parser.parse_known_args(arguments)
    for test in options.tests:
        if not _path_of(test).exists():  # with workers, pytest would only say that it has found no tests
            parser.error(f"there is no {_path_of(test)}")
    options.for_pytest = options_of_pytest + ([f"--tier={options.tier}"] if options.tier else [])
    options.tests = [test.rstrip("/") for test in options.tests]
    if options.since and options.tests != ["tests"]:
        parser.error("SINCE selects the tests; narrow them with PART or SUBJECT instead of TESTS")
    options.parts = sorted({part.name for name in options.parts or NAMES for part in NAMES[name]})
    return options


def _journal(options: argparse.Namespace) -> Path:
    """Return the journal of this selection, so that a short run does not erase that of a long one."""
    selection = repr([options.tests, options.parts, options.subject, options.since, options.tier])
    journal = JOURNALS / f"{hashlib.sha256(selection.encode()).hexdigest()[:8]}.tsv"
    JOURNALS.mkdir(parents=True, exist_ok=True)
    journal.open("ab" if options.resume else "wb").close()
    return journal


def _run_parts(options: argparse.Namespace, journal: Path) -> Iterator[Result]:
    """Run the parts that have selected tests."""
    for part in PARTS:
        tests = [test for test in options.tests if _overlaps(test, part)]
        if part.name not in options.parts or not tests:
            continue
        print(f"\n=== part {part.name}", flush=True)
        command = [sys.executable, "-m", "pytest", f"-n{options.workers or part.workers}", "--dist=loadgroup"]
        command += [f"--part={part.name}", f"--journal={journal}", "--durations=10", "-k", options.subject]
        began, skipped_before = time.monotonic(), count_skipped(journal)
        code, was_interrupted = run_to_end([*command, *options.for_pytest, *tests])
        seconds, skipped = time.monotonic() - began, count_skipped(journal) - skipped_before
        if was_interrupted:
            yield Result(part, ExitCode.INTERRUPTED, seconds, skipped)
            return
        if code != ExitCode.NO_TESTS_COLLECTED:
            yield Result(part, code, seconds, skipped)


def _path_of(test: str) -> Path:
    return Path(os.path.relpath(test.partition("::")[0]))


def _overlaps(test: str, part: Part) -> bool:
    path = _path_of(test)
    return part_of(path) is part or any(Path(listed).is_relative_to(path) for listed in part.paths)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
