"""Finds out which bugs some quick tests miss, in a fraction of a second for each bug.

pytest collects the tests once. One child process runs them all, and notes which functions each calls. Then a
child for each bug gives the loaded functions their changed code, and runs only the tests that call them. So
a bug has no effect here on what was computed at import, or on programs that a test starts.
"""

import gc
import json
import os
import resource
import signal
import sys
import tempfile
import threading
import time
from collections import defaultdict
from importlib import import_module
from pathlib import Path
from types import CodeType, FunctionType

import pytest
from _pytest.runner import runtestprotocol

MEMORY_BYTES = 4 << 30
"""A bug may make a loop endless."""


class Hunt:
    """The pytest plugin."""

    def __init__(self, bugs):
        self.bugs = bugs
        self.missed = []

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session):
        if session.testsfailed or not session.items:
            pytest.exit("found no quick tests, or could not load them", pytest.ExitCode.USAGE_ERROR)
        for bug in self.bugs:  # vacnet imports some modules only when they are needed
            import_module(".".join(bug.path.resolve().relative_to(Path.cwd()).with_suffix("").parts))
        files = {str(bug.path.resolve()) for bug in self.bugs}
        callers, seconds = _survey(session.items, files)
        functions = _loaded_functions(files)
        for bug in self.bugs:
            changes = _changed_code(bug)
            chosen = sorted(callers[_key(changes[-1][0])], key=seconds.__getitem__) if changes else []
            patience = 3 + 5 * sum(seconds[number] for number in chosen)
            tests = [session.items[number] for number in chosen]
            if not tests or _in_child(_pass_with, changes, functions, tests, patience):
                self.missed.append(bug)
        return True


def _in_child(function, *arguments):
    """Tell whether a function returns true in a process of its own."""
    if child := os.fork():
        return os.waitpid(child, 0)[1] == 0
    is_true = False
    try:
        is_true = function(*arguments)
    finally:
        os._exit(0 if is_true else 1)


def _loaded_functions(files):
    gc.unfreeze()  # conftest.py has hidden them from the collector
    functions = [one for one in gc.get_objects() if type(one) is FunctionType]
    gc.freeze()
    return [one for one in functions if one.__code__.co_filename in files]


def _key(code):
    return f"{code.co_filename}:{code.co_firstlineno}:{code.co_name}"


def _survey(tests, files):
    """Return the numbers of the tests that call each function of the files, and each test's CPU time."""
    with tempfile.TemporaryFile("w+", encoding="utf-8") as notes:
        has_passed = _in_child(_note_calls, tests, files, notes)
        notes.seek(0)
        found = [json.loads(line) for line in notes]
    if not has_passed:
        pytest.exit(f"{tests[len(found)].nodeid} fails without any bug", pytest.ExitCode.TESTS_FAILED)
    callers = defaultdict(list)
    for number, (keys, _) in enumerate(found):
        for key in set(keys):  # generators on one line share a key, and pytest cannot repeat a test
            callers[key].append(number)
    return callers, [seconds for _, seconds in found]


def _note_calls(tests, files, notes):
    called = {}

    def note(frame, _event, _argument):
        if frame.f_code.co_filename in files:
            called[id(frame.f_code)] = frame.f_code

    sys.settrace(note)
    threading.settrace(note)
    for test, following in zip(tests, [*tests[1:], None], strict=True):
        called.clear()
        began = time.process_time()
        if not _passes(test, following):
            return False
        keys = [_key(code) for code in list(called.values())]
        print(json.dumps([keys, time.process_time() - began]), file=notes, flush=True)
    return True


def _changed_code(bug):
    """Return the old and the new code of each function around a bug, the innermost last."""
    name = str(bug.path.resolve())
    old = compile(bug.path.read_text(encoding="utf-8"), name, "exec", dont_inherit=True)
    new = compile(bug.tree(), name, "exec", dont_inherit=True)
    changes = []
    while inner := [pair for pair in zip(_inner(old), _inner(new), strict=True) if pair[0] != pair[1]]:
        old, new = inner[0]
        changes.append((old, new))
    return changes


def _inner(code):
    return [constant for constant in code.co_consts if isinstance(constant, CodeType)]


def _pass_with(changes, functions, tests, seconds):
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
    signal.setitimer(signal.ITIMER_PROF, seconds)  # ends a loop, whatever the host's load
    signal.alarm(int(seconds) + 30)  # ends a wait for what never comes
    for old, new in changes:
        for function in functions:
            if function.__code__ == old and function.__code__.co_filename == old.co_filename:
                function.__code__ = new
    return all(map(_passes, tests, [*tests[1:], None]))


def _passes(test, following):
    return not any(report.failed for report in runtestprotocol(test, log=False, nextitem=following))
