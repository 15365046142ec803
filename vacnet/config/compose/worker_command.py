"""Recognises the workers of well-known libraries by their command and variables."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from itertools import groupby, pairwise, takewhile

import msgspec
from msgspec.structs import replace

from vacnet.config.queue import QueueKind
from vacnet.config.variables import VariableError, expand

_OPERATOR = re.compile(r"[&|;()<>]+")
_REDIRECTION = re.compile(r"(?<!\S)[0-9&]?>>?&?\s*[^\s;&|]+")
_BROKER_VARIABLE = r".*CELERY_*BROKER(_URL)?"
_RQ_FLAGS = frozenset(
    {"-b", "--burst", "-s", "--with-scheduler", "-v", "--verbose", "-q", "--quiet"}
    | {"--disable-job-desc-logging", "-d", "--disable-default-exception-handler"}
)
"""The options of `rq worker` that take no value."""


class Worker(msgspec.Struct, frozen=True):
    """What a command shows. Each field is empty if it does not."""

    kind: QueueKind
    url: str = ""
    names: tuple[str, ...] = ()
    concurrency: str = ""
    has_timeout: bool = False
    is_plain: bool = True
    """The command runs this one worker, and its arguments are all known."""


def split_command(command: Sequence[str], variables: Mapping[str, str]) -> list[str]:
    """Also split the script of `sh -c`. No word of the result contains a space."""
    words = []
    for word in command:
        parts = _script_words(word, variables) if " " in word else [word]
        words += [piece for part in parts for piece in part.split()]
    return words


def _script_words(script: str, variables: Mapping[str, str]) -> list[str]:
    lines = _REDIRECTION.sub("", script.replace("\\\n", " ")).replace("\n", " ; ")
    reader = shlex.shlex(lines, posix=True, punctuation_chars=True)
    reader.whitespace_split = True
    reader.commenters = ""
    try:
        return [expand(word, variables) for word in reader]
    except (ValueError, VariableError):
        return [script, "$"]  # which makes it uncertain


def recognise(words: Sequence[str], variables: Mapping[str, str], service: str) -> Worker | None:
    """Return the first worker in the words from `split_command`, or else guess by the variables."""
    commands = [list(group) for is_operator, group in groupby(words, _is_operator) if not is_operator]
    workers = [worker for command in commands if (worker := _worker(command, variables))]
    if workers:
        names = tuple(name for name in workers[0].names if "$" not in name)
        is_plain = (
            workers[0].is_plain and not workers[1:] and not any("$" in word or "`" in word for word in words)
        )
        return replace(workers[0], names=names, is_plain=is_plain)
    may_be_worker = "worker" in " ".join((service, *words)).lower()
    return (
        replace(_celery([], variables), is_plain=False)
        if may_be_worker and _variable(variables, _BROKER_VARIABLE)
        else None
    )


def _is_operator(word: str) -> bool:
    return bool(_OPERATOR.fullmatch(word))


def _worker(command: Sequence[str], variables: Mapping[str, str]) -> Worker | None:
    line = " ".join(command)
    for pattern, read in _LIBRARIES.items():
        if found := re.search(pattern, line):
            return read(list(command[line[: found.start()].count(" ") + 1 :]), variables)
    return None


def _values(words: Sequence[str], short: str, long: str) -> list[str]:
    """Return each value of an option, in any of the forms `-x A`, `-xA`, `--long A` and `--long=A`."""
    found = [value for option, value in pairwise(words) if option in {short, long}]
    joined = (re.fullmatch(f"(?:{long}=|{short})(.+)", word) for word in words)
    return found + [match[1] for match in joined if match]


def _value(words: Sequence[str], short: str, long: str) -> str:
    return next(reversed(_values(words, short, long)), "")


def _variable(variables: Mapping[str, str], pattern: str) -> str:
    return next((value for name, value in variables.items() if re.fullmatch(pattern, name)), "")


def _split(names: str) -> tuple[str, ...]:
    return tuple(filter(None, names.split(",")))


def _celery(words: Sequence[str], variables: Mapping[str, str]) -> Worker:
    concurrency = _value(words, "-c", "--concurrency")
    if url := variables.get("AIRFLOW__CELERY__BROKER_URL"):
        names = _value(words, "-q", "--queues")
        usual = variables.get("AIRFLOW__OPERATORS__DEFAULT_QUEUE", "default")
        concurrency = concurrency or variables.get("AIRFLOW__CELERY__WORKER_CONCURRENCY", "16")
        return Worker(QueueKind.CELERY, url, _split(names or usual), concurrency, is_plain=bool(names))
    url = _value(words, "-b", "--broker") or _variable(variables, f"{_BROKER_VARIABLE}|BROKER_URL")
    return Worker(QueueKind.CELERY, url, _split(_value(words, "-Q", "--queues")), concurrency)


def _rq(words: Sequence[str], variables: Mapping[str, str]) -> Worker:
    is_pool = "worker-pool" in words[:1]
    words = words[1:] if words[:1] in (["worker"], ["worker-pool"]) else words
    names = tuple(
        word
        for before, word in pairwise(["", *words])
        if not word.startswith("-") and (not before.startswith("-") or "=" in before or before in _RQ_FLAGS)
    )
    url = _value(words, "-u", "--url") or variables.get("RQ_REDIS_URL", "")
    return Worker(QueueKind.RQ, url, names, _value(words, "-n", "--num-workers") if is_pool else "")


def _dramatiq(words: Sequence[str], _variables: Mapping[str, str]) -> Worker:
    at = next((index + 1 for index, word in enumerate(words) if word in {"-Q", "--queues"}), len(words))
    return Worker(QueueKind.DRAMATIQ, "", tuple(takewhile(lambda word: not word.startswith("-"), words[at:])))


def _sidekiq(words: Sequence[str], variables: Mapping[str, str]) -> Worker:
    names = tuple(value.partition(",")[0] for value in _values(words, "-q", "--queue"))
    url = variables.get(variables.get("REDIS_PROVIDER", "REDIS_URL"), "")
    has_timeout = bool(_value(words, "-t", "--timeout"))
    return Worker(QueueKind.SIDEKIQ, url, names, _value(words, "-c", "--concurrency"), has_timeout)


_LIBRARIES: Mapping[str, Callable[[Sequence[str], Mapping[str, str]], Worker]] = {
    r"(?<![^\s/])celery (\S+ )*?worker(?!\S)": _celery,
    r"(?<![^\s/])(rq worker(-pool)?|rqworker)(?!\S)": _rq,
    r"(?<![^\s/])(run)?dramatiq(-gevent)?(?!\S)": _dramatiq,
    r"(?<![^\s/])sidekiq(?!\S)": _sidekiq,
}
