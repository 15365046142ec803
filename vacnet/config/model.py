"""The structs for validated settings: `Settings`, `Target` and `PipeSource`.

Options have the same names as in Vacuum Pipes or Vac's configuration. Text values such as ``"2 GiB"`` are
stored as numbers, in fields with the unit in their name. `docs/settings.md` is generated from the docstrings
of the fields.
"""

from __future__ import annotations

import enum
import functools
import hashlib
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

import msgspec

from vacnet import problems
from vacnet.config.sections import (
    EMPTY,
    GIB,
    AccountingSettings,
    ApptainerSettings,
    ControlSettings,
    DockerSettings,
    DowntimeSettings,
    FactorySettings,
    FetchSettings,
    LibvirtSettings,
    MetadataSettings,
    MetricsSettings,
    ProcessSettings,
    SpaceSettings,
    VacQuerySettings,
)
from vacnet.config.text import clean

PROXY_OPTION = "x509_proxy"
"""The user_data option for the proxy, `##user_data_option_x509_proxy##`, as in Vac."""


class Model(enum.StrEnum):
    """`machine_model`: what kind of machine a target is made as."""

    CERNVM3 = "cernvm3"
    CERNVM4 = "cernvm4"
    VM_RAW = "vm-raw"
    VM = "vm"
    DOCKER = "docker"
    APPTAINER = "apptainer"
    PROCESS = "process"


KIND_OF_MODEL: Mapping[Model, str] = MappingProxyType(
    {
        Model.CERNVM3: "VM",
        Model.CERNVM4: "VM",
        Model.VM_RAW: "VM",
        Model.VM: "VM",
        Model.DOCKER: "DC",
        Model.APPTAINER: "SC",
        Model.PROCESS: "PR",
    }
)
"""The two-letter codes that `vacnet machines` shows."""

MODEL_ALIASES: Mapping[str, Model] = MappingProxyType({"singularity": Model.APPTAINER})


class Proof(enum.StrEnum):
    """`proof`: what shows that a machine found work, besides its own 2xx message."""

    JOB_STARTED = "job_started"
    HEARTBEAT = "heartbeat"
    FIZZLE = "fizzle"


class Metadata(enum.StrEnum):
    """`metadata`: where a virtual machine finds what it is told."""

    HTTP = "http"
    SEED = "seed"


class Network(enum.StrEnum):
    """`network`: what a virtual machine is connected to."""

    NAT = "nat"
    NONE = "none"


class Place(msgspec.Struct, frozen=True):
    """Where a value comes from: a file or a pipe's URL, and the line, or 0 if it is unknown."""

    file: str
    line: int = 0

    def __str__(self) -> str:
        """Format as ``file:line``, like compilers do."""
        return f"{self.file}:{self.line}" if self.line else self.file


class FileProblem(problems.Problem, frozen=True, kw_only=True):
    """An error or a warning about a file."""

    place: Place
    key: str = ""
    message: str = ""
    """Text and remedy in one line. It is filled in automatically, for `--json`."""
    fatal: bool = True
    """False if only this entry is ignored and everything else is used."""

    def __post_init__(self) -> None:
        """Fill in `message`."""
        msgspec.structs.force_setattr(self, "message", problems.Problem.__str__(self))

    def __str__(self) -> str:
        """Format as one line for a terminal or a log."""
        return clean(f"{self.place}: {self.key + ': ' if self.key else ''}{self.message}")

    @classmethod
    def at(cls, place: Place, key: str, problem: problems.Problem, *, fatal: bool = True) -> FileProblem:
        """Attach a place and a key to a problem."""
        return cls(problem.code, problem.text, problem.remedy, place=place, key=key, fatal=fatal)


def _without_code(place: Place, key: str, message: str, fatal: bool = True) -> FileProblem:  # noqa: FBT001, FBT002
    return FileProblem("settings.problem", message, place=place, key=key, fatal=fatal)


Problem: Any = _without_code
"""Deprecated: use `FileProblem`."""


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """One kind of machine that a site supports; Vac's machinetype. Options as in the Vacuum Pipe."""

    name: str
    target_share: float = 0.0
    """Share of the processors, as a weight relative to the other targets."""
    group: str = ""
    """Targets of a group have one share together, divided among them; default: `accounting_fqan`, or the
    target alone."""
    machine_model: Model = Model.DOCKER
    """Kind of machine: virtual machine, container or process."""
    root_image: str = ""
    """Image of a container or virtual machine: `docker://NAME:TAG`, a path, or a URL."""
    user_data: str = ""
    """Program or cloud-config of the machine: a URL, a path, or a file below `files_directory`."""
    container_command: str = "/user_data"
    """Program that a container or process runs; `/user_data` is the user_data itself."""
    cvmfs_repositories: tuple[str, ...] = ()
    """CernVM-FS repositories that a container needs; without them it does not start."""
    tmp_binds: tuple[str, ...] = ()
    """Paths inside a container that get an empty, writable directory."""
    mounts: tuple[str, ...] = ()
    """Directories of the host that machines see: `SOURCE`, `SOURCE:INSIDE` or
    `SOURCE:INSIDE:ro`."""
    root_device: str = "vda"
    """Device name of a virtual machine's root disk."""
    scratch_device: str = "vdb"
    """Device name of a virtual machine's scratch disk."""
    metadata: Metadata = Metadata.HTTP
    """How a virtual machine gets its metadata: `http`, or `seed`: a CD-ROM."""
    network: Network = Network.NAT
    """`nat`: a virtual machine reaches the network through its host; `none`: it has no network card."""
    min_processors: int = 1
    """Minimum number of processors of a machine."""
    max_processors: int = 1
    """Maximum number of processors of a machine; it gets whatever is free between the two."""
    memory_bytes_per_processor: int = 2 * GIB
    """Memory for each processor of a machine; a machine that uses more is killed."""
    disk_gb_per_processor: int = 0
    """Disk for each processor of a machine, in 10^9 bytes; 0: no limit. A pipe gets at most that of
    `[factory]`."""
    gpus: int = 0
    """GPUs of a machine; they are not shared."""
    allow_new_privileges: bool = False
    """Containers: allow programs such as sudo to gain privileges."""
    allow_containers: bool = False
    """Let machines start containers of their own with Apptainer, as many pilots do."""
    max_wallclock_seconds: int = 86400
    """How long a machine may run; it is told this deadline, and ended when it passes."""
    min_wallclock_seconds: int = 86400
    """A machine is started only if this much time is left before the host's deadline."""
    backoff_seconds: int = 10
    """How long all factories pause the target when it has no work."""
    backoff_max_seconds: int = 80
    """The back-off doubles each time there is still no work, up to this."""
    fizzle_seconds: int = 600
    """A machine that ends earlier without a message has failed; with `proof = "fizzle"`, one that runs longer
    has found work."""
    heartbeat_file: str = ""
    """File in joboutputs that a machine has to touch regularly; empty: none."""
    heartbeat_seconds: int = 0
    """A machine whose heartbeat file is older is ended; 0: the file only has to exist."""
    proof: Proof = Proof.FIZZLE
    """What shows that a machine found work, besides a `200` message."""
    proof_seconds: int = 0
    """How long a machine may take to find work; 0: twice the longest run of one without work, at most 2 h."""
    gain: int = 1
    """How many more machines each one that found work lets start; more in a large space if it takes long."""
    claim_wait_seconds: float = 1.0
    """How long a factory waits for competing claims before it uses a ticket."""
    exit_codes: Mapping[int, int] = MappingProxyType({})
    """What exit codes mean if the payload writes no message: `{ "0" = 200, "3" = 300 }`."""
    max_machines_running: int = 0
    """Maximum number of machines across the space; 0: no limit."""
    max_processors_running: int = 0
    """Maximum number of processors across the space; 0: no limit."""
    max_machines_per_factory: int = 0
    """Maximum number of machines on each factory; 0: no limit."""
    machines_dir_days: float = 3.0
    """Days that the directory of an ended machine is kept, or less on a nearly full disk; 0: for ever."""
    accounting_fqan: str = ""
    """VOMS group that the work is accounted to."""
    image_sha256: str = ""
    """SHA-256 that a virtual machine's image must have, as 64 hexadecimal digits; empty: any."""
    image_sha512: str = ""
    """SHA-512 that a virtual machine's image must have, as 128 hexadecimal digits; empty: any."""
    image_signing_dn: str = ""
    """Pattern for the name of the signer of a virtual machine's image, as for CernVM; empty: no check."""
    user_data_proxy: bool = False
    """Give each machine an X.509 proxy until its deadline, in `##user_data_option_x509_proxy##`."""
    legacy_proxy: bool = False
    """Make the proxy as before RFC 3820, for old software."""
    user_data_proxy_cert: str = ""
    """Certificate that signs the proxies; default: `x509cert.pem` in the directory above
    `files_directory`."""
    user_data_proxy_key: str = ""
    """Key of `user_data_proxy_cert`; default: in the same file, or `x509key.pem` beside `x509cert.pem`."""
    token_file: str = ""
    """File with a bearer token for the target's machines, which can always read the newest one."""
    token_command: str = ""
    """Program that prints a bearer token, in place of `token_file`; it runs without a shell."""
    user_data_options: Mapping[str, str] = EMPTY
    """Text for `##user_data_option_NAME##` in user_data; `user_data_option_NAME` sets one."""
    user_data_files: Mapping[str, str] = EMPTY
    """File whose contents replace `##user_data_option_NAME##`; `user_data_file_NAME` sets one."""
    files_directory: str = ""
    """Where relative file names are looked up; default: `files/NAME` beside `vacnet.toml`, with the
    name of the target or the prefix of its pipe."""
    origin: str = ""
    """`file:line` of the section, or the pipe's URL: for people, and never compared."""
    places: Mapping[str, Place] = MappingProxyType({})
    """Option to where its value stands; options not here have their built-in value. For people too."""
    host_gives: frozenset[str] = frozenset()
    """Fields of which no definition says anything: their values are this host's own (`[factory]`)."""

    @property
    def seeded(self) -> bool:
        """Whether its virtual machines get a seed disk, which they always do without a network."""
        return self.metadata is Metadata.SEED or self.network is Network.NONE

    @property
    def needs_proxy(self) -> bool:
        """Whether the factory creates a proxy for each machine, because the site does not provide one."""
        is_given = PROXY_OPTION in self.user_data_files or PROXY_OPTION in self.user_data_options
        return self.user_data_proxy and bool(self.user_data) and not is_given

    @property
    def needs_credentials(self) -> bool:
        """Whether its machines get credentials, which can be missing or expire."""
        return self.needs_proxy or self.has_token

    @property
    def has_token(self) -> bool:
        """Whether its machines get a bearer token."""
        return bool(self.token_file or self.token_command)

    @property
    def host_repositories(self) -> tuple[str, ...]:
        """The CernVM-FS repositories that its machines use from the host. VMs mount their own."""
        return () if self.machine_model is Model.VM else self.cvmfs_repositories

    def digest(self) -> bytes:
        """Return an 8-byte digest, with which factories check whether their definitions are the same.

        Values that come from the host are ignored. So is `target_share`, which is sent together with the
        digest.
        """
        ignored = {"origin", "places", "files_directory", "target_share", "host_gives", *self.host_gives}
        return digest_of(b"vacnet-target", _set_fields(self, ignored))


class PipeSource(msgspec.Struct, frozen=True, kw_only=True):
    """A `[pipes.PREFIX]` section: where targets come from and what the site lets them be."""

    prefix: str
    vacuum_pipe_url: str
    """Where the pipe is published: an address, or the path of a file."""
    target_share: float = 0.0
    """Weight of all its targets together, divided as the pipe says."""
    allow_machine_models: frozenset[Model] = frozenset(Model) - {Model.PROCESS}
    """Models that the pipe's targets may have; `process` is allowed only if it is listed here."""
    allow_images: tuple[str, ...] = ()
    """Patterns of images that the pipe may use, such as `docker://registry.example.org/*`; empty: all."""
    options: Mapping[str, object] = MappingProxyType({})
    """Target options of the section, checked and converted: they stand above what the pipe says."""
    places: Mapping[str, Place] = MappingProxyType({})
    """Option to where its value stands."""
    place: Place = Place("")


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """Everything one factory was told, checked and complete."""

    space: SpaceSettings
    factory: FactorySettings
    process: ProcessSettings
    apptainer: ApptainerSettings = ApptainerSettings()
    docker: DockerSettings = DockerSettings()
    libvirt: LibvirtSettings = LibvirtSettings()
    fetch: FetchSettings
    control: ControlSettings
    metrics: MetricsSettings = MetricsSettings()
    metadata: MetadataSettings = MetadataSettings()
    accounting: AccountingSettings = AccountingSettings()
    vacquery: VacQuerySettings = VacQuerySettings()
    downtime: DowntimeSettings = DowntimeSettings()
    state_directory: str
    """Directory of the record, the machines and the control socket; default: `/var/lib/vacnet`. Drain the
    host before you change it: running machines are known only there."""
    targets: tuple[Target, ...] = ()
    """Targets of `[targets.NAME]` that no pipe prefix owns."""
    pipes: tuple[PipeSource, ...] = ()
    target_overrides: Mapping[str, Mapping[str, object]] = MappingProxyType({})
    """`[targets.PREFIX-SUFFIX]` of targets that come from pipes: they stand above all else."""
    defaults: Mapping[str, object] = MappingProxyType({})
    """`[defaults]`: below what a pipe says, above the built-in."""
    user_data_options: Mapping[str, str] = EMPTY
    """Text for `##user_data_option_NAME##` in the user_data of all targets."""
    user_data_files: Mapping[str, str] = EMPTY
    """File whose contents replace `##user_data_option_NAME##`, in the user_data of all targets."""
    sources: tuple[str, ...] = ()
    """The files read, in the order of their precedence, lowest first."""
    files_directory: str = ""
    """`files_directory` of a target is below it unless said: a folder of the target's name or prefix."""
    runs_as_root: bool = False
    """True when the factory is root: then process machines need a `process_user`."""
    override_active: bool = False
    """True while `/run/vacnet/override.toml` is in force."""
    places: Mapping[str, Place] = MappingProxyType({})
    """Dotted key to where its value stands; keys not here have their built-in value.

    Keys are canonical: `user_data_options.XXX` also where Vac's `user_data_option_XXX` is written.
    """

    @property
    def may_run_processes(self) -> bool:
        """Whether processes would run as a user other than root."""
        return not self.runs_as_root or bool(self.process.process_user)

    def digest(self) -> bytes:
        """Return an 8-byte digest of the settings that a site's factories should share (targets, pipes)."""
        common = {
            "targets": [(target.digest().hex(), target.target_share) for target in self.targets],
            "pipes": [_set_fields(pipe, {"places", "place"}) for pipe in self.pipes],
            "target_overrides": self.target_overrides,
            "defaults": self.defaults,
            "user_data_options": self.user_data_options,
        }
        return digest_of(b"vacnet-settings", common)


def _set_fields(value: msgspec.Struct, ignored: set[str]) -> dict[str, object]:
    """Return the fields that differ from their built-in value, except `ignored`.

    So if a release adds an option, digests only change where it is used.
    """
    built_in = _built_in(type(value))
    fields = {name: getattr(value, name) for name in built_in if name not in ignored}
    return {name: value for name, value in fields.items() if value != built_in[name]}


@functools.cache  # msgspec takes a millisecond, and a pipe may have hundreds of targets
def _built_in(kind: type[msgspec.Struct]) -> Mapping[str, object]:
    """Return the built-in values of a struct's fields."""
    return {field.name: field.default for field in msgspec.structs.fields(kind)}


def digest_of(kind: bytes, content: object) -> bytes:
    """Return an 8-byte digest that is the same on all factories if the content is.

    It is a BLAKE2b hash (RFC 7693) of JSON with sorted keys, so the order of a table does not matter. 64 bits
    are enough to tell a few hundred definitions apart; the digest is not used for security.

    Args:
        kind: What is digested, at most 16 bytes. Equal contents of different kinds have different digests.
        content: Structs, mappings, sequences, sets, strings and numbers.
    """
    encoded = msgspec.json.encode(_plain(content), order="sorted")
    return hashlib.blake2b(encoded, digest_size=8, person=kind).digest()


def _plain(value: object) -> object:
    """Convert a value for JSON: keys of mappings become strings, and sets become sorted lists."""
    if isinstance(value, msgspec.Struct):
        return {name: _plain(getattr(value, name)) for name in value.__struct_fields__}
    if isinstance(value, Mapping):
        return {str(key): _plain(inner) for key, inner in value.items()}
    if isinstance(value, frozenset | set):
        return sorted((_plain(inner) for inner in value), key=str)
    if isinstance(value, list | tuple):
        return [_plain(inner) for inner in value]
    return value
