"""What the flags in a worker's command say about its reports. Flags inside a script are not seen."""

from __future__ import annotations

import re
from collections.abc import Sequence

RARE_HEARTBEAT_SECONDS = 10
"""With a longer interval, the first heartbeat that a factory hears may come late in a worker's trial."""

_CELERY_WORKER = re.compile(r"(?:\bcelery|(?:^| )(?:-A|--app)\S*)(?: .*?)?? worker(?!\S)(.*)", re.DOTALL)
"""The entry point of an image may supply the program. The group has the worker's flags."""
_OWN_NAME = re.compile(r"\$\{?(?:VACNET_MACHINE_NAME|HOSTNAME)\}?$|\$\(hostname\)$")


def _celery_flags(command: Sequence[str]) -> str | None:
    found = _CELERY_WORKER.search(" ".join(command))
    return found[1] if found else None


def flag_value(flags: str, short_flag: str, long_flag: str) -> str:
    """Return the value of a flag; empty if it is not there."""
    found = re.search(rf" (?:{short_flag} ?|{long_flag}[= ])['\"]?([^\s'\"]+)", flags)
    return found[1] if found else ""


def shows_host_name(name: str) -> bool:
    """Return whether Celery puts the host name into a node name. One without `@` is the host's part."""
    return name.rpartition("@")[2] in {"", "%h", "%n", "%n.%d"}


def lacks_task_events(command: Sequence[str]) -> bool:
    """Return whether this is Celery's own worker, without `-E`. That of Airflow has no such flag."""
    flags = _celery_flags(command)
    is_celery = flags is not None and not any("airflow" in word for word in command)
    return is_celery and not re.search(r" (-E|--(task-)?events)\b", flags or "")


def explains_no_reports(command: Sequence[str]) -> bool:
    """Return whether a sound worker with this command may never be heard.

    RQ has no such flag: it reports its host name and its process ID whatever its `--name` is.
    """
    if any("--without-heartbeat" in word for word in command):
        return True
    if (flags := _celery_flags(command)) is None:
        return False
    name = flag_value(flags, "-[nH]", "--(?:celery-)?hostname")
    interval = re.search(r" --heartbeat-interval[= ](\d{1,9})", flags)
    return (
        not (shows_host_name(name) or _OWN_NAME.match(name.rpartition("@")[2]))
        or flag_value(flags, "-P", "--pool") == "solo"  # its first task may be long, and silences it
        or bool(interval and int(interval[1]) > RARE_HEARTBEAT_SECONDS)
    )
