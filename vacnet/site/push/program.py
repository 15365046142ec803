"""Packs the modules of the far end into one program, which runs on hosts of any release."""

from __future__ import annotations

import functools
import importlib
import inspect

SENT = (
    "vacnet.problems",
    "vacnet.host.pushes",
    "vacnet.host.shared_files",
    "vacnet.site.push.references",
    *(
        f"vacnet.site.push.far.{name}"
        for name in (
            "messages",
            "layout",
            "entries",
            "switch",
            "compare",
            "old_trees",
            "build",
            "check",
            "starts",
            "end",
        )
    ),
)
"""Each imports only those before it."""

_LOADER = """
import builtins, sys, types

sent = {}
def import_sent_first(name, *more):
    return sent.get(name) or __import__(name, *more)

for name, source in SOURCES.items():
    module = sent[name] = sys.modules["sent_" + name] = types.ModuleType("sent_" + name)
    module.__builtins__ = vars(builtins) | {"__import__": import_sent_first}
    exec(compile(source, name, "exec"), vars(module))
module.serve()
"""
"""The modules get other names there, so that the host's own release still imports its own."""


@functools.cache
def program() -> str:
    sources = {name: inspect.getsource(importlib.import_module(name)) for name in SENT}
    return f"SOURCES = {sources!r}\n{_LOADER}"
