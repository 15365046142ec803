"""VacQuery 01.03, Vac 3's questions to a factory: what is asked, and what a factory of vacnet answers.

Vac's client counts: it asks again until it has as many messages as each of them announces, and a factory that
sends too few holds up every Vac factory by 12 s a minute. It trusts the types: a text in place of a number
ends its cycle. It divides by times, and believes a time in the future for ever. So there is always one
message at least, numbers are numbers, all text is ASCII, and names that Vac has replaced are sent too.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType

import msgspec

from vacnet.config.model import Settings, Target
from vacnet.outcomes import CODE_CLASSES, Blame, Kind
from vacnet.view.types import MachineState, SpaceView, TargetState

QUESTION_BYTES_MAX = 1024
COOKIE_CHARACTERS_MAX = 128
"""Vac sends 64."""
TEXT_CHARACTERS_MAX = 128
"""More than a host or target may have in its name; with less than 1,400 bytes an answer is one packet."""

Message = dict[str, object]


class _Question(msgspec.Struct):
    space: str
    cookie: str
    message_type: str = ""
    method: str = ""
    """Its name before Vac 2."""


class Question(msgspec.Struct, frozen=True):
    """What one datagram of Vac asks."""

    topic: str
    """A key of `TOPICS`."""
    space: str
    cookie: str
    """Goes back as it came: the client knows its answers by it."""


def read_question(datagram: bytes) -> Question | None:
    """Return what a datagram asks, None if it is no question of Vac."""
    if len(datagram) > QUESTION_BYTES_MAX:
        return None
    try:
        asked = msgspec.json.decode(datagram, type=_Question)
    except (ValueError, RecursionError):
        return None
    topic = asked.message_type or _METHODS.get(asked.method, "")
    is_good = topic in TOPICS and len(asked.cookie) <= COOKIE_CHARACTERS_MAX and asked.cookie.isascii()
    return Question(topic, asked.space, asked.cookie) if is_good else None


_METHODS: Mapping[str, str] = MappingProxyType(
    {"machinetypes": "machinetypes_query", "machines": "machines_query", "factories": "factory_query"}
)


class Picture(msgspec.Struct, frozen=True, kw_only=True):
    """A factory at one moment, as it has it in memory."""

    settings: Settings
    version: str
    time: float
    """Unix seconds."""
    machines: Sequence[MachineState]
    """That have not ended."""
    targets: Sequence[Target]
    space: SpaceView
    host: Mapping[str, int | float | str]
    """What was measured, by its name in `factory_status`."""

    def worth(self, processors: int) -> float:
        """Return what processors are worth, by the benchmark that Vac calls hs06."""
        return processors * (self.settings.factory.benchmark_per_processor or 1.0)


def answers(picture: Picture, question: Question) -> Iterator[bytes]:
    """Yield the datagrams that answer a question."""
    kind, messages_of = TOPICS[question.topic]
    head = {"message_type": kind, "cookie": question.cookie, **_head(picture)}
    for message in messages_of(picture):
        yield json.dumps(head | {key: _plain(value) for key, value in message.items()}).encode("ascii")


def _plain(value: object) -> object:
    """Return a value as Vac can print it."""
    if not isinstance(value, str):
        return value
    return value[:TEXT_CHARACTERS_MAX].encode("ascii", "replace").decode("ascii")


def _head(picture: Picture) -> Message:
    vac, version = picture.settings.vacquery, f"vacnet {picture.version}"
    site = picture.settings.factory.site or vac.space.partition(".")[2] or vac.space
    return {
        "vac_version": version,
        "daemon_version": version,
        "vacquery_version": "VacQuery 01.03",
        "space": vac.space,
        "site": _plain(site),
        "factory": vac.factory.lower(),  # as Vac has the names in its `factories`
        "time_sent": int(picture.time),
    }


# --- machines -------------------------------------------------------------------------------------------

_MODELS: Mapping[str, str] = MappingProxyType({"VM": "vm-raw", "DC": "docker", "SC": "singularity"})
"""By kind. Vac's command has no sign for processes and shows `??`."""


def _machine_messages(picture: Picture) -> list[Message]:
    # By name, as the client has them: one that is being stopped may have the name of the next.
    named = {machine.name: machine for machine in sorted(picture.machines, key=lambda one: one.created)}
    messages = [_machine_message(picture, machine) for machine in named.values()] or [_no_machine(picture)]
    return [{"num_machines": len(messages), **message} for message in messages]


def _machine_message(picture: Picture, machine: MachineState) -> Message:
    started = None if machine.started is None else int(machine.started)
    fqans = {target.name: target.accounting_fqan for target in picture.targets}
    return {
        "machine": machine.name,
        "state": "Starting" if started is None else "Running",
        "machine_model": _MODELS.get(machine.kind, "process"),
        "uuid": machine.uuid,
        "created_time": int(machine.created),
        "started_time": started,
        # The client divides by what is between the two.
        "heartbeat_time": None if started is None else max(int(picture.time), started + 1),
        "num_cpus": machine.processors,
        "num_processors": machine.processors,
        "cpu_seconds": round(machine.cpu_seconds, 1),
        "cpu_percentage": round(100.0 * machine.processors * (machine.cpu_efficiency_recent or 0.0), 1),
        "hs06": picture.worth(machine.processors),
        "machinetype": machine.target,
        "shutdown_message": None,
        "shutdown_time": None,
        **_fqan(fqans.get(machine.target, "")),
    }


def _no_machine(picture: Picture) -> Message:
    """Return the message of an idle factory: a slot of Vac in which nothing has run."""
    unknown = ("machine_model", "uuid", "created_time", "started_time", "heartbeat_time", "machinetype")
    return {
        "machine": picture.settings.vacquery.factory.lower(),
        "state": "Shut down",
        **dict.fromkeys((*unknown, "shutdown_message", "shutdown_time")),
        **dict.fromkeys(("num_cpus", "num_processors", "cpu_seconds", "cpu_percentage", "hs06"), 0),
    }


def _fqan(fqan: str) -> Message:
    return {"fqan": fqan} if fqan else {}


# --- machinetypes ---------------------------------------------------------------------------------------

NO_TARGET = Target(name="(none)")
"""Stands for a factory without targets."""

_ENDS: Mapping[str, str] = MappingProxyType(
    {
        Kind.OK: "intended work completed",
        Kind.NOWORK: "no more work",
        Kind.ERROR: "failed",
        Kind.NEUTRAL: "stopped",
    }
)


def _machinetype_messages(picture: Picture) -> list[Message]:
    targets = picture.targets or (NO_TARGET,)
    states = {state.name: state for state in picture.space.targets}
    return [
        {"num_machinetypes": len(targets), **_machinetype_message(picture, target, states.get(target.name))}
        for target in targets
    ]


def _machinetype_message(picture: Picture, target: Target, state: TargetState | None) -> Message:
    machines = [machine for machine in picture.machines if machine.target == target.name]
    processors = sum(machine.processors for machine in machines)
    young = [
        machine
        for machine in machines
        if machine.started is None or picture.time < machine.started + target.fizzle_seconds
    ]
    return {
        "machinetype": target.name,
        "bytes_per_processor": target.memory_bytes_per_processor,
        "running_hs06": picture.worth(processors),
        "running_machines": len(machines),
        "running_cpus": processors,
        "running_processors": processors,
        "num_before_fizzle": len(young),
        "max_wallclock_seconds": target.max_wallclock_seconds,
        "max_processors": target.max_processors,
        **_last_end(picture, state),
        **_fqan(target.accounting_fqan),
    }


def _last_end(picture: Picture, state: TargetState | None) -> Message:
    """Return how the last machine of a target ended here.

    Errors of this host are left out: Vac would stop the machinetype on all of its factories for them.
    """
    local = [found for found in CODE_CLASSES if found.blame is Blame.FACTORY]
    ends = [
        end
        for end in (state.outcomes if state else ())
        if end.factory == picture.settings.factory.name and not any(end.code in found for found in local)
    ]
    if not ends:
        return dict.fromkeys(("shutdown_message", "shutdown_time", "shutdown_machine"))
    last = min(ends, key=lambda end: end.ago_seconds)
    return {
        "shutdown_message": f"{last.code} {_ENDS[last.kind]}",
        "shutdown_time": int(picture.time - last.ago_seconds),
        "shutdown_machine": picture.settings.vacquery.factory.lower(),
    }


# --- the factory ----------------------------------------------------------------------------------------


def _factory_messages(picture: Picture) -> list[Message]:
    total = picture.settings.factory.processors
    running = sum(machine.processors for machine in picture.machines)
    daemons = ("factory", "responder", "mjf", "metadata")
    return [
        {
            "running_cpus": running,
            "running_processors": running,
            "running_machines": len(picture.machines),
            "running_hs06": picture.worth(running),
            **dict.fromkeys(("max_cpus", "max_processors", "max_machines"), total),
            **dict.fromkeys(("total_cpus", "total_machines", "num_cpus"), total),
            **dict.fromkeys(("max_hs06", "total_hs06"), picture.worth(total)),
            **dict.fromkeys((f"{daemon}_heartbeat_time" for daemon in daemons), int(picture.time)),
            **picture.host,
        }
    ]


TOPICS = MappingProxyType(
    {
        "machines_query": ("machine_status", _machine_messages),
        "machinetypes_query": ("machinetype_status", _machinetype_messages),
        "factory_query": ("factory_status", _factory_messages),
    }
)
"""What may be asked: the type of the answers, and what makes them."""
