"""What the control API answers and takes: the JSON that commands and programs read.

Durations are in seconds, times in Unix seconds, sizes in bytes. The rows of targets, factories and machines
are in `view.types`.
"""

from __future__ import annotations

import msgspec

from vacnet.agent.events import Decision
from vacnet.problems import Problem, ProblemError
from vacnet.view.types import (
    AccountedMachine,
    AccountingOwner,
    EventState,
    FactoryState,
    MachineState,
    TallyState,
    TargetState,
    Why,
)

SCHEMA = 1
"""Is raised when a field changes its meaning or goes away; new fields do not raise it."""


class ErrorAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """Any answer with a status of 400 or above."""

    schema: int = SCHEMA
    error: str
    """What is wrong and what to do, for people."""
    problem: Problem | None = None
    """The same in parts; None: the factory is an older version."""


class RefusedError(ProblemError):
    """A request that is refused, with the HTTP status of the answer."""

    def __init__(self, status: int, code: str | Problem, text: str = "", remedy: str = "") -> None:
        """Take the status, then a problem or its parts."""
        super().__init__(code, text, remedy)
        self.status = status


class Answer(msgspec.Struct, frozen=True, kw_only=True):
    """What answers begin with."""

    schema: int = SCHEMA
    factory: str
    time: float


class WhyState(Answer, frozen=True, kw_only=True):
    """`GET /v1/targets/{target}/why`: what the decision on a target was based on."""

    why: Why
    flaws: tuple[str, ...] = ()
    """Problems in its definition: where, and what to do."""


class DecisionState(Answer, frozen=True, kw_only=True):
    """`GET /v1/decisions?at=UNIX`: the last decision made by then; None if none is known."""

    made: float | None
    """Unix seconds."""
    decision: Decision | None
    """Its own time, `at`, is monotonic."""


class Condition(msgspec.Struct, frozen=True, kw_only=True):
    """Something that is the matter with a factory."""

    name: str
    """Stable: a veto (`draining`, `overload` ...), `isolated`, a topic (`settings`, `keys`, `peers` ...),
    `wrong-key`, `namesakes`, `engine` or `black-hole`."""
    words: str
    problem: Problem | None = None
    """`words` in parts; None: the factory is an older version."""


class HealthNumbers(msgspec.Struct, frozen=True, kw_only=True):
    """What of a factory can be counted and is worth a threshold."""

    peers_live: int
    peers_silent: tuple[str, ...]
    peers_unheard: tuple[str, ...]
    """Configured, and never heard; one that bears another's name is told as a condition."""
    machines_running: int
    machines_starting: int
    processors_total: int
    processors_free: int
    dropped_last_hour: int
    """Datagrams that the kernel dropped in the last hour."""
    disk_free_bytes: int
    """Of the state directory's file system, for who is not root."""
    disk_total_bytes: int


class Health(Answer, frozen=True, kw_only=True):
    """`GET /v1/health`: cheap, for monitoring and for scripts that wait for a factory to come up."""

    version: str
    state: str
    """`ready`, `restricted` (runs on a last good copy of bad settings and starts nothing) or `stopping`."""
    words: str
    """What is wrong, empty when nothing is."""
    up_seconds: float
    pid: int
    counters: dict[str, int]
    """What the socket layer and the agent counted since the start, by stable names."""
    restrictions: tuple[Problem, ...] = ()
    """The part of `words` that is not `trouble`: why the settings allow no machine to start."""
    trouble: str = ""
    """Why the record cannot be written; empty: it can."""
    conditions: tuple[Condition, ...] = ()
    numbers: HealthNumbers | None = None
    """None: of a factory that does not tell them."""
    held: dict[str, str] = {}
    """Settings that it has until it is restarted, by dotted key, each as TOML writes it."""


ENDED_MAX = 10_000
"""So many of the machines that ended last are told at once on a factory's own host."""
ENDED_AFAR_MAX = 200
"""So many are told to another factory, or to a command on another host."""


class Machines(Answer, frozen=True, kw_only=True):
    """`GET /v1/machines?ended=N`: unfinished ones, then the last N to end.

    `GET /v1/factories/{name}/machines?ended=N` does the same for another factory, over the network;
    `factory` says whose machines they are.
    """

    machines: tuple[MachineState, ...]
    asked_by: str = ""
    """The factory that asked another one for this; empty: the factory answers for itself."""
    age_seconds: float = 0.0
    """Maximum age of the answer: how long it took."""


class DrainOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`POST /v1/drain`."""

    reason: str
    by: float | None = None
    """When the last machine has to be gone, in Unix seconds."""
    now: bool = False
    """End all machines."""
    until_reboot: bool = False
    who: str = ""
    """Who asks, as root says (sudo); anybody else is who the kernel says."""


class DrainState(Answer, frozen=True, kw_only=True):
    """`GET /v1/drain` and the answer to both orders: why this host is draining and what is left."""

    draining: bool
    """By an order or by the settings."""
    words: str
    """The order in force, in full; empty: none."""
    reason: str
    who: str
    since: float | None
    by: float | None
    now: bool
    until_reboot: bool
    in_settings: str
    """What in the settings also drains it; empty: nothing."""
    before: str
    """In the answer to an order: the drain it replaced or ended; empty: there was none."""
    left: tuple[str, ...]
    """Ids of machines still running, or whose end is not recorded yet."""
    last_deadline: float | None
    """When all of them must have ended; None: none left, or unknown."""
    unknown: str
    """Engines not answering, so what they are running is unknown; empty: all answer."""
    setting: str = ""
    """The part of `in_settings` that is a line of the settings; empty: no line drains the host."""
    outage: str = ""
    """The site's outage that drains the host, as in `an outage announced in GOCDB, from ...`; empty: none."""


class UndrainOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`POST /v1/undrain`."""

    who: str = ""


class StopOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`POST /v1/machines/{name or id}/stop`."""

    reason: str
    who: str = ""


class Stopped(Answer, frozen=True, kw_only=True):
    """The answer to a `StopOrder`: the machine is being stopped; its outcome will say why."""

    name: str
    id: str
    state: str
    """Its state before the order."""
    grace_seconds: float
    """Seconds until it is killed."""


class HoldOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`POST /v1/targets/{target}/hold`."""

    held: bool
    """False: it is let go of."""
    space: bool = False
    """On all hosts of the space, not only here."""
    reason: str = ""
    who: str = ""


class HoldState(Answer, frozen=True, kw_only=True):
    """The answer to a `HoldOrder`: what holds the target from now on."""

    target: str
    here: str
    """This host's hold, in full; empty: none."""
    space: str
    """The space-wide hold."""
    before: str
    """What was replaced or ended; empty: nothing."""
    changed: bool
    """False: there was nothing to release."""
    in_space: bool = False
    """Whether the order was for the whole space."""


class Flaw(msgspec.Struct, frozen=True, kw_only=True):
    """What is wrong with a target's definition, or with a pipe."""

    name: str
    """The target, or for a pipe the PREFIX in `[pipes.PREFIX]`, which its targets' names start with."""
    words: str
    """File and line, or address; what is wrong; what to do; for a pipe, whether an older copy is used."""
    problem: Problem | None = None
    """`words` in parts; None: the factory is an older version."""


class SpaceState(msgspec.Struct, frozen=True, kw_only=True):
    """`GET /v1/space`."""

    schema: int = SCHEMA
    space: str
    factory: str
    time: float
    version: str
    factories: tuple[FactoryState, ...]
    targets: tuple[TargetState, ...]
    starts_last_minute: int
    rule_version: int = 0
    """Version of the space's decision rules: the lowest of all live factories; 0: unknown."""
    warnings: tuple[str, ...]
    """Problems with settings, pipes, keys and peers, and an override in force."""
    refused: tuple[Flaw, ...] = ()
    """Targets that are defined for this factory, but refused."""
    bad_pipes: tuple[Flaw, ...] = ()
    """Currently unavailable pipes."""
    flawed: tuple[Flaw, ...] = ()
    """Problems in the definitions of targets that are offered."""


HISTORY_SECONDS_MAX = 92 * 86_400
"""Three months: what a factory answers is at most a few thousand counts a day."""


class Events(Answer, frozen=True, kw_only=True):
    """`GET /v1/events?after=SERIAL&limit=N`: oldest first."""

    events: tuple[EventState, ...]


class History(Answer, frozen=True, kw_only=True):
    """`GET /v1/history?since=UNIX`: how this factory's machines have ended since."""

    since: float
    """As requested, or the start of the record if later; at most `HISTORY_SECONDS_MAX` ago."""
    tallies: tuple[TallyState, ...]


class Accounting(Answer, frozen=True, kw_only=True):
    """`GET /v1/accounting?after=SERIAL&since=UNIX&until=UNIX`: machines that ran and ended between two times.

    They are in the order in which they ended. Ask again behind the last serial until there are none.
    """

    owner: AccountingOwner
    machines: tuple[AccountedMachine, ...]


class PastState(Answer, frozen=True, kw_only=True):
    """`GET /v1/past?at=MILLISECONDS&before=N&after=N`: the picture that was kept last until then.

    With `before` or `after` the one so many pictures before or after it; the first or the last, where there
    are not so many.
    """

    first: float | None
    """Of the oldest picture that is kept, in Unix seconds; None: there is none."""
    made: float | None = None
    """When this one was made, in Unix seconds; None: there is none that old."""
    space: SpaceState | None = None
    machines: tuple[MachineState, ...] = ()
    """Of this factory, those that had not ended then and that the record still has."""


class PeerState(msgspec.Struct, frozen=True, kw_only=True):
    """A peer that is configured or was met."""

    name: str
    """As written in the peers file, or the factory's name."""
    configured: bool
    address: str
    state: str
    heard_seconds: float | None
    note: str
    factory: str = ""
    """The factory's name; empty: never heard from."""
    version: str = ""
    """Its vacnet version."""
    key: str = ""
    """Id of the key it last used; empty: it was never heard from directly."""
    round_trip_seconds: float | None = None
    """Last measured round-trip time."""
    delay_seconds: float | None = None
    """How long its news takes to arrive: half the round trip."""
    rows_missing: int = 0
    """Changes from it not yet received."""
    flags: tuple[str, ...] = ()
    """`conflict`: two running factories have its name."""


class KeyState(msgspec.Struct, frozen=True, kw_only=True):
    """A key that the factory has read; never the secret itself."""

    id: str
    """8 hexadecimal digits, sent in every datagram with this key."""
    role: str
    """`member` or `observe`."""
    seals: bool
    """Whether this factory sends with it."""
    peers: tuple[str, ...]
    """Live factories that use it."""


class Peers(Answer, frozen=True, kw_only=True):
    """`GET /v1/peers`."""

    peers: tuple[PeerState, ...]
    keys: tuple[KeyState, ...] = ()
    """In the order of the key file."""
    warnings: tuple[str, ...] = ()
    """Senders whose datagrams are refused, and why: a wrong key, another space."""
    refused: dict[str, str] = {}
    """Why datagrams are refused, by the sender's address."""
    other_warnings: tuple[str, ...] | None = None
    """`warnings` without those that the `note` of a peer repeats; None: the factory is an older version."""
