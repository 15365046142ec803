"""The messages of VacQuery 01.03, the protocol with which Vac 3 queries its factories.

Vac's client repeats a query until it has as many messages as each of them announces, so a factory that sends
too few delays every Vac factory by 12 s a minute. It does not check types: a string in place of a number
aborts its cycle. It divides by time differences, and never expires a time that is in the future. Therefore
there is always at least one message, numbers are numbers, all text is ASCII, and the field names of older Vac
versions are sent too.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType

import msgspec

from vacnet.api.space import MachineState, SpaceView, TargetState
from vacnet.config.engines import TRAITS_OF_KIND
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.outcomes import CODE_CLASSES, Blame, Kind

QUERY_BYTES_MAX = 1024
COOKIE_CHARACTERS_MAX = 128
"""Vac sends 64."""
TEXT_CHARACTERS_MAX = 128
"""Longer than any host or target name, but keeps an answer below 1,400 bytes, which is one packet."""

Message = dict[str, object]


class _RawQuery(msgspec.Struct):
    space: str
    cookie: str
    message_type: str = ""
    method: str = ""
    """Used instead of `message_type` before Vac 2."""


class Query(msgspec.Struct, frozen=True):
    """A valid query."""

    topic: str
    """A key of `TOPICS`."""
    space: str
    cookie: str
    """Sent back unchanged, so that the client recognises the answers."""


def parse_query(datagram: bytes) -> Query | None:
    """Return the query in a datagram, or None if it is not a Vac query."""
    if len(datagram) > QUERY_BYTES_MAX:
        return None
    try:
        asked = msgspec.json.decode(datagram, type=_RawQuery)
    except (ValueError, RecursionError):
        return None
    topic = asked.message_type or _METHODS.get(asked.method, "")
    is_valid = topic in TOPICS and len(asked.cookie) <= COOKIE_CHARACTERS_MAX and asked.cookie.isascii()
    return Query(topic, asked.space, asked.cookie) if is_valid else None


_METHODS: Mapping[str, str] = MappingProxyType(
    {"machinetypes": "machinetypes_query", "machines": "machines_query", "factories": "factory_query"}
)


class Status(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a factory, from which answers are made."""

    settings: Settings
    version: str
    time: float
    """Unix seconds."""
    machines: Sequence[MachineState]
    """Machines that have not ended."""
    targets: Sequence[Target]
    space: SpaceView
    host: Mapping[str, int | float | str]
    """Measurements, by their names in `factory_status`."""

    def hs06(self, processors: int) -> float:
        """Return the benchmark score of so many processors. Vac calls every benchmark hs06."""
        return processors * (self.settings.factory.benchmark_per_processor or 1.0)


def answers(status: Status, query: Query) -> Iterator[bytes]:
    kind, make_messages = TOPICS[query.topic]
    head = {"message_type": kind, "cookie": query.cookie, **_header(status)}
    for message in make_messages(status):
        yield json.dumps(head | {key: _printable(value) for key, value in message.items()}).encode("ascii")


def _printable(value: object) -> object:
    """Shorten a string and make it ASCII, so that Vac can print it."""
    if not isinstance(value, str):
        return value
    return value[:TEXT_CHARACTERS_MAX].encode("ascii", "replace").decode("ascii")


def _header(status: Status) -> Message:
    vac = status.settings.vacquery
    version = f"vacnet {status.version}"
    site = status.settings.factory.site or vac.space.partition(".")[2] or vac.space
    return {
        "vac_version": version,
        "daemon_version": version,
        "vacquery_version": "VacQuery 01.03",
        "space": vac.space,
        "site": _printable(site),
        "factory": vac.factory.lower(),  # Vac's list of factories is in lower case
        "time_sent": int(status.time),
    }


# --- machines -------------------------------------------------------------------------------------------

_VAC_NAMES = {code: traits.kind.vac_name for code, traits in TRAITS_OF_KIND.items()}


def _machine_messages(status: Status) -> list[Message]:
    # The client needs unique names, but a machine that is being stopped may share its name with the next.
    named = {machine.name: machine for machine in sorted(status.machines, key=lambda one: one.created)}
    messages = [_machine_message(status, machine) for machine in named.values()] or [_no_machine(status)]
    return [{"num_machines": len(messages), **message} for message in messages]


def _machine_message(status: Status, machine: MachineState) -> Message:
    started = None if machine.started is None else int(machine.started)
    fqans = {target.name: target.accounting_fqan for target in status.targets}
    return {
        "machine": machine.name,
        "state": "Starting" if started is None else "Running",
        "machine_model": _VAC_NAMES.get(machine.kind, "process"),
        "uuid": machine.uuid,
        "created_time": int(machine.created),
        "started_time": started,
        # The client divides by the difference between these two times.
        "heartbeat_time": None if started is None else max(int(status.time), started + 1),
        "num_cpus": machine.processors,
        "num_processors": machine.processors,
        "cpu_seconds": round(machine.cpu_seconds, 1),
        "cpu_percentage": round(100.0 * machine.processors * (machine.cpu_efficiency_recent or 0.0), 1),
        "hs06": status.hs06(machine.processors),
        "machinetype": machine.target,
        "shutdown_message": None,
        "shutdown_time": None,
        **_fqan(fqans.get(machine.target, "")),
    }


def _no_machine(status: Status) -> Message:
    """Return the message for an idle factory, which describes a Vac slot that was never used."""
    unknown = ("machine_model", "uuid", "created_time", "started_time", "heartbeat_time", "machinetype")
    return {
        "machine": status.settings.vacquery.factory.lower(),
        "state": "Shut down",
        **dict.fromkeys((*unknown, "shutdown_message", "shutdown_time")),
        **dict.fromkeys(("num_cpus", "num_processors", "cpu_seconds", "cpu_percentage", "hs06"), 0),
    }


def _fqan(fqan: str) -> Message:
    return {"fqan": fqan} if fqan else {}


# --- machinetypes ---------------------------------------------------------------------------------------

NO_TARGET = Target(name="(none)")
"""A placeholder for a factory without targets."""

_ENDS: Mapping[str, str] = MappingProxyType(
    {
        Kind.OK: "intended work completed",
        Kind.NOWORK: "no more work",
        Kind.ERROR: "failed",
        Kind.NEUTRAL: "stopped",
    }
)


def _machinetype_messages(status: Status) -> list[Message]:
    targets = status.targets or (NO_TARGET,)
    states = {state.name: state for state in status.space.targets}
    return [
        {"num_machinetypes": len(targets), **_machinetype_message(status, target, states.get(target.name))}
        for target in targets
    ]


def _machinetype_message(status: Status, target: Target, state: TargetState | None) -> Message:
    machines = [machine for machine in status.machines if machine.target == target.name]
    processors = sum(machine.processors for machine in machines)
    young = [
        machine
        for machine in machines
        if machine.started is None or status.time < machine.started + target.fizzle_seconds
    ]
    return {
        "machinetype": target.name,
        "bytes_per_processor": target.memory_bytes_per_processor,
        "running_hs06": status.hs06(processors),
        "running_machines": len(machines),
        "running_cpus": processors,
        "running_processors": processors,
        "num_before_fizzle": len(young),
        "max_wallclock_seconds": target.max_wallclock_seconds,
        "max_processors": target.max_processors,
        **_last_end(status, state),
        **_fqan(target.accounting_fqan),
    }


def _last_end(status: Status, state: TargetState | None) -> Message:
    """Return how the last machine of a target ended here.

    Errors of this host are left out: Vac would stop the machinetype on all of its factories for them.
    """
    local = [found for found in CODE_CLASSES if found.blame is Blame.FACTORY]
    ends = [
        end
        for end in (state.outcomes if state else ())
        if end.factory == status.settings.factory.name and not any(end.code in found for found in local)
    ]
    if not ends:
        return dict.fromkeys(("shutdown_message", "shutdown_time", "shutdown_machine"))
    last = min(ends, key=lambda end: end.ago_seconds)
    return {
        "shutdown_message": f"{last.code} {_ENDS[last.kind]}",
        "shutdown_time": int(status.time - last.ago_seconds),
        "shutdown_machine": status.settings.vacquery.factory.lower(),
    }


# --- the factory ----------------------------------------------------------------------------------------


def _factory_messages(status: Status) -> list[Message]:
    total = status.settings.factory.processors
    running = sum(machine.processors for machine in status.machines)
    daemons = ("factory", "responder", "mjf", "metadata")
    return [
        {
            "running_cpus": running,
            "running_processors": running,
            "running_machines": len(status.machines),
            "running_hs06": status.hs06(running),
            **dict.fromkeys(("max_cpus", "max_processors", "max_machines"), total),
            **dict.fromkeys(("total_cpus", "total_machines", "num_cpus"), total),
            **dict.fromkeys(("max_hs06", "total_hs06"), status.hs06(total)),
            **dict.fromkeys((f"{daemon}_heartbeat_time" for daemon in daemons), int(status.time)),
            **status.host,
        }
    ]


TOPICS = MappingProxyType(
    {
        "machines_query": ("machine_status", _machine_messages),
        "machinetypes_query": ("machinetype_status", _machinetype_messages),
        "factory_query": ("factory_status", _factory_messages),
    }
)
"""For each type of query: the type of its answers, and the function that creates them."""
