"""What vacnet says, recorded in one file for each folder of `tests/unit`.

Tests of behaviour look at codes and data, and pass messages and screens to `check`. After rewording a
message, run `make wording` and read the difference; no test has to change. `RECORD_WORDING=1 pytest ...`
records only the tests that it runs.
"""

import fcntl
import os
import re
import tempfile
from collections import Counter
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import pytest

from vacnet.problems import Problem, ProblemError

FOLDER = Path(__file__).parent
_HEADING = re.compile(r"^=== (.*)\n", re.MULTILINE)
_TEMPORARY = re.compile(
    re.escape(tempfile.gettempdir()) + r"/(pytest-of-[^/]+/pytest-\d+/(popen-gw\d+/)?[\w-]+|tmp\w{8})"
)
_calls = Counter()


def check(said, *, hide=()):
    """Compare a text, a problem, an error or a list of them with what was recorded for this test.

    `hide` has the values that differ from run to run, such as ports. Temporary folders are always hidden.
    """
    test = _running_test()
    _calls[test] += 1
    file, _, function = test.partition("::")
    name = f"{Path(file).stem}: {function}"
    text = _as_text(said)
    for value in hide:
        text = text.replace(str(value), "...")
    check_named(name if _calls[test] == 1 else f"{name} #{_calls[test]}", text)


def check_named(name, text):
    """Compare a text, such as a screen, with what was recorded under this name."""
    path = FOLDER / f"{Path(_running_test().partition('::')[0]).parent.name}.txt"
    text = _printable(_TEMPORARY.sub("TMP", text)).removesuffix("\n") + "\n"
    if os.environ.get("RECORD_WORDING"):
        _record(path, name, text)
    else:
        assert text == _recorded(path).get(name), (
            f"{path.name} differs at `{name}`; RECORD_WORDING=1 records it"
        )


@contextmanager
def raises(kind, code, *, hide=()):
    """Expect an error with this code, and check its wording."""
    with pytest.raises(kind) as caught:
        yield caught
    assert caught.value.problem.code == code
    check(caught.value, hide=hide)


def _running_test():
    return os.environ["PYTEST_CURRENT_TEST"].rpartition(" ")[0]


def _as_text(said):
    if isinstance(said, ProblemError):
        return f"[{said.problem.code}] {said}"
    if isinstance(said, Problem):
        return f"[{said.code}] {said}"
    return "\n".join(map(_as_text, said)) if isinstance(said, list | tuple) else str(said)


def _printable(text):
    assert not _HEADING.search(text)
    return "".join(one if one.isprintable() or one == "\n" else ascii(one)[1:-1] for one in text)


def _parse(text):
    parts = _HEADING.split(text)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


@cache
def _recorded(path):
    return _parse(path.read_text(encoding="utf-8")) if path.exists() else {}


def _record(path, name, text):
    with path.open("a+", encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_EX)  # several workers record at once
        file.seek(0)
        entries = _parse(file.read()) | {name: text}
        file.truncate(0)
        file.write("".join(f"=== {name}\n{text}" for name, text in sorted(entries.items())))
