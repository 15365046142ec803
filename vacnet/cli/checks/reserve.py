"""What `overflow_after_seconds` means for the other settings of its factory."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from vacnet.config.file_problems import FileProblem
from vacnet.config.site import Settings
from vacnet.host.checks import at_setting
from vacnet.host.settings import MORE_FILES
from vacnet.host.shared_files import is_local
from vacnet.problems import Problem
from vacnet.quantities import duration

KEY = "factory.overflow_after_seconds"


def check_reserve(settings: Settings) -> Iterator[FileProblem]:
    if not settings.factory.overflow_after_seconds:
        return
    file = Path(settings.places[KEY].file)
    if file.parent.name == MORE_FILES and not is_local(file.name):
        text = "all hosts share this file, and no workers start if all hosts are in reserve"
        remedy = f"move the setting to vacnet.toml, or to {MORE_FILES}/NAME.local.toml"
        yield at_setting(settings, KEY, Problem("reserve.shared", text, remedy))
    if settings.targets and not settings.pipes and not any(one.has_count for one in settings.targets):
        text = (
            "no workers will start here, because a factory in reserve runs only targets whose jobs can be "
            "counted"
        )
        remedy = "give a target a queue or work_command, or remove the setting"
        yield at_setting(settings, KEY, Problem("reserve.no-count", text, remedy))


def reserve_notes(settings: Settings) -> Iterator[Problem]:
    """Yield what a factory in reserve leaves out. None of it is a fault."""
    if not (delay := settings.factory.overflow_after_seconds):
        return
    text = (
        f"this factory is in reserve: it takes only counted jobs that have waited {duration(delay)} for room "
        "on other hosts"
    )
    yield Problem("reserve.delay", f"{text}, and it runs no spare machines")
    names = [target.name for target in settings.targets if not target.has_count]
    if names := names + ["any such target from a pipe"] * bool(settings.pipes):
        text = f"targets without a queue or work_command get no machines here: {', '.join(names)}"
        yield Problem("reserve.uncounted", text)
