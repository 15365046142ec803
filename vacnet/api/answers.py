"""The requests and answers of the control API: the JSON that commands and programs read.

Durations are in seconds, times in Unix seconds, sizes in bytes. The rows of targets, factories and machines
are in `space.py`.
"""

from __future__ import annotations

import enum

import msgspec

from vacnet.api.history import AccountedMachine, AccountingOwner, EventState, TallyState
from vacnet.api.rules import Decision
from vacnet.api.space import FactoryState, MachineState, ProcessorCounts, TargetState, Trouble
from vacnet.api.timeline import Timeline
from vacnet.api.why import Why
from vacnet.api.work import WorkHistory
from vacnet.gossip.liveness import Liveness
from vacnet.problems import Problem, ProblemError

SCHEMA = 1
"""Incremented when a field changes its meaning or is removed, but not when one is added."""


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


class Response(msgspec.Struct, frozen=True, kw_only=True):
    """The fields that most answers begin with."""

    schema: int = SCHEMA
    factory: str
    time: float


class WhyState(Response, frozen=True, kw_only=True):
    """`GET /v1/targets/{target}/why`: what the decision on a target was based on."""

    why: Why
    flaws: tuple[str, ...] = ()
    """Problems in the target's definition, each with its location and what to do."""


class DecisionState(Response, frozen=True, kw_only=True):
    """`GET /v1/decisions?at=UNIX`: the last decision that was made by that time, if one is known."""

    made: float | None
    """Unix seconds."""
    decision: Decision | None
    """Its field `at` is monotonic time, not Unix time."""


class Condition(msgspec.Struct, frozen=True, kw_only=True):
    """A current problem of a factory."""

    name: str
    """Stable, such as `draining` or `black-hole`; `docs/reference/metrics.md` lists all."""
    words: str
    problem: Problem | None = None
    """`words` in parts; None: the factory is an older version."""
    target: str = ""
    """Empty if it is not about one target, or the factory is an older version."""


class ReportedCondition(msgspec.Struct, frozen=True):
    """A condition as a factory tells it to another."""

    name: str
    target: str
    status: int
    seconds: float
    """How long it has lasted."""
    problem: Problem


class HealthNumbers(msgspec.Struct, frozen=True, kw_only=True):
    """Figures about a factory that monitoring can compare with thresholds."""

    peers_live: int
    peers_silent: tuple[str, ...]
    peers_unheard: tuple[str, ...]
    """Configured peers that were never heard from. A name conflict is reported as a condition instead."""
    machines_running: int
    machines_starting: int
    processors_total: int
    processors_free: int
    dropped_last_hour: int
    """Datagrams that the kernel dropped in the last hour."""
    disk_free_bytes: int
    """Space that users other than root can use on the state directory's file system."""
    disk_total_bytes: int
    peers_stopped: tuple[str, ...] = ()
    """Factories that were stopped over ten minutes ago, and were not removed."""
    overflow_after_seconds: int = 0
    """0 unless this factory is in reserve."""


class Readiness(enum.StrEnum):
    """The state of a factory in `Health`."""

    READY = "ready"
    RESTRICTED = "restricted"


class Health(Response, frozen=True, kw_only=True):
    """`GET /v1/health`: cheap, for monitoring and for scripts that wait for a factory to come up."""

    version: str
    state: str
    """`ready`, or `restricted`: it starts nothing, because of its settings or its record."""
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
    trouble_code: str = ""
    """The code of `trouble`, such as `disk.full`."""
    conditions: tuple[Condition, ...] = ()
    numbers: HealthNumbers | None = None
    """None: the factory is an older version."""
    held: dict[str, str] = {}
    """Current values of the settings that need a restart to change, by dotted key, in TOML syntax."""


ENDED_MAX = 10_000
"""How many ended machines a factory reports on its own host."""
REMOTE_ENDED_MAX = 200
"""How many it reports to another factory, or to a command on another host."""


class Machines(Response, frozen=True, kw_only=True):
    """`GET /v1/machines?ended=N`: the machines that have not ended, then the last N that have.

    `GET /v1/factories/{name}/machines?ended=N` does the same for another factory, over the network;
    `factory` is the factory that runs the machines.
    """

    machines: tuple[MachineState, ...]
    asked_by: str = ""
    """The factory that fetched this list from another factory. Empty if the list is the factory's own."""
    age_seconds: float = 0.0
    """The maximum age of the list, which is the time that the request took."""


class SpaceMachines(Machines, frozen=True, kw_only=True):
    """`GET /v1/space/machines?ended=N`: the machines of all live factories, with the last N ended of each."""

    counted: int
    """How many factories responded, including this factory."""
    missing: dict[str, str]
    """Factories whose machines are not listed, each with the reason, such as `remote.silent`."""


class FactoriesWith(Response, frozen=True, kw_only=True):
    """`GET /v1/machines/{name or id}/factories`: the other factories that have such a machine."""

    factories: tuple[str, ...]


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """`GET /v1/factories/{name}/route`: how to reach the control socket of a factory."""

    schema: int = SCHEMA
    factory: str
    itself: bool = False
    hosts: tuple[str, ...]
    """Names that may be its host's: its own, then those of other factories at its address."""
    address: str = ""
    socket: str = ""
    config: str = ""
    """With `socket`, the paths on its host; empty if it did not say."""


class DrainOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """`POST /v1/drain`."""

    reason: str
    by: float | None = None
    """When the last machine has to be gone, in Unix seconds."""
    now: bool = False
    """End all machines."""
    until_reboot: bool = False
    who: str = ""
    """The user who ran sudo. It is used only if root sends the order; otherwise the kernel names the user."""
    range_id: str = ""
    """The same in all orders for one range of hosts, which keep other drains. Older factories refuse it."""


class ExecCommand(msgspec.Struct, frozen=True, kw_only=True):
    """A command of `vacnet exec` that is running."""

    target: str
    program: str
    """The first word of the command. Empty for a shell."""
    pid: int
    """The process ID of `vacnet exec`."""
    since: float
    """When it started."""


class DrainState(Response, frozen=True, kw_only=True):
    """`GET /v1/drain`, and the response to a drain or undrain: why the host is draining, and what is left."""

    draining: bool
    """Whether the host is draining, because of a command or because of its settings."""
    words: str
    """The full description of the active drain command. Empty if there is none."""
    reason: str
    who: str
    since: float | None
    by: float | None
    now: bool
    until_reboot: bool
    in_settings: str
    """What in the settings also drains the host. Empty if nothing does."""
    before: str
    """In the response to a command, the drain that it replaced or ended. Empty if there was none."""
    left: tuple[str, ...]
    """Ids of machines still running, or whose end is not recorded yet."""
    last_deadline: float | None
    """When all those machines must have ended. Null if none are left, or if the time is unknown."""
    unknown: str
    """Engines that do not respond, so that their machines are unknown. Empty if all engines respond."""
    setting: str = ""
    """The line of the settings that drains the host, as part of `in_settings`. Empty if there is none."""
    outage: str = ""
    """The outage that drains the host, such as `an outage announced in GOCDB, from ...`. Otherwise empty."""
    before_summary: str = ""
    """`before` without its deadline, and without what would end it."""
    epilogs_running: int = 0
    """Epilogs of ended machines whose attempt has not finished yet."""
    epilogs_failed: int = 0
    """Epilogs that have failed and will be tried again; a drain does not wait for them."""
    earlier: str = ""
    """Earlier drains that are still active, because a command for a range of hosts has kept them."""
    commands: tuple[ExecCommand, ...] = ()
    """Commands of `vacnet exec` that are still running. A drain waits for them, and never stops them."""


class UndrainOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """`POST /v1/undrain`."""

    who: str = ""
    range_id: str = ""


class RemoveOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`POST /v1/factories/{name}/remove`."""

    who: str = ""


class StopOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`POST /v1/machines/{name or id}/stop`."""

    reason: str
    who: str = ""


class Stopped(Response, frozen=True, kw_only=True):
    """The response to `vacnet stop`. The machine is being stopped, and its outcome will show the reason."""

    name: str
    id: str
    state: str
    """Its state before the command."""
    grace_seconds: float
    """Seconds until it is killed."""


class HoldOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`POST /v1/targets/{target}/hold`."""

    held: bool
    """False: release the target."""
    space: bool = False
    """Whether this applies to all hosts of the space, not only this one."""
    reason: str = ""
    who: str = ""


class HoldState(Response, frozen=True, kw_only=True):
    """The response to a hold or release: the holds that now apply to the target."""

    target: str
    here: str
    """The full description of the hold on this host. Empty if there is none."""
    space: str
    """The space-wide hold."""
    before: str
    """The hold that was replaced or ended. Empty if there was none."""
    changed: bool
    """False if there was nothing to release."""
    in_space: bool = False
    """Whether the command was for the whole space."""


class WakeOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`POST /v1/targets/{target}/wake`. The body may be empty."""

    who: str = ""


class WakeResult(enum.StrEnum):
    """What waking a target did."""

    BACK_OFF_ENDED = "back-off-ended"
    QUEUE_ASKED = "queue-asked"
    PAUSE_ENDED = "pause-ended"
    PROBING = "probing"
    NOTHING_TO_END = "nothing-to-end"


class WakeState(Response, frozen=True, kw_only=True):
    """The response to `POST /v1/targets/{target}/wake`, which needs no body."""

    target: str
    result: str
    """`back-off-ended`, `queue-asked`, `pause-ended` (on this host), `probing` or `nothing-to-end`."""
    here: str
    """The hold on this host, which waking does not end. Empty if there is none."""
    space: str
    """The space-wide hold."""


class AlertSent(Response, frozen=True, kw_only=True):
    """The response to `POST /v1/alerts/test`, which needs no body: `alert_command` has succeeded."""


class Flaw(msgspec.Struct, frozen=True, kw_only=True):
    """What is wrong with a target's definition, or with a pipe."""

    name: str
    """The target, or for a pipe the PREFIX in `[pipes.PREFIX]`, which its targets' names start with."""
    words: str
    """The file and line or the address, the problem, what to do, and whether a pipe's older copy is used."""
    problem: Problem | None = None
    """`words` as separate fields. Null if the factory is an older release."""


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
    """The version of the space's decision rules, which is the lowest of all live factories. 0 if unknown."""
    warnings: tuple[str, ...]
    """Problems with settings, pipes, keys and peers, and any active override."""
    drain: str = ""
    """The entry of `warnings` that describes this host's drain. Empty if there is none."""
    refused: tuple[Flaw, ...] = ()
    """Targets that are defined for this factory, but were rejected."""
    bad_pipes: tuple[Flaw, ...] = ()
    """Currently unavailable pipes."""
    flawed: tuple[Flaw, ...] = ()
    """Problems in the definitions of targets that can still run."""
    processors: ProcessorCounts | None = None
    """Null if the factory is an older release."""
    troubles: tuple[Trouble, ...] | None = None
    """The problems of all live factories, the worst first. Null if this factory is an older release."""
    unreported: tuple[str, ...] = ()
    """Live factories whose conditions are unknown, because they are older releases or did not respond."""
    notices: tuple[str, ...] = ()
    """The entries of `warnings` that are not already in `troubles` or `drain`."""
    gossip_port: int = 0
    """The first UDP port on which this factory listens, or 0 if that is unknown."""


HISTORY_SECONDS_MAX = 92 * 86_400
"""Three months. An answer has at most a few thousand counts a day."""


class Events(Response, frozen=True, kw_only=True):
    """`GET /v1/events?after=SERIAL&limit=N`: oldest first."""

    events: tuple[EventState, ...]


class History(Response, frozen=True, kw_only=True):
    """`GET /v1/history?since=UNIX`: how this factory's machines have ended since that time."""

    since: float
    """The requested time, or the start of the record if that is later. At most 92 days ago."""
    tallies: tuple[TallyState, ...]


class SpaceHistory(History, frozen=True, kw_only=True):
    """`GET /v1/space/history?since=UNIX&until=UNIX&hours=1&factories=1`: the same for all live factories.

    Counts of different hours and factories are added up, unless `hours` or `factories` is 1.
    """

    counted: int
    """How many factories were counted, including this one."""
    missing: dict[str, str]
    """Factories that were not counted, each with the reason, such as `remote.too-old`."""
    work: WorkHistory | None = None
    """What was done and what happened, in one point. Only `vacnet history` adds this, from `/v1/work`."""


class Accounting(Response, frozen=True, kw_only=True):
    """`GET /v1/accounting?after=SERIAL&since=UNIX&until=UNIX`: machines that ran and ended between two times.

    They are in the order in which they ended. Ask again after the last serial until there are none.
    """

    owner: AccountingOwner
    machines: tuple[AccountedMachine, ...]


class PastState(Response, frozen=True, kw_only=True):
    """`GET /v1/past?at=MILLISECONDS&before=N&after=N`: the last snapshot up to that time.

    With `before` or `after`, the snapshot that many steps earlier or later. If there are not enough, the
    first or the last one.
    """

    first: float | None
    """When the oldest stored snapshot was made, in Unix seconds; None: there is none."""
    made: float | None = None
    """When this one was made, in Unix seconds; None: there is none that old."""
    space: SpaceState | None = None
    machines: tuple[MachineState, ...] = ()
    """This factory's machines that had not ended at that time, if the record still has them."""


class TimelineState(Response, frozen=True, kw_only=True):
    """`GET /v1/timeline?since=UNIX&until=UNIX&points=N`: the processors of the space over time.

    By default, the last day in 100 points.
    """

    timeline: Timeline


class WorkState(Response, frozen=True, kw_only=True):
    """`GET /v1/work?since=UNIX&until=UNIX&points=N`: the jobs, CPU time and waits of the space over time.

    By default, the last day in one point. Incidents are listed only if there is one point.
    """

    work: WorkHistory


class PeerState(msgspec.Struct, frozen=True, kw_only=True):
    """A peer that is configured, or that the factory has discovered."""

    name: str
    """The name in the peers file, or the factory's name."""
    configured: bool
    address: str
    state: str
    heard_seconds: float | None
    note: str
    factory: str = ""
    """The factory's name. Empty if it was never heard from."""
    version: str = ""
    """Its vacnet version."""
    key: str = ""
    """The id of the key that it last used. Empty if it was never heard from directly."""
    round_trip_seconds: float | None = None
    """Last measured round-trip time."""
    delay_seconds: float | None = None
    """How long its messages take to arrive, which is half the round-trip time."""
    rows_missing: int = 0
    """The number of its changes that have not been received yet."""
    flags: tuple[str, ...] = ()
    """Contains `conflict` if two running factories have its name."""
    detail: str = ""
    """`note` without the name of the state. Empty if that is the same as `note`."""
    may_be_away: bool = False
    """Whether its host is often off, so that its absence is no fault."""
    removed: bool = False
    """Whether it was removed on another host, although this host's peers file lists it."""

    @property
    def is_away(self) -> bool:
        return self.may_be_away and self.state != Liveness.LIVE


class KeyState(msgspec.Struct, frozen=True, kw_only=True):
    """A key that the factory has read. The secret itself is never shown."""

    id: str
    """8 hexadecimal digits, sent in every datagram with this key."""
    role: str
    """`member` or `observe`."""
    seals: bool
    """Whether this factory sends with it."""
    peers: tuple[str, ...]
    """Live factories that use it."""
    encrypts: bool | None = None
    """Whether the key encrypts. Null if the factory is too old to encrypt."""


class Peers(Response, frozen=True, kw_only=True):
    """`GET /v1/peers`."""

    peers: tuple[PeerState, ...]
    keys: tuple[KeyState, ...] = ()
    """The keys, in the order of the key file."""
    warnings: tuple[str, ...] = ()
    """Senders whose datagrams are refused, each with the reason, such as a wrong key or another space."""
    refused: dict[str, str] = {}
    """Why datagrams are refused, by the sender's address."""
    other_warnings: tuple[str, ...] | None = None
    """The `warnings` that no peer's `note` repeats. Null if the factory is an older release."""
