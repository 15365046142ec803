"""Asks the host's own release whether it could start the targets that a staged tree changes."""

from __future__ import annotations

import importlib.util
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from vacnet.host.pushes import CONTENTS
from vacnet.site.push.far.check import CHECK_SECONDS
from vacnet.site.push.far.messages import Begin, Starts, StartsQuestion, Tree, decode, encode

PROGRAM = "vacnet.cli.push.start_check"
"""Pushes of other releases run it too, so it must keep its name, and read and print the same messages."""


def check_starts(config: Path, tree: Path, order: Begin, folders: Sequence[str]) -> Starts:
    """Check a tree that replaces `folders`. A check that fails is no error of the push."""
    new = order.wanted.tree.paths
    old = {}
    if earlier := order.history.versions[1:]:  # not the files in force: this host may have made the edit
        old = decode((tree / CONTENTS / earlier[0].tree).read_bytes(), Tree).paths
    before = {
        path: str(tree / CONTENTS / was.content) if was and was.kind == "file" else ""
        for path in sorted({*old, *new})
        if (was := old.get(path)) != new.get(path)
    }
    if not before:
        return Starts()
    if not _has_program():
        return Starts(unchecked="its release of vacnet is too old for that")
    return _run(StartsQuestion(str(config), {folder: str(tree / folder) for folder in folders}, before))


def _has_program() -> bool:
    try:
        return importlib.util.find_spec(PROGRAM) is not None
    except ImportError:
        return False


def _run(question: StartsQuestion) -> Starts:
    command = (sys.executable, "-P", "-m", PROGRAM)
    try:
        done = subprocess.run(  # noqa: S603 (the host's vacnet)
            command, input=encode(question), capture_output=True, timeout=CHECK_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        return Starts(unchecked=f"the check did not finish within {CHECK_SECONDS} s")
    try:
        return decode(done.stdout.rstrip().rpartition(b"\n")[2], Starts)  # the checks may log before it
    except ValueError:
        said = done.stderr.decode(errors="replace").splitlines()
        return Starts(unchecked=said[-1] if said else "the check failed")
