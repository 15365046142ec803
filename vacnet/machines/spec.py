"""The specification of a machine: its resources, names and paths.

A `Spec` contains everything that a driver needs to start a machine and that the factory needs to find it
again. It is written to the record before anything of the machine exists, and to the machine's directory as
JSON, so that admins can read it if the record is lost.

A machine has a name, ``<host>-NN.<domain>``, which a later machine with the same number uses again. Its id,
``<created>_<target>_<NN>``, is unique and is also the name of its directory.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from itertools import count
from pathlib import Path
from typing import Protocol

import msgspec
from msgspec.structs import asdict, replace

from vacnet import __version__
from vacnet.config.engines import MODEL_TRAITS, Model
from vacnet.config.model import Target
from vacnet.config.program import without_secrets
from vacnet.config.sections import EMPTY
from vacnet.outcomes import Outcome
from vacnet.problems import ProblemError

LABEL_PREFIX = "vacnet."
GPUS_LABEL = LABEL_PREFIX + "gpus"
HOST_NAME_MAX = 64
"""The kernel's limit for host names in bytes (gethostname(2))."""


class LeaveRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The request that a machine leaves before its deadline. It is never killed for staying."""

    by_at: float
    """CLOCK_BOOTTIME seconds."""
    by_wall: int
    """The same in Unix seconds."""
    waiting_target: str
    reason: str = ""
    by_signal: bool = False
    """Whether it counts as a long-running worker, even if it was not started as one."""

    @property
    def why(self) -> str:
        return self.reason or f"{self.waiting_target} waits for its room"


class Spec(msgspec.Struct, frozen=True, kw_only=True):
    """The specification of one machine."""

    id: str
    """``<created>_<target>_<NN>``, also the name of its directory."""
    uuid: str
    name: str
    """Host name, ``<host>-NN.<domain>``."""
    number: int
    """NN: the lowest number that no unfinished machine of this factory had."""
    factory: str
    space: str
    target: Target
    processors: int
    memory_bytes: int
    disk_bytes: int
    """0 if unlimited."""
    directory: Path
    created_wall: int
    """Unix seconds."""
    deadline_at: float
    """CLOCK_BOOTTIME seconds of the boot in which it was created."""
    deadline_wall: int
    """The same in Unix seconds, for display and for Machine/Job Features."""
    ticket_number: int
    window_number: int
    window_opener: str
    labelled: str = ""
    """See `HostIdentity.labelled`."""
    leave: LeaveRequest | None = None
    """Kept only in the machine's directory, where it is written before the machine can see it."""
    has_own_token: bool = False
    """Its token is what its prolog printed. The record has the value from before the prolog: true."""
    cpus: tuple[int, ...] = ()
    """The host's CPUs that it is pinned to; empty if it may use all."""
    gpus: tuple[int, ...] = ()
    """Which of the host's GPUs it has; empty in a cloud."""

    @property
    def cpu_list(self) -> str:
        """Its CPUs as the kernel and engines take them, like `2,3`."""
        return ",".join(map(str, self.cpus))

    @property
    def gpu_list(self) -> str:
        return ",".join(map(str, self.gpus))

    @property
    def has_token(self) -> bool:
        return self.has_own_token or self.target.has_token

    @property
    def shutdown_wall(self) -> int:
        """When the machine is told to have ended: its deadline, or earlier if it was asked to leave."""
        return min(self.deadline_wall, self.leave.by_wall) if self.leave else self.deadline_wall

    @property
    def host_name(self) -> str:
        """The machine's name, without its domain if the kernel would refuse it as too long."""
        return self.name if len(self.name) <= HOST_NAME_MAX else self.name.partition(".")[0]

    @property
    def owner(self) -> str:
        """The factory's name in the labels of engine objects."""
        return self.labelled or self.factory

    def labels(self) -> dict[str, str]:
        """Build the labels of its engine object, from which it can be adopted if the record is lost."""
        values: dict[str, object] = {
            "machine": self.id,
            "uuid": self.uuid,
            "name": self.name,
            "target": self.target.name,
            "factory": self.owner,
            "space": self.space,
            "created": self.created_wall,
            "deadline": self.deadline_wall,
            "processors": self.processors,
            "ticket": f"{self.window_number}:{self.ticket_number}:{self.window_opener}",
        }
        gpus = {GPUS_LABEL: self.gpu_list} if self.gpus else {}
        return {LABEL_PREFIX + key: str(value) for key, value in values.items()} | gpus


def gpus_in(labels: Mapping[str, str]) -> tuple[int, ...]:
    """Return the GPUs that a machine's labels name."""
    numbers = labels.get(GPUS_LABEL, "").split(",")
    return tuple(int(one) for one in numbers if re.fullmatch(r"[0-9]{1,3}", one))


def as_stored(target: Target) -> Target:
    """Return a target without the options that may hold secrets: they are not needed again."""
    return replace(target, **without_secrets(asdict(target)) | {"user_data_options": EMPTY})


def encode_spec(spec: Spec) -> bytes:
    """Encode a spec as JSON, without secrets."""
    return msgspec.json.encode(replace(spec, target=as_stored(spec.target)), enc_hook=_encode)


def decode_spec(raw: bytes) -> Spec | None:
    """Decode a spec that `encode_spec` wrote; None if this version of vacnet cannot read it."""
    try:
        return msgspec.json.decode(raw, type=Spec, dec_hook=_decode)
    except msgspec.MsgspecError:
        return None


def _encode(value: object) -> object:
    return dict(value) if isinstance(value, Mapping) else str(value)


def _decode(kind: type, value: object) -> object:
    if kind is Path and isinstance(value, str):
        return Path(value)
    raise NotImplementedError(f"no spec field is a {kind}")


# --- names and ids --------------------------------------------------------------------------------

_HOST_NAME = re.compile(
    r"(?=.{1,253}\Z)[A-Za-z0-9]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?(\.[A-Za-z0-9_-]{1,63})*"
)
"""RFC 1123, plus underscores, which real hosts have."""
_ID = re.compile(r"([0-9]{1,12})_([a-z0-9][a-z0-9.-]{0,199})_([0-9]{2,9})")
"""Lengths are limited, because anybody can label an engine's objects and the id becomes a directory's name.
Target names contain no underscore."""
_FIELD = re.compile(r"\{(host|domain|number)(?::0?([0-9])d)?\}")


class MachineId(msgspec.Struct, frozen=True):
    """The parts of a machine's id."""

    created: int
    """Unix seconds."""
    target: str
    number: int

    def __str__(self) -> str:
        """Format the id as ``<created>_<target>_<NN>``."""
        return f"{self.created}_{self.target}_{self.number:02d}"


def parse_machine_id(text: str) -> MachineId | None:
    """Split a machine's id into its parts; None if the text is not such an id."""
    match = _ID.fullmatch(text)
    return MachineId(int(match[1]), match[2], int(match[3])) if match else None


def lowest_free(numbers: Iterable[int]) -> int:
    """Return the lowest number, starting at 0, that is not in `numbers`."""
    taken = set(numbers)
    return next(number for number in count() if number not in taken)


def split_node_name(name: str) -> tuple[str, str]:
    """Split a host name after its first label; the second part keeps its leading dot."""
    host, dot, domain = name.partition(".")
    return host, dot + domain


class BadNameError(ProblemError, ValueError):
    """`machine_name_pattern` gives no valid name."""


def machine_name(pattern: str, host: str, domain: str, number: int) -> str:
    """Build a machine's host name from the site's `machine_name_pattern`.

    Only ``{host}``, ``{domain}`` and ``{number}`` are replaced, the last with an optional width such as
    ``{number:02d}``. Other features of format strings are not supported.

    Raises:
        BadNameError: the result is not a valid host name, or the pattern does not contain the number.
    """
    texts = {"host": host, "domain": domain}
    name = _FIELD.sub(lambda field: texts.get(field[1], str(number).zfill(int(field[2] or 0))), pattern)
    if _HOST_NAME.fullmatch(name) is None or "{number" not in pattern:
        raise BadNameError(
            "machine.bad-name",
            f"machine_name_pattern {pattern!r} gives {name!r}, but must give a valid host name containing "
            "the machine's number",
            "correct the pattern or the factory's name in [factory]",
        )
    return name


# --- files ----------------------------------------------------------------------------------------

USER_DATA = "user_data"
MACHINEFEATURES = "machinefeatures"
JOBFEATURES = "jobfeatures"
JOBOUTPUTS = "joboutputs"
PATH_NAMES = (MACHINEFEATURES, JOBFEATURES, JOBOUTPUTS)
CREDENTIALS = "credentials"
TOKEN = "token"  # noqa: S105 (a file's name)
TOKEN_VARIABLE = "BEARER_TOKEN_FILE"  # noqa: S105 (a variable's name)
"""The variable that tells payloads where their token is (WLCG Bearer Token Discovery)."""
CONSOLE = "console.log"
SCREEN = "screen.png"
"""What a virtual machine showed when it was stopped for a fault."""
EXIT = "exit"
"""How the container in a server of a cloud ended."""
REPORTS = {"vacnet.log": CONSOLE, "vacnet.exit": EXIT}
"""What a server uploads about its container, and the files in the machine's directory that this becomes."""
NEVER_ASKED = "never-asked"
"""This file exists until a virtual machine sends its first request to the metadata service. In a cloud, it
exists until a container that proves itself by its age has run for that long."""
SPEC = "spec.json"


def machine_paths(model: Model, directory: Path) -> dict[str, str]:
    """Return where a machine finds its features and joboutputs, as local paths or metadata service URLs.

    They are the same as in Vac 3 and must not change, because payloads rely on them.
    """
    paths = {name: f"{_parent(model, directory)}/{name}" for name in PATH_NAMES}
    return paths | {JOBOUTPUTS: MODEL_TRAITS[model].joboutputs_place or paths[JOBOUTPUTS]}


def token_path(model: Model, directory: Path) -> str:
    """Return where a machine finds its token, as a local path or a metadata service URL."""
    return f"{_parent(model, directory)}/{CREDENTIALS}/{TOKEN}"


def token_variables(spec: Spec) -> dict[str, str]:
    """Return the environment variable that tells a process or container where its token is, if it has one."""
    return {TOKEN_VARIABLE: token_path(spec.target.machine_model, spec.directory)} if spec.has_token else {}


def _parent(model: Model, directory: Path) -> str:
    return MODEL_TRAITS[model].features_place or str(directory)


# --- what a factory gives its machines ------------------------------------------------------------


class Clock(Protocol):
    """The two clocks of a factory, in seconds."""

    def boottime(self) -> float:
        """Read CLOCK_BOOTTIME, which is used for deadlines, ages and waiting times."""

    def wall(self) -> float:
        """Read Unix time, which is used for display and for times that must survive a reboot."""


class Template(msgspec.Struct, frozen=True):
    """A target's user_data before substitution."""

    body: bytes
    url: str
    """Where it comes from. Machines see this only if it is an HTTP or HTTPS address."""


class Sources(Protocol):
    """Provides user_data and everything that is inserted into it; implemented by `fetch.user_data`.

    All methods raise `UnavailableError` if something cannot be read at the moment.
    """

    async def template(self, target: Target) -> Template:
        """Get the target's `user_data` before substitution."""

    async def file(self, target: Target, name: str) -> bytes:
        """Get the file that a `user_data_file_XXX` option names; `name` is the option's value."""

    async def proxy(self, target: Target, until_wall: int) -> bytes:
        """Create an X.509 proxy for one machine, valid until its deadline."""

    async def token(self, target: Target) -> bytes:
        """Get the newest bearer token for a target's machines."""


class Repositories(Protocol):
    """Watches the host's CernVM-FS repositories; implemented by `factory.cvmfs.repositories`."""

    async def confirm(self, names: Collection[str]) -> None:
        """Raise `UnavailableError` if one of these repositories cannot be downloaded now."""


class Prologs(Protocol):
    """Runs `prolog_command`; implemented by `factory.site_commands.prologs`."""

    async def run(self, spec: Spec) -> bytes:
        """Run a machine's prolog and return its token, or nothing; raises `UnavailableError`."""


class Epilogs(Protocol):
    """Runs `epilog_command`; implemented by `factory.site_commands.epilogs`."""

    async def save(self, spec: Spec) -> None:
        """Write to disk that a machine's epilog has to run."""

    async def saved(self) -> list[str]:
        """Return the ids of the machines whose epilogs have yet to succeed."""

    async def keeps_room(self, machine_id: str) -> Spec | None:
        """Return a machine whose epilog was saved, unless that has failed for too long to be waited for."""

    def left(self) -> tuple[int, int]:
        """Return how many epilogs are on their first attempt, and how many have failed."""

    def start(self, machine_id: str, outcome: Outcome | None, free_room: Callable[[], None] | None) -> None:
        """Run a machine's epilog in the background, if it was saved. No outcome: it was not made.

        `free_room` is called when the epilog has succeeded or failed for too long; None if no room is kept.
        """


class HostIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """What machines get to know about their factory, and what its settings add to their user_data."""

    factory: str
    labelled: str = ""
    """The name in the labels of engine objects, if the factory has been renamed: labels cannot be changed."""
    space: str
    boot_id: str
    """The kernel's id of this boot. CLOCK_BOOTTIME values of different boots cannot be compared."""
    host: str
    """First label of the factory's name."""
    domain: str = ""
    """The rest of the factory's name, with its leading dot."""
    machine_name_pattern: str = "{host}-{number:02d}{domain}"
    site: str = ""
    pinned_processors: int = 0
    """The factory's `processors` if it pins machines to CPUs, otherwise 0."""
    version: str = f"vacnet {__version__}"
    benchmark_name: str = ""
    benchmark_per_processor: float = 0.0
    """HEPscore23 or HS06 of one processor; 0 if unknown."""
    machinefeatures_options: Mapping[str, str] = msgspec.field(default_factory=dict)
    user_data_options: Mapping[str, str] = msgspec.field(default_factory=dict)
    user_data_files: Mapping[str, str] = msgspec.field(default_factory=dict)
    """Both apply to all targets; a target's own options override them."""

    @property
    def owner(self) -> str:
        """The factory's name in the labels of engine objects."""
        return self.labelled or self.factory
