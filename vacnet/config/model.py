"""The structs for validated settings: `Settings`, `Target` and `PipeSource`.

Each setting is declared at its field; see `values.Setting`. Options have the same names as in Vacuum Pipes or
Vac's configuration. Sizes such as ``"2 GiB"`` are stored as numbers, in fields with the unit in their name.
"""

import enum
from collections.abc import Mapping
from types import MappingProxyType
from typing import Annotated

import msgspec

from vacnet.config import patterns, values
from vacnet.config.digest import changed_fields, content_digest
from vacnet.config.file_problems import Place
from vacnet.config.patterns import OPTIONAL_PATH
from vacnet.config.sections import (
    DISK_GB,
    EMPTY,
    GIB,
    GPUS,
    MEMORY,
    PROCESSORS,
    SANDBOX,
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
    OpenStackSettings,
    ProcessSettings,
    SpaceSettings,
    VacQuerySettings,
)
from vacnet.config.values import (
    Setting,
    at_least,
    boolean,
    choice,
    declared_in,
    integer,
    line,
    list_of,
    named_values,
    number,
    or_empty,
)

PROXY_OPTION = "x509_proxy"
"""The user_data option for the proxy, `##user_data_option_x509_proxy##`, as in Vac."""


class Model(enum.StrEnum):
    """`machine_model`: the kind of machine."""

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
    """`proof`: what shows that a machine found work, in addition to its own 2xx message."""

    JOB_STARTED = "job_started"
    HEARTBEAT = "heartbeat"
    FIZZLE = "fizzle"


class Metadata(enum.StrEnum):
    """`metadata`: how a virtual machine gets its metadata."""

    HTTP = "http"
    SEED = "seed"


class Network(enum.StrEnum):
    """`network`: what a virtual machine is connected to."""

    NAT = "nat"
    NONE = "none"


DAY_SECONDS = 86400
# Options can be long, because certificates are passed this way.
USER_DATA_OPTIONS = named_values(values.secret_text(1 << 16))
USER_DATA_FILES = named_values(patterns.SITE_FILE)
_MODEL = choice(Model, MODEL_ALIASES)
_SECONDS = integer(0, DAY_SECONDS)
_WALLCLOCK = at_least(60, 366 * DAY_SECONDS)
_IMAGE_PATTERNS = list_of(line(1024), 256).called("a list of patterns")
_LIMIT = integer(0, 1_000_000)


def jobs_at_once(jobs_per_processor: float, processors: int) -> int:
    """Return how many jobs a machine runs at once, which is at least one."""
    return max(1, int(round(jobs_per_processor * processors, 6)))


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """One kind of machine that a site supports; Vac's machinetype.

    Pipes must never be able to set limits, groups, directories of the host, network access, devices,
    privileges or the site's credentials. Only the site decides on those, and a pipe's value would override
    `[defaults]`.
    """

    name: str
    target_share: Annotated[float, Setting(number(0, 1e6), pipe=True, vital=True, in_digest=False)] = 0.0
    """Share of the processors, as a weight relative to the other targets; 0: no machine starts."""
    share_half_life_days: Annotated[float, Setting(number(0, 366))] = 0.0
    """Makes up for the past: a target that has had less than its share is due more, and the other way round.
    What it used this many days ago counts half; 0: only the present counts. If targets differ, the longest
    holds for all that have one."""
    group: Annotated[
        str,
        Setting(
            or_empty(patterns.TARGET_GROUP),
            alias="machinegroup",
            follows="accounting_fqan",
            vac=("machinegroup",),
        ),
    ] = ""
    """Targets of a group have one share together, divided among them; default: `accounting_fqan`, or the
    target alone."""
    machine_model: Annotated[
        Model, Setting(_MODEL, pipe=True, vital=True, vac=("vm_model", "machine_model"))
    ] = Model.DOCKER
    """Kind of machine. `docker` and `apptainer` (or `singularity`) are containers, `process` is a plain
    program, and the others are virtual machines."""
    root_image: Annotated[
        str, Setting(or_empty(patterns.SITE_IMAGE), pipe=patterns.PIPE_IMAGE, vital=True, required=True)
    ] = ""
    """Image of a container or virtual machine: `docker://NAME:TAG`, a path, a URL, or a cloud's
    `image:NAME`."""
    user_data: Annotated[
        str,
        Setting(or_empty(patterns.SITE_USER_DATA), pipe=patterns.PIPE_USER_DATA, vital=True, required=True),
    ] = ""
    """Program or cloud-config of the machine: a URL, a path, or a file below `files_directory`."""
    container_command: Annotated[str, Setting(patterns.COMMAND, pipe=True, vital=True)] = "/user_data"
    """Program that a container or process runs; `/user_data` is the user_data itself."""
    cvmfs_repositories: Annotated[
        tuple[str, ...], Setting(list_of(patterns.REPOSITORY, 64), pipe=True, vital=True)
    ] = ()
    """CernVM-FS repositories that a container needs; without them it does not start."""
    tmp_binds: Annotated[tuple[str, ...], Setting(list_of(patterns.TMP_BIND, 16), pipe=True, vital=True)] = ()
    """Paths inside a container that get an empty, writable directory."""
    mounts: Annotated[tuple[str, ...], Setting(list_of(patterns.MOUNT, 16))] = ()
    """Directories of the host that machines see: `SOURCE`, `SOURCE:INSIDE` or
    `SOURCE:INSIDE:ro`."""
    root_device: Annotated[str, Setting(patterns.DEVICE, pipe=True)] = "vda"
    """Device name of a virtual machine's root disk."""
    scratch_device: Annotated[str, Setting(patterns.DEVICE, pipe=True)] = "vdb"
    """Device name of a virtual machine's scratch disk."""
    metadata: Annotated[Metadata, Setting(choice(Metadata), pipe=True)] = Metadata.HTTP
    """How a virtual machine gets its metadata: `http` (over the network) or `seed` (on a CD-ROM)."""
    network: Annotated[Network, Setting(choice(Network))] = Network.NAT
    """`nat`: a virtual machine reaches the network through its host; `none`: it has no network card."""
    min_processors: Annotated[int, Setting(PROCESSORS, pipe=True)] = 1
    """Minimum number of processors of a machine."""
    max_processors: Annotated[int, Setting(PROCESSORS, pipe=True, follows="min_processors")] = 1
    """Maximum number of processors of a machine; it gets as many as are free, up to this."""
    memory_bytes_per_processor: Annotated[
        int, Setting(MEMORY, key="memory_per_processor", pipe=True, from_factory=True)
    ] = 2 * GIB
    """Memory for each processor of a machine; a machine that uses more is killed."""
    disk_gb_per_processor: Annotated[int, Setting(DISK_GB, pipe=True, from_factory=True)] = 0
    """Disk for each processor of a machine, in 10^9 bytes; 0: no limit. A pipe gets at most that of
    `[factory]`."""
    gpus: Annotated[int, Setting(GPUS)] = 0
    """GPUs of a machine; they are not shared."""
    allow_new_privileges: Annotated[bool, Setting(boolean())] = False
    """Containers: allow programs such as sudo to gain privileges."""
    allow_containers: Annotated[bool, Setting(boolean())] = False
    """Let machines start containers of their own with Apptainer, as many pilots do. A Docker machine that
    is root can then take over the host."""
    process_user: Annotated[str, Setting(or_empty(patterns.USER_NAME))] = ""
    """User that processes and Apptainer containers run as; never root. Empty: that of
    `[runtimes.process]`."""
    sandbox: Annotated[str, Setting(or_empty(SANDBOX))] = ""
    """Sandbox of this target's processes. Empty: that of `[runtimes.process]`, which explains the values."""
    grace_seconds: Annotated[int, Setting(integer(0, 3600), pipe=integer(0, 300))] = 30
    """Time between asking a machine to stop and killing it."""
    max_wallclock_seconds: Annotated[int, Setting(_WALLCLOCK, pipe=True, follows="min_wallclock_seconds")] = (
        86400
    )
    """How long a machine may run; it is told this deadline, and ended when it passes."""
    min_wallclock_seconds: Annotated[int, Setting(_WALLCLOCK, pipe=True, follows="max_wallclock_seconds")] = (
        86400
    )
    """If the host has a deadline, such as `shutdown_time`, a machine starts only if this much time is left
    before it."""
    backoff_seconds: Annotated[int, Setting(at_least(1, DAY_SECONDS), pipe=True)] = 10
    """How long all factories pause the target when it has no work."""
    backoff_max_seconds: Annotated[
        int, Setting(integer(1, 8 * DAY_SECONDS), pipe=True, follows="backoff_seconds")
    ] = 80
    """The pause doubles each time there is still no work, up to this. On a full site it can go on growing, up
    to 15 minutes."""
    fizzle_seconds: Annotated[int, Setting(at_least(1, DAY_SECONDS), pipe=True)] = 600
    """A machine that ends sooner than this without a shutdown message has failed; with `proof = "fizzle"`,
    one that runs longer has found work."""
    heartbeat_file: Annotated[str, Setting(or_empty(patterns.FILE_NAME), pipe=True)] = ""
    """File in `$JOBOUTPUTS` that a machine has to touch regularly; empty: none."""
    heartbeat_seconds: Annotated[int, Setting(_SECONDS, pipe=True)] = 0
    """A machine whose heartbeat file is older is ended; 0: the file only has to exist."""
    proof: Annotated[Proof, Setting(choice(Proof), pipe=True)] = Proof.FIZZLE
    """What shows that a running machine has found work. The file `$JOBOUTPUTS/job_started` always does; with
    `heartbeat`, so does `heartbeat_file`; with `fizzle`, so does outliving `fizzle_seconds`."""
    proof_seconds: Annotated[int, Setting(_SECONDS, pipe=True)] = 0
    """How long to wait for a machine to find work before another may try. 0: twice the longest recent run
    of a machine that found none, up to 2 hours, but at least `fizzle_seconds`."""
    find_work_seconds: Annotated[int, Setting(_SECONDS, pipe=True)] = 0
    """A machine that has shown no `proof` after this long is stopped, and counts as having found no work; 0:
    never. It needs a `proof` other than `fizzle`."""
    gain: Annotated[int, Setting(integer(1, 16), pipe=True)] = 1
    """How fast a target grows after a pause: each machine that finds work lets this many start, and one more.
    vacnet raises it in a large space if finding work takes long."""
    claim_wait_seconds: Annotated[float, Setting(number(0.1, 60))] = 1.0
    """While a target may start only a few machines, a factory announces each start and waits this long, in
    case another factory has announced the same one."""
    work_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """Program that prints how many jobs wait, such as `/usr/bin/redis-cli llen default`; it runs without a
    shell. Empty: machines are started to find out."""
    work_seconds: Annotated[int, Setting(integer(2, 3600))] = 5
    """How often one factory of the space runs `work_command`."""
    jobs_per_processor: Annotated[float, Setting(number(0, 1000))] = 0.0
    """How many jobs a machine takes at once, for each of its processors. A machine with a range of sizes is
    then no larger than the waiting jobs need. 0: one job for each machine."""
    spare_machines: Annotated[int, Setting(integer(0, 10_000))] = 0
    """Machines that wait ready for a job, across the space. They give way to any other work. Needs
    `work_command` and `proof = "job_started"`."""
    yield_seconds: Annotated[int, Setting(_SECONDS, pipe=True)] = 0
    """How long a machine gets to leave when its target is above its share and another one waits; it is told
    by an earlier `shutdowntime`, and never killed for it. 0: machines are never asked to leave."""
    exit_codes: Annotated[Mapping[int, int], Setting(values.exit_codes(), pipe=True)] = MappingProxyType({})
    """The shutdown code for each exit code, if a machine writes no shutdown message. Use 390 for a worker
    that exits when its queue is empty, whether it did work or not."""
    max_machines_running: Annotated[int, Setting(_LIMIT)] = 0
    """Maximum number of machines across the space; 0: no limit."""
    max_processors_running: Annotated[int, Setting(_LIMIT)] = 0
    """Maximum number of processors across the space; 0: no limit."""
    max_machines_per_factory: Annotated[int, Setting(_LIMIT)] = 0
    """Maximum number of machines on each factory; 0: no limit."""
    machines_dir_days: Annotated[
        float, Setting(number(0, 3650), vac=("machineoutputs_days", "machines_dir_days"))
    ] = 3.0
    """Days that the directory of an ended machine is kept, or less on a nearly full disk; 0: for ever."""
    accounting_fqan: Annotated[str, Setting(or_empty(patterns.FQAN), pipe=True)] = ""
    """VOMS group that the work is accounted to."""
    image_sha256: Annotated[str, Setting(or_empty(values.hexadecimal(64)), pipe=True, vital=True)] = ""
    """SHA-256 that a virtual machine's image must have; empty: any."""
    image_sha512: Annotated[str, Setting(or_empty(values.hexadecimal(128)), pipe=True, vital=True)] = ""
    """SHA-512 that a virtual machine's image must have; empty: any."""
    image_signing_dn: Annotated[
        str, Setting(line(512), pipe=True, vital=True, vac=("cernvm_signing_dn", "image_signing_dn"))
    ] = ""
    """Pattern for the name of the signer of a virtual machine's image, as for CernVM; empty: no check."""
    user_data_proxy: Annotated[bool, Setting(boolean(), pipe=True)] = False
    """Give each machine an X.509 proxy until its deadline, in `##user_data_option_x509_proxy##`."""
    legacy_proxy: Annotated[bool, Setting(boolean(), pipe=True)] = False
    """Make the proxy as before RFC 3820, for old software."""
    user_data_proxy_cert: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """Certificate that signs the proxies; default: `x509cert.pem` in the directory above
    `files_directory`."""
    user_data_proxy_key: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """Key of `user_data_proxy_cert`; default: in the same file, or `x509key.pem` beside `x509cert.pem`."""
    token_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """File with a bearer token for the target's machines, which can always read the newest one."""
    token_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """Program that prints a bearer token, in place of `token_file`; it runs without a shell."""
    prolog_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """Program that the factory runs before each machine; what it prints is that machine's own token."""
    epilog_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """Program that the factory runs after each machine, at least once, also after a crash."""
    health_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """Program that checks a host for this target. While it fails, none of its machines starts there; exit
    code 75 does that without a warning."""
    user_data_options: Annotated[
        Mapping[str, str], Setting(USER_DATA_OPTIONS, pipe=True, prefix="user_data_option_")
    ] = EMPTY
    """Text for `##user_data_option_NAME##` in user_data; `user_data_option_NAME` sets one."""
    user_data_files: Annotated[
        Mapping[str, str],
        Setting(USER_DATA_FILES, pipe=named_values(patterns.FILE_NAME), vital=True, prefix="user_data_file_"),
    ] = EMPTY
    """File whose contents replace `##user_data_option_NAME##`; `user_data_file_NAME` sets one."""
    files_directory: Annotated[
        str, Setting(patterns.HOST_PATH, in_digest=False, vac=("machinetype_path",))
    ] = ""
    """Where relative file names are looked up; default: `files/NAME` beside `vacnet.toml`, with the
    name of the target or the prefix of its pipe."""
    origin: str = ""
    """`file:line` of the section, or the pipe's URL; only for display."""
    places: Mapping[str, Place] = MappingProxyType({})
    """Where each option is set, for display. Other options have their built-in value."""
    host_gives: frozenset[str] = frozenset()
    """The fields that no definition sets, and whose values come from this host's `[factory]`."""
    image_pipe: str = ""
    """The prefix of the pipe that chose `root_image`; empty if the site did."""
    from_outside: frozenset[str] = frozenset()
    """The options with an address that a pipe from outside chose. It must not be loopback or link-local."""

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

    def jobs_per_machine(self, processors: int) -> int:
        """Return how many of the counted jobs a machine of this size takes."""
        return jobs_at_once(self.jobs_per_processor, processors)

    def process_settings(self, host: ProcessSettings) -> ProcessSettings:
        """Return the user and sandbox of its machines: its own, or else those of the host."""
        return ProcessSettings(
            process_user=self.process_user or host.process_user, sandbox=self.sandbox or host.sandbox
        )

    def digest(self) -> bytes:
        """Return an 8-byte digest, with which factories check whether their definitions are the same.

        Values that come from the host are ignored. So is `target_share`, which is sent together with the
        digest. Options with their built-in value are left out; see `changed_fields`.
        """
        return content_digest(b"vacnet-target", changed_fields(self, _NOT_IN_DIGEST | self.host_gives))


_NOT_IN_DIGEST = {"origin", "places", "host_gives", "image_pipe", "from_outside"} | {
    option.field for option in declared_in(Target).values() if not option.in_digest
}


class PipeSource(msgspec.Struct, frozen=True, kw_only=True):
    """A `[pipes.PREFIX]` section: where targets come from, and what the site allows for them."""

    prefix: str
    vacuum_pipe_url: Annotated[str, Setting(patterns.PIPE_ADDRESS, required=True)]
    """Where the pipe is published; required."""
    target_share: float = 0.0
    """Weight of all its targets together, divided as the pipe says."""
    allow_machine_models: Annotated[
        frozenset[Model], Setting(list_of(_MODEL, len(Model) + len(MODEL_ALIASES)))
    ] = frozenset(Model) - {Model.PROCESS}
    """Models that the pipe's targets may have; `process` is allowed only if it is listed here."""
    allow_images: Annotated[tuple[str, ...], Setting(_IMAGE_PATTERNS)] = ()
    """Patterns of images that the pipe may use, such as `docker://registry.example.org/*`; empty: all."""
    allow_private_images: Annotated[tuple[str, ...], Setting(_IMAGE_PATTERNS)] = ()
    """Patterns of names or ids of a cloud's images that the pipe may boot although they are not public."""
    allow_local_addresses: Annotated[bool, Setting(boolean())] = False
    """Let the pipe have user_data and images fetched from loopback and link-local addresses. A pipe on this
    host always may."""
    options: Mapping[str, object] = MappingProxyType({})
    """The section's target options, checked and converted. They override the pipe's values."""
    places: Mapping[str, Place] = MappingProxyType({})
    """Where each option is set."""
    place: Place = Place("")


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of a factory, checked and complete.

    A field that holds a struct is the section with that name, or `[runtimes.NAME]` for a `RuntimeSettings`.
    """

    space: SpaceSettings
    factory: FactorySettings
    process: ProcessSettings
    apptainer: ApptainerSettings = ApptainerSettings()
    docker: DockerSettings = DockerSettings()
    libvirt: LibvirtSettings = LibvirtSettings()
    openstack: OpenStackSettings = OpenStackSettings()
    fetch: FetchSettings
    control: ControlSettings
    metrics: MetricsSettings = MetricsSettings()
    metadata: MetadataSettings = MetadataSettings()
    accounting: AccountingSettings = AccountingSettings()
    vacquery: VacQuerySettings = VacQuerySettings()
    downtime: DowntimeSettings = DowntimeSettings()
    state_directory: Annotated[str, Setting(patterns.HOST_PATH, restart=True)]
    """Directory of the factory's database and its machines' files; default: `/var/lib/vacnet`. Drain the host
    before you change it: running machines are known only there."""
    targets: tuple[Target, ...] = ()
    """The targets in `[targets.NAME]` that do not belong to a pipe."""
    pipes: tuple[PipeSource, ...] = ()
    target_overrides: Mapping[str, Mapping[str, object]] = MappingProxyType({})
    """`[targets.PREFIX-SUFFIX]` for targets from pipes. These options override all others."""
    defaults: Mapping[str, object] = MappingProxyType({})
    """`[defaults]`, which override only the built-in values."""
    user_data_options: Annotated[
        Mapping[str, str], Setting(USER_DATA_OPTIONS, prefix="user_data_option_")
    ] = EMPTY
    """Text for `##user_data_option_NAME##` in the user_data of all targets."""
    user_data_files: Annotated[Mapping[str, str], Setting(USER_DATA_FILES, prefix="user_data_file_")] = EMPTY
    """File whose contents replace `##user_data_option_NAME##`, in the user_data of all targets."""
    sources: tuple[str, ...] = ()
    """The files read, in the order of their precedence, lowest first."""
    files_directory: str = ""
    """By default, a target's `files_directory` is the folder in here with the target's name or prefix."""
    runs_as_root: bool = False
    """True when the factory is root: then process machines need a `process_user`."""
    override_active: bool = False
    """True while `/run/vacnet/override.toml` is in force."""
    places: Mapping[str, Place] = MappingProxyType({})
    """Where each dotted key is set. Other keys have their built-in value.

    Keys are canonical: `user_data_options.XXX` also where Vac's `user_data_option_XXX` is written.
    """

    @property
    def may_run_processes(self) -> bool:
        """Whether processes would run as a user other than root. A project's factory runs none."""
        return not self.runs_as_root or bool(self.process.process_user or self.openstack.cloud)

    @property
    def has_own_process_settings(self) -> bool:
        """Whether any target, also of a pipe, may have another user or sandbox than `[runtimes.process]`."""
        sections = (self.defaults, *self.target_overrides.values(), *(pipe.options for pipe in self.pipes))
        in_sections = any(section.get("process_user") or section.get("sandbox") for section in sections)
        return in_sections or any(target.process_user or target.sandbox for target in self.targets)

    def digest(self) -> bytes:
        """Return an 8-byte digest of the settings that a site's factories should share (targets, pipes)."""
        common = {
            "targets": [(target.digest().hex(), target.target_share) for target in self.targets],
            "pipes": [changed_fields(pipe, {"places", "place"}) for pipe in self.pipes],
            "target_overrides": self.target_overrides,
            "defaults": self.defaults,
            "user_data_options": self.user_data_options,
        }
        return content_digest(b"vacnet-settings", common)
