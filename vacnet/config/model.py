"""`Target`, the struct for the validated options of a target.

Each setting is declared at its field; see `values.Setting`. Options have the same names as in Vacuum Pipes or
Vac's configuration. Sizes such as ``"2 GiB"`` are stored as numbers, in fields with the unit in their name.
"""

import enum
from collections.abc import Mapping
from types import MappingProxyType
from typing import Annotated

import msgspec
from msgspec.structs import replace

from vacnet.config import patterns, program, values
from vacnet.config.digest import changed_fields, content_digest
from vacnet.config.engines import MODEL_ALIASES, MODEL_TRAITS, Model, ModelTraits
from vacnet.config.file_problems import Place
from vacnet.config.mounts import MOUNT
from vacnet.config.network import DOCKER_NETWORK, NETWORK, Network
from vacnet.config.patterns import OPTIONAL_PATH
from vacnet.config.queue import QUEUE, Queue
from vacnet.config.sections import (
    DISK_GB,
    EMPTY,
    GIB,
    GPUS,
    MEMORY,
    PIPE_MEMORY,
    PROCESSORS,
    SANDBOX,
    ProcessSettings,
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


class Proof(enum.StrEnum):
    """`proof`: what shows that a machine found work, in addition to its own 2xx message."""

    JOB_STARTED = "job_started"
    HEARTBEAT = "heartbeat"
    FIZZLE = "fizzle"


class Metadata(enum.StrEnum):
    """`metadata`: how a virtual machine gets its metadata."""

    HTTP = "http"
    SEED = "seed"


DAY_SECONDS = 86400
# Options can be long, because certificates are passed this way.
USER_DATA_OPTIONS = named_values(values.secret_text(1 << 16))
USER_DATA_FILES = named_values(patterns.SITE_FILE)
MODEL_CHOICE = choice(Model, MODEL_ALIASES)
_GRACE_SECONDS = 30
_SECONDS = integer(0, DAY_SECONDS)
_WALLCLOCK = at_least(60, 366 * DAY_SECONDS)
_LIMIT = integer(0, 1_000_000)


def jobs_at_once(jobs_per_processor: float, processors: int) -> int:
    """Return how many jobs a machine runs at once, which is at least one."""
    return max(1, int(round(jobs_per_processor * processors, 6))) if jobs_per_processor else 1


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """One kind of machine that a site supports; Vac's machinetype.

    Pipes must never be able to set limits, groups, directories of the host, network access, devices,
    privileges or the site's credentials. Only the site decides on those, and a pipe's value would override
    `[defaults]`.
    """

    name: str
    target_share: Annotated[float, Setting(number(0, 1e6), pipe=True, vital=True, in_digest=False)] = 0.0
    """The target's weight when several targets compete for the hosts. With 0, no machines start."""
    share_half_life_days: Annotated[float, Setting(number(0, 366))] = 0.0
    """Makes vacnet compensate for past use, so that a target that got less than its share gets more later.
    Use from this many days ago counts half. With 0, past use is ignored. If targets set different values, the
    longest applies to all of those targets."""
    group: Annotated[
        str,
        Setting(
            or_empty(patterns.TARGET_GROUP),
            alias="machinegroup",
            follows="accounting_fqan",
            vac=("machinegroup",),
        ),
    ] = ""
    """Targets in the same group have one combined share, which is divided among them. The default group is
    the target's `accounting_fqan`. A target without either setting is a group of its own."""
    machine_model: Annotated[
        Model, Setting(MODEL_CHOICE, pipe=True, vital=True, vac=("vm_model", "machine_model"))
    ] = Model.DOCKER
    """The kind of machine. `docker` and `apptainer` (or `singularity`) are containers, and `process` is a
    program on the host. All other values are virtual machines."""
    root_image: Annotated[
        str, Setting(or_empty(patterns.SITE_IMAGE), pipe=patterns.PIPE_IMAGE, vital=True, required=True)
    ] = ""
    """The image of a container or virtual machine: `docker://NAME:TAG`, a path, a URL, or `image:NAME` for an
    image in a cloud."""
    user_data: Annotated[
        str,
        Setting(or_empty(patterns.SITE_USER_DATA), pipe=patterns.PIPE_USER_DATA, vital=True, required=True),
    ] = ""
    """The script that each machine runs, or the cloud-config of a virtual machine. Give a URL, a path, or the
    name of a file in `files_directory`."""
    container_command: Annotated[str, Setting(patterns.COMMAND, pipe=True, vital=True)] = "/user_data"
    """The program that a container or process runs. `/user_data` means the script in `user_data`."""
    command: Annotated[tuple[str, ...], Setting(program.COMMAND)] = ()
    """The program and arguments that a process or container runs, without a shell. It replaces the image's
    `CMD`, which runs if you set neither `command` nor `user_data`."""
    entrypoint: Annotated[tuple[str, ...] | None, Setting(program.COMMAND)] = None
    """A program and arguments that go in front of `command`. It replaces both the image's `ENTRYPOINT` and
    its `CMD`. With `""` or `[]`, `command` runs without an entrypoint."""
    environment: Annotated[Mapping[str, str], Setting(program.ENVIRONMENT)] = EMPTY
    """Environment variables of a process or container. They override those in `environment_file`."""
    environment_file: Annotated[str | tuple[str, ...], Setting(program.ENVIRONMENT_FILES)] = ""
    """A `.env` file with environment variables, which is read again for each new machine. vacnet looks for it
    in `files_directory`, and then beside the settings files. In a list, later files override earlier ones."""
    working_directory: Annotated[str, Setting(or_empty(program.DIRECTORY))] = ""
    """The directory in which the program starts. The default is the image's `WORKDIR`, or a directory that
    belongs to the machine."""
    stop_signal: Annotated[str, Setting(or_empty(program.SIGNAL))] = ""
    """The signal that asks a worker to exit. The default is the image's `STOPSIGNAL`, or `SIGTERM`."""
    init: Annotated[bool, Setting(boolean())] = False
    """Runs the engine's init process in the container, which cleans up after orphaned processes."""
    worker_health_command: Annotated[tuple[str, ...], Setting(program.CHECK)] = ()
    """A [health check](../workers/busy-workers.md#health-checks) that runs inside each long-running worker. A
    worker that fails it three times in a row is replaced. A line is run by `/bin/sh`, and a list without a
    shell."""
    worker_health_seconds: Annotated[int, Setting(integer(1, 3600))] = 30
    """The pause between two runs of `worker_health_command`. A run may take this long, but at least 30
    seconds."""
    cvmfs_repositories: Annotated[
        tuple[str, ...], Setting(list_of(patterns.REPOSITORY, 64), pipe=True, vital=True)
    ] = ()
    """The CernVM-FS repositories that a container needs. It does not start while they are unavailable."""
    tmp_binds: Annotated[tuple[str, ...], Setting(list_of(patterns.TMP_BIND, 16), pipe=True, vital=True)] = ()
    """Paths inside a container at which vacnet mounts an empty, writable directory."""
    mounts: Annotated[tuple[str, ...], Setting(list_of(MOUNT, 64))] = ()
    """Directories, files and sockets of the host that machines can use, or named volumes of Docker. Write
    each as `SOURCE`, as `SOURCE:INSIDE` to mount it at another path, or as `SOURCE:INSIDE:ro` to mount it
    read-only. `:z` or `:ro,z` lets containers use it under SELinux."""
    root_device: Annotated[str, Setting(patterns.DEVICE, pipe=True)] = "vda"
    """The device name of a virtual machine's root disk."""
    scratch_device: Annotated[str, Setting(patterns.DEVICE, pipe=True)] = "vdb"
    """The device name of a virtual machine's scratch disk."""
    metadata: Annotated[Metadata, Setting(choice(Metadata), pipe=True)] = Metadata.HTTP
    """How a virtual machine gets its metadata: `http` (over the network) or `seed` (on a CD-ROM)."""
    network: Annotated[str, Setting(NETWORK)] = Network.NAT
    """With `nat`, a virtual machine reaches the network through its host, and a process shares the host's
    network. With `none`, a virtual machine has no network card. With `private`, a process has [its own ports
    and loopback interface](../workers/sandbox.md#a-private-network-and-docker-engine). With `docker:NAME`, a
    container joins that Docker network."""
    private_docker: Annotated[bool, Setting(boolean())] = False
    """Gives each process machine [a rootless Docker
    engine](../workers/sandbox.md#a-private-network-and-docker-engine) and a private network."""
    registry_mirror: Annotated[str, Setting(or_empty(patterns.REGISTRY))] = ""
    """A registry that `private_docker` tries before Docker Hub, such as `http://mirror.example.org:5000`."""
    min_processors: Annotated[int, Setting(PROCESSORS, pipe=True)] = 1
    """The minimum number of processors for each machine."""
    max_processors: Annotated[int, Setting(PROCESSORS, pipe=True, follows="min_processors")] = 1
    """The maximum number of processors for each machine. A machine gets all free processors up to this
    limit."""
    memory_bytes_per_processor: Annotated[
        int, Setting(MEMORY, key="memory_per_processor", pipe=PIPE_MEMORY, from_factory=True)
    ] = 2 * GIB
    """The memory that a machine gets for each of its processors. A machine that uses more is killed."""
    disk_gb_per_processor: Annotated[int, Setting(DISK_GB, pipe=True, from_factory=True)] = 0
    """The disk space that a machine gets for each of its processors, in units of 10^9 bytes. 0 means no
    limit. A pipe cannot request more than the value in `[factory]`."""
    gpus: Annotated[int, Setting(GPUS)] = 0
    """The number of GPUs for each machine. Machines share GPUs only if the host sets `machines_per_gpu`."""
    allow_new_privileges: Annotated[bool, Setting(boolean())] = False
    """Allows programs in a container, such as sudo, to gain privileges."""
    allow_containers: Annotated[bool, Setting(boolean())] = False
    """Allows machines to start their own containers with Apptainer, as many pilots do. A Docker machine that
    runs as root can then take over the host."""
    process_user: Annotated[str, Setting(or_empty(patterns.USER_NAME))] = ""
    """The user that processes and Apptainer containers run as, which cannot be root. The default is the
    `process_user` in `[runtimes.process]`."""
    container_user: Annotated[str, Setting(or_empty(program.USER))] = ""
    """The user that a Docker container runs as. The default is the image's `USER`, or else root."""
    sandbox: Annotated[str, Setting(or_empty(SANDBOX))] = ""
    """The sandbox for this target's processes. The default is the `sandbox` in `[runtimes.process]`, where
    the values are explained."""
    grace_seconds: Annotated[int, Setting(integer(0, 3600), pipe=integer(0, 300), follows="command")] = (
        _GRACE_SECONDS
    )
    """When vacnet stops a machine, the machine has this long to exit before it is killed."""
    max_wallclock_seconds: Annotated[int, Setting(_WALLCLOCK, pipe=True, follows="min_wallclock_seconds")] = (
        86400
    )
    """How long a machine may run. The machine is told this deadline, and is stopped when it passes. A
    long-running worker is asked to exit before the deadline, and is stopped by force only if you have set
    this option yourself."""
    min_wallclock_seconds: Annotated[int, Setting(_WALLCLOCK, pipe=True, follows="max_wallclock_seconds")] = (
        86400
    )
    """If the host has a deadline, such as `shutdown_time`, a machine starts only if at least this much time
    is left before that deadline."""
    backoff_seconds: Annotated[int, Setting(at_least(1, DAY_SECONDS), pipe=True)] = 10
    """How long all factories pause the target after its machines have failed or found no work."""
    backoff_max_seconds: Annotated[
        int, Setting(integer(1, 8 * DAY_SECONDS), pipe=True, follows="backoff_seconds")
    ] = 80
    """The longest back-off. The pause doubles each time that machines fail or find no work again, up to this
    limit. While all hosts are full, the pause can grow further, up to 15 minutes."""
    fizzle_seconds: Annotated[int, Setting(at_least(1, DAY_SECONDS), pipe=True)] = 600
    """For a long-running worker, how long it may take to start. Any other machine has failed if it ends
    sooner than this without a shutdown message. With `proof = "fizzle"`, a machine that runs for longer
    counts as having found work."""
    heartbeat_file: Annotated[str, Setting(or_empty(patterns.FILE_NAME), pipe=True)] = ""
    """The name of a file in `$JOBOUTPUTS` that each machine must update regularly. Until the file exists,
    the machine's age and CPU time prove nothing. vacnet stops a machine that has not created it after
    `fizzle_seconds`. By default, there is none."""
    heartbeat_seconds: Annotated[int, Setting(_SECONDS, pipe=True)] = 0
    """vacnet stops a machine whose `heartbeat_file` is older than this. With 0, the file only has to
    exist."""
    proof: Annotated[Proof, Setting(choice(Proof), pipe=True)] = Proof.FIZZLE
    """What shows that a running machine has found work. The file `$JOBOUTPUTS/job_started` always counts.
    With `heartbeat`, the `heartbeat_file` also counts. With `fizzle`, running for longer than
    `fizzle_seconds` also counts, and if no queue is counted, more machines start as soon as one uses far more
    CPU time or runs far longer than those without work. Long-running workers always use `fizzle`."""
    proof_seconds: Annotated[int, Setting(_SECONDS, pipe=True)] = 0
    """How long vacnet waits for a machine to find work before it lets another machine try. With 0, it waits
    twice as long as the longest recent run that found no work, up to 2 hours, but at least
    `fizzle_seconds`, and until a machine that never created its `heartbeat_file` has been stopped."""
    find_work_seconds: Annotated[int, Setting(_SECONDS, pipe=True)] = 0
    """vacnet stops a machine that has given no `proof` after this long, and counts it as having found no
    work. 0 turns this off. It cannot be used with `proof = "fizzle"`. For an idle timeout, see
    `idle_seconds`."""
    gain: Annotated[int, Setting(integer(1, 16), pipe=True)] = 1
    """How fast a target grows after a back-off. Each machine that finds work allows this number of new
    machines, plus one. In a large space, vacnet raises the value if machines take long to find work."""
    claim_wait_seconds: Annotated[float, Setting(number(0.1, 60))] = 1.0
    """While a target may start only a few machines, a factory announces each start and then waits this long,
    in case another factory has announced the same start."""
    queue: Annotated[Queue | None, Setting(QUEUE)] = None
    """The [queue](../workers/queues.md) whose waiting jobs vacnet counts. Set either `queue` or
    `work_command`."""
    work_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """A program that prints the number of waiting jobs, such as `/usr/bin/redis-cli llen default`. It runs
    without a shell, and may print the number of running jobs as a second number. Without `work_command`,
    `queue` or `min_machines_running`, vacnet starts machines to find out whether there is work."""
    work_variables: Annotated[tuple[str, ...], Setting(program.WORK_VARIABLES)] = ()
    """The names of the target's variables that `work_command` gets, such as `["PGPASSWORD"]`. By default it
    gets none of them, because it runs as root."""
    work_seconds: Annotated[int, Setting(integer(2, 3600))] = 5
    """The time between two polls of `queue` or `work_command`. One factory polls for the whole space."""
    jobs_per_processor: Annotated[float, Setting(number(0, 1000))] = 0.0
    """How many jobs a machine runs at once for each of its processors. If the size of machines can vary,
    vacnet makes them no larger than the waiting jobs need. 0 means one job for each machine."""
    idle_seconds: Annotated[int, Setting(_SECONDS, follows="command")] = 0
    """How long the last idle worker keeps running before vacnet asks it to exit with one signal. Other idle
    workers are asked sooner. Use 0 for workers that exit by themselves when the queue is empty."""
    spare_machines: Annotated[int, Setting(integer(0, 10_000))] = 0
    """The number of idle machines that the space keeps ready for new jobs. For long-running workers, busy
    ones count too. Spare machines give up their room when any other work needs it. This option needs `queue`
    or `work_command`, and also `idle_seconds` or `proof = "job_started"`."""
    yield_seconds: Annotated[int, Setting(_SECONDS, pipe=True)] = 0
    """How long a machine gets to exit when its target is above its share and another target is waiting, or
    when a `health_command` exits with 75. vacnet tells the machine by setting an earlier `shutdowntime`, and
    never kills it for this reason. With 0, only long-running workers are asked to exit."""
    exit_codes: Annotated[Mapping[int, int], Setting(values.exit_codes(), pipe=True)] = MappingProxyType({})
    """Maps exit codes to shutdown codes, for machines that write no shutdown message. Use 390 for a worker
    that exits when its queue is empty, whether or not it has done any work."""
    min_machines_running: Annotated[int, Setting(integer(0, 10_000))] = 0
    """The number of long-running workers that [always run](../workers/scaling.md#workers-that-always-run) in
    the whole space, and never give way to other targets. Without `queue` or `work_command`, exactly this many
    run."""
    max_machines_running: Annotated[int, Setting(_LIMIT)] = 0
    """The maximum number of the target's machines in the whole space. 0 means no limit. A split network may
    exceed it."""
    max_processors_running: Annotated[int, Setting(_LIMIT)] = 0
    """The maximum number of processors that the target uses in the whole space. 0 means no limit."""
    max_machines_per_factory: Annotated[int, Setting(_LIMIT)] = 0
    """The maximum number of the target's machines on each host. 0 means no limit."""
    machines_dir_days: Annotated[
        float, Setting(number(0, 3650), vac=("machineoutputs_days", "machines_dir_days"))
    ] = 3.0
    """How long vacnet keeps the directory and log of a machine that has ended. They are deleted sooner if the
    disk is nearly full. 0 means for ever."""
    accounting_fqan: Annotated[str, Setting(or_empty(patterns.FQAN), pipe=True)] = ""
    """The VOMS group to which the target's work is credited in accounting."""
    image_sha256: Annotated[str, Setting(or_empty(values.hexadecimal(64)), pipe=True, vital=True)] = ""
    """The SHA-256 checksum that a virtual machine's image must have. By default, it is not checked."""
    image_sha512: Annotated[str, Setting(or_empty(values.hexadecimal(128)), pipe=True, vital=True)] = ""
    """The SHA-512 checksum that a virtual machine's image must have. By default, it is not checked."""
    image_signing_dn: Annotated[
        str, Setting(line(512), pipe=True, vital=True, vac=("cernvm_signing_dn", "image_signing_dn"))
    ] = ""
    """A regular expression that the signer of a virtual machine's image must match, as for CernVM images. By
    default, the signature is not checked."""
    user_data_proxy: Annotated[bool, Setting(boolean(), pipe=True)] = False
    """Gives each machine an X.509 proxy that is valid until the machine's deadline. The proxy replaces
    `##user_data_option_x509_proxy##` in `user_data`."""
    legacy_proxy: Annotated[bool, Setting(boolean(), pipe=True)] = False
    """Creates the proxy in the format from before RFC 3820, which some old software needs."""
    user_data_proxy_cert: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """The certificate that signs the proxies. The default is `x509cert.pem` in the parent directory of
    `files_directory`."""
    user_data_proxy_key: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """The private key of `user_data_proxy_cert`. By default, vacnet reads it from the certificate's file, or
    from `x509key.pem` beside `x509cert.pem`."""
    token_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """A file with a bearer token for the target's machines. Machines can always read the latest token."""
    token_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """A program that prints a bearer token, as an alternative to `token_file`. It runs without a shell."""
    prolog_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """A program that the factory runs before it starts each machine. Its output becomes that machine's
    token."""
    epilog_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """A program that the factory runs at least once after each machine has ended, even after a crash."""
    health_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """A program that checks whether a host can run this target. While it fails, the target's machines do not
    start on that host. Exit code 75 has the same effect, but causes no warning."""
    user_data_options: Annotated[
        Mapping[str, str], Setting(USER_DATA_OPTIONS, pipe=True, prefix="user_data_option_")
    ] = EMPTY
    """Values that replace `##user_data_option_NAME##` in `user_data`. You can also set a single value with
    the key `user_data_option_NAME`."""
    user_data_files: Annotated[
        Mapping[str, str],
        Setting(USER_DATA_FILES, pipe=named_values(patterns.FILE_NAME), vital=True, prefix="user_data_file_"),
    ] = EMPTY
    """Files whose contents replace `##user_data_option_NAME##` in `user_data`. You can also set a single file
    with the key `user_data_file_NAME`."""
    files_directory: Annotated[
        str, Setting(patterns.HOST_PATH, in_digest=False, vac=("machinetype_path",))
    ] = ""
    """The directory in which vacnet looks for relative file names. The default is `files/NAME` beside
    `vacnet.toml`, where NAME is the target's name or the prefix of its pipe."""
    origin: str = ""
    """`file:line` of the section, or the pipe's URL; only for display."""
    places: Mapping[str, Place] = MappingProxyType({})
    """Where each option is set. Other options have their built-in value."""
    host_gives: frozenset[str] = frozenset()
    """The fields that no definition sets, and whose values come from this host's `[factory]`."""
    outlives_deadline: bool = False
    """Whether its workers stay and nobody has set `max_wallclock_seconds`, whose end then kills none."""
    image_pipe: str = ""
    """The prefix of the pipe that chose `root_image`; empty if the site did."""
    from_outside: frozenset[str] = frozenset()
    """The options with an address that a pipe from outside chose. It must not be loopback or link-local."""
    revision: bytes = b""
    """Identifies what its machines run on this host, with the contents of their files; empty if unknown."""

    @property
    def traits(self) -> ModelTraits:
        """What the machines of its `machine_model` are like."""
        return MODEL_TRAITS[self.machine_model]

    @property
    def has_count(self) -> bool:
        """Whether something says how many of its jobs wait."""
        return bool(self.work_command or self.queue)

    @property
    def is_long_running(self) -> bool:
        """Whether its workers wait for jobs until a signal asks them to leave."""
        return self.idle_seconds > 0

    @property
    def is_probed(self) -> bool:
        """Whether only its machines can find out if it has work."""
        return not self.has_count and not self.is_long_running

    @property
    def accepts_evidence(self) -> bool:
        """Whether the CPU time and age of its machines may show that they have work."""
        return self.proof is Proof.FIZZLE and self.is_probed

    @property
    def is_replaced(self) -> bool:
        """Whether it has machines that do not end by themselves, and so are replaced when outdated."""
        return self.is_long_running or self.spare_machines > 0

    @property
    def yields(self) -> bool:
        """Whether its machines can be asked to leave for another target."""
        return self.yield_seconds > 0 or self.is_long_running

    @property
    def hides_running_jobs(self) -> bool:
        """Whether its workers may run jobs that its queue has forgotten."""
        return self.queue is not None and self.queue.library.hides_running_jobs

    @property
    def runs_as_is(self) -> bool:
        """Whether its machines run `command` or their image's own, and so know nothing of vacnet."""
        has_no_program = not self.user_data and self.container_command == "/user_data"
        return bool(self.command_line) or (self.traits.has_container_image and has_no_program)

    @property
    def command_line(self) -> tuple[str, ...]:
        """Its `entrypoint` and `command` together."""
        return (*(self.entrypoint or ()), *self.command)

    @property
    def environment_files(self) -> tuple[str, ...]:
        files = self.environment_file
        return tuple(filter(None, [files])) if isinstance(files, str) else files

    @property
    def docker_network(self) -> str:
        """The name of the engine's network that its containers join; empty for the default one."""
        return self.network.removeprefix(DOCKER_NETWORK) if self.network.startswith(DOCKER_NETWORK) else ""

    @property
    def plain_grace_seconds(self) -> int:
        """Its `grace_seconds` without what its command adds (`grace.py`), which only puts off a kill."""
        return _GRACE_SECONDS if self.places and "grace_seconds" not in self.places else self.grace_seconds

    @property
    def gets_one_signal(self) -> bool:
        """Whether only the main process of a machine is asked to end, and only once."""
        return self.is_long_running or self.runs_as_is

    @property
    def has_private_network(self) -> bool:
        """Whether its processes get a network of their own, without which they cannot have an engine."""
        return self.network == Network.PRIVATE or self.private_docker

    @property
    def seeded(self) -> bool:
        """Whether its virtual machines get a seed disk, which they always do without a network."""
        return self.metadata is Metadata.SEED or self.network == Network.NONE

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
        return () if self.traits.has_own_kernel else self.cvmfs_repositories

    @property
    def slots_each(self) -> int:
        """How many jobs its smallest machine runs at once."""
        return self.jobs_per_machine(self.min_processors)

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
        ignored = _NOT_IN_DIGEST | self.host_gives
        fields = changed_fields(replace(self, grace_seconds=self.plain_grace_seconds), ignored)
        return content_digest(b"vacnet-target", program.for_digest(fields))


_NOT_IN_DIGEST = {"origin", "places", "host_gives", "image_pipe", "from_outside", "revision"} | {
    option.field for option in declared_in(Target).values() if not option.in_digest
}
