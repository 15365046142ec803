"""Words a failed poll so that it names the server, and is the same for all queues on that server."""

from __future__ import annotations

import re

from vacnet.api.causes import OUTAGE
from vacnet.config.queue import Server, Service
from vacnet.config.text import format_address
from vacnet.problems import Problem

_NO_ANSWER = {
    OUTAGE,
    "queue.timeout",
    "queue.not-understood",
    "queue.no-sentinel",
    "queue.master-unreachable",
}
_TITLES = {
    Service.REDIS: "Redis",
    Service.AMQP: "RabbitMQ",
    Service.POSTGRESQL: "PostgreSQL",
    Service.HTTP: "the web server",
}
_LATE_AT_SIGN = re.compile(r"://[^/?#]*[/?#].*@")
"""A password that was not encoded may contain `/`. What was read as the host may then be a part of it."""


def name_of(server: Server) -> str:
    """Return a server's name for people, without its login."""
    title = _TITLES[server.service]
    if _LATE_AT_SIGN.search(server.url):
        return title
    place = server.socket or format_address(server.host, server.port)
    return f"{title} behind the Sentinel at {place}" if server.sentinels else f"{title} at {place}"


def cause_at(server: str, problem: Problem) -> Problem:
    """Put the server first. The polls of one outage fail in several ways, so those share their text."""
    if problem.code in _NO_ANSWER:
        return Problem(OUTAGE, f"{server} does not answer", str(problem))
    return problem.about(server)
