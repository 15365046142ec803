"""Recognises the workers of well-known libraries by their command and variables."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise, takewhile

import msgspec

from vacnet.config.queue import QueueKind
from vacnet.config.variables import VariableError, expand

_BROKER = re.compile(r"(rediss?|valkeys?|amqps?|pyamqp|sentinel)://")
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


def recognise(command: Sequence[str], variables: Mapping[str, str]) -> Worker | None:
    words = _words(command, variables)
    line = " ".join(words)
    for pattern, read in _LIBRARIES.items():
        if found := re.search(pattern, line):
            program = line[: found.start()].count(" ")
            arguments = takewhile(lambda word: word not in {"&&", "||", ";", "|", "&"}, words[program + 1 :])
            return read(list(arguments), variables)
    has_broker = _variable(variables, r".*CELERY_*BROKER(_URL)?")
    return _celery([], variables) if has_broker and not re.search("beat|flower", line) else None


def only_broker(variables: Mapping[str, str]) -> str:
    """Return the address that is most likely the broker's; empty if several are equally likely."""
    urls = {name: value for name, value in variables.items() if _BROKER.match(value)}
    named = {url for name, url in urls.items() if re.search("BROKER|QUEUE", name)} or set(urls.values())
    return named.pop() if len(named) == 1 else ""


def _words(command: Sequence[str], variables: Mapping[str, str]) -> list[str]:
    """Also split the script of `sh -c`. No word of the result contains a space."""
    words = []
    for word in command:
        parts = _script_words(word, variables) if " " in word else [word]
        words += [piece for part in parts for piece in part.split()]
    return words


def _script_words(script: str, variables: Mapping[str, str]) -> list[str]:
    reader = shlex.shlex(script, posix=True, punctuation_chars=True)
    reader.whitespace_split, reader.commenters = True, ""
    try:
        return [expand(word, variables) for word in reader]
    except (ValueError, VariableError):
        return [script]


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
        names = _value(words, "-q", "--queues") or variables.get(
            "AIRFLOW__OPERATORS__DEFAULT_QUEUE", "default"
        )
        concurrency = concurrency or variables.get("AIRFLOW__CELERY__WORKER_CONCURRENCY", "16")
        return Worker(QueueKind.CELERY, url, _split(names), concurrency)
    url = _value(words, "-b", "--broker") or _variable(variables, r".*CELERY_*BROKER(_URL)?|BROKER_URL")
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
    return Worker(QueueKind.SIDEKIQ, url, names, _value(words, "-c", "--concurrency"))


_LIBRARIES: Mapping[str, Callable[[Sequence[str], Mapping[str, str]], Worker]] = {
    r"(?<![^\s/])celery (\S+ )*?worker(?!\S)": _celery,
    r"(?<![^\s/])(rq worker(-pool)?|rqworker)(?!\S)": _rq,
    r"(?<![^\s/])(run)?dramatiq(-gevent)?(?!\S)": _dramatiq,
    r"(?<![^\s/])sidekiq(?!\S)": _sidekiq,
}
