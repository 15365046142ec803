"""The sections of `vacnet.toml` that describe the host.

Each setting is declared at its field; see `values.Setting`. Sizes such as ``"2 GiB"`` are stored as numbers,
in fields with the unit in their name.
"""

import enum
from collections.abc import Mapping
from types import MappingProxyType
from typing import Annotated, Protocol, runtime_checkable

import msgspec

from vacnet.config import patterns, values
from vacnet.config.patterns import OPTIONAL_PATH
from vacnet.config.values import (
    Check,
    Setting,
    boolean,
    choice,
    integer,
    line,
    list_of,
    named_values,
    number,
    or_empty,
    size,
)

EMPTY: Mapping[str, str] = MappingProxyType({})

MIB, GIB, TIB = 1 << 20, 1 << 30, 1 << 40
TIME_MAX = 1 << 40
"""Latest time in Unix seconds; rejects times in milliseconds."""
BENCHMARKS = ("HEPscore23", "HS06")

PROCESSORS = integer(1, 4096)
GPUS_MAX = 64
GPUS = integer(0, GPUS_MAX)
MEMORY = size(MIB, 4 * TIB)
DISK_GB = integer(0, 100_000)
_NAME = line(253).called("a name")


@runtime_checkable
class _Instant(Protocol):
    """A date and time from tomllib. `datetime` must not be imported here, because it can read the clock."""

    def timestamp(self) -> float:
        """Return Unix seconds."""

    def utcoffset(self) -> object:
        """Return None if there is no time zone."""


def _unix_seconds(value: object) -> int:
    if isinstance(value, _Instant) and value.utcoffset() is not None:
        return int(value.timestamp())
    if type(value) is not int or not 0 <= value <= TIME_MAX:
        raise values.RefusedError
    return value


def _benchmark(value: object) -> tuple[str, object]:
    if value == {}:
        return "", 0.0
    if not isinstance(value, dict) or len(value) != 1:
        raise values.RefusedError
    ((name, score),) = value.items()
    if name not in BENCHMARKS:
        raise values.RefusedError
    return name, number(0.01, 10_000)(score)


_UNIX_TIME = Check(
    "a Unix timestamp, or a date and time with a time zone, such as 2026-12-24T18:00:00Z (unquoted)",
    _unix_seconds,
    integer(0, TIME_MAX).from_pipe,
).called("a time such as `2026-12-24T18:00:00Z` without quotes, or Unix seconds")
_BENCHMARK = Check(
    "a table with the HEPscore23 or HS06 score, such as { HEPscore23 = 17.2 }, or {} for none", _benchmark
).called("a table such as `{ HEPscore23 = 17.2 }`")


class PullPolicy(enum.StrEnum):
    """`pull_policy`: when a container image is pulled from its registry."""

    MISSING = "missing"
    ALWAYS = "always"
    NEVER = "never"


class AccountingFormat(enum.StrEnum):
    """`format` of `[accounting]`: the format of the files in the spool directory."""

    APEL = "apel"
    APEL_04 = "apel-0.4"
    AUDITOR = "auditor"


class SpaceSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[space]`: the factories that work together."""

    name: Annotated[str, Setting(patterns.SPACE_NAME, restart=True, required=True, vac=("vac_space",))]
    """Name of the space, the same on all hosts; required."""
    key_file: Annotated[str, Setting(patterns.HOST_PATH)]
    """File with the secret keys of the space; default: `space.key` beside `vacnet.toml`."""
    peers_file: Annotated[str, Setting(patterns.HOST_PATH)]
    """File with the addresses of other factories; default: `peers.toml` beside `vacnet.toml`."""
    listen: Annotated[tuple[str, ...], Setting(list_of(patterns.LISTEN_ADDRESS, 16, least=1), restart=True)]
    """Where this factory listens for the others, by UDP; default: port 8885 on all IPv4 addresses."""
    advertise: Annotated[str, Setting(or_empty(patterns.ADDRESS))] = ""
    """Address that other factories should send to; a name is looked up on this host. Empty: the address that
    they see its messages come from."""
    # Not `FACTORY_NAME`, because other factories can have any name.
    exclude: Annotated[tuple[str, ...], Setting(list_of(_NAME, 1024))] = ()
    """Names of factories that are ignored, whatever key they have."""


_OVERFLOW_DELAY = msgspec.structs.replace(
    integer(1, 86_400),
    expected="a whole number from 1 to 86400 (with 1, jobs come here as soon as the other hosts are full; "
    "without the setting, this factory is not in reserve)",
)
"""0 is refused, because it could be read as either."""


class FactorySettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[factory]`: the resources that this host offers."""

    name: Annotated[str, Setting(patterns.FACTORY_NAME, restart=True)]
    """Name of this factory, unique in the space; default: the host's name. Another name needs another
    `state_directory`."""
    processors: Annotated[int, Setting(PROCESSORS, vac=("cpu_total", "total_processors"))]
    """Processors for all machines together; default: all of the host's."""
    pin_processors: Annotated[bool, Setting(boolean())] = False
    """Give each new machine its own CPUs, so that `nproc` shows its size. No effect in a cloud."""
    memory_bytes_per_processor: Annotated[
        int, Setting(MEMORY, key="memory_per_processor", vac=("mb_per_cpu", "mb_per_processor"))
    ] = 2 * GIB
    """Memory for machines, for each of the factory's `processors`."""
    disk_gb_per_processor: Annotated[
        int, Setting(DISK_GB, vac=("scratch_gb", "disk_gb_per_cpu", "disk_gb_per_processor"))
    ] = 0
    """Disk for machines, for each of the factory's `processors`, in 10^9 bytes; 0: no limit."""
    gpus: Annotated[int, Setting(GPUS)] = 0
    """GPUs for all machines together: the host's first ones."""
    machines_per_gpu: Annotated[int, Setting(integer(1, 64))] = 1
    """How many machines can share a GPU. Nothing keeps one from using all of its memory."""
    processors_per_superslot: Annotated[
        int, Setting(PROCESSORS, vac=("processors_per_superslot", "vcpu_per_machine", "cpu_per_machine"))
    ] = 1
    """Machines share a deadline, and end together, in groups of this many processors; 1: each has its own."""
    overload_per_processor: Annotated[
        float, Setting(number(0.1, 1000), vac=("overload_per_cpu", "overload_per_processor"))
    ] = 1.25
    """Nothing starts while the load average, divided by all processors of the host, is higher."""
    overflow_after_seconds: Annotated[int, Setting(_OVERFLOW_DELAY)] = 0
    """Keeps this factory in reserve: it starts machines only for counted jobs that have waited so long, and
    that no factory without this setting has room for. Default: it is not in reserve."""
    disk_free_bytes_min: Annotated[int, Setting(size(0, 1024 * TIB), key="disk_free_min")] = GIB
    """Nothing starts while less than this is free on the disk of `state_directory`."""
    memory_free_bytes_min: Annotated[int, Setting(size(0, 1024 * TIB), key="memory_free_min")] = GIB // 2
    """Nothing starts while the host has less free memory than this."""
    shutdown_time: Annotated[int, Setting(_UNIX_TIME, vac=("shutdown_time",))] = 0
    """Time by which all machines on this host have to end; 0: none."""
    draining: Annotated[bool, Setting(boolean(), vac=("draining",))] = False
    """Start nothing new while this is true, as after `vacnet drain`."""
    health_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """Program that checks this host. Nothing starts while it fails; exit code 75 does that without a
    warning."""
    machine_name_pattern: Annotated[str, Setting(patterns.MACHINE_NAME)] = "{host}-{number:02d}{domain}"
    """Names of machines, made of the host's name, its domain and a number."""
    benchmark_name: Annotated[
        str, Setting(_BENCHMARK, key="benchmark", vac=("hs06_per_cpu", "hs06_per_processor"))
    ] = ""
    """Benchmark of one processor and its score (HEPscore23 or HS06), for accounting and payloads."""
    benchmark_per_processor: float = 0.0
    """HEPscore23 or HS06 of one processor; 0: not given."""
    site: Annotated[str, Setting(line(253), vac=("gocdb_sitename",))] = ""
    """Name of the site, for accounting and payloads."""
    machinefeatures_options: Annotated[
        Mapping[str, str], Setting(named_values(values.lines()), prefix="machinefeatures_option_")
    ] = EMPTY
    """Further values that machines can read in `$MACHINEFEATURES`."""


class RuntimeSettings(msgspec.Struct, frozen=True):
    """Base class of the sections below `[runtimes]`."""


SANDBOX = choice(("auto", "bwrap", "none"))


class ProcessSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.process]`."""

    process_user: Annotated[str, Setting(or_empty(patterns.USER_NAME), vac=("singularity_user",))] = ""
    """User that processes and Apptainer containers run as when the factory is root; never root. A target can
    set its own."""
    sandbox: Annotated[str, Setting(SANDBOX)] = "auto"
    """With `bwrap`, processes see the host's files read-only, except for their `mounts`; `none` means no
    sandbox; `auto` uses `bwrap` where it works. A target can set its own."""


class ApptainerSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.apptainer]`. Its containers run as `process_user` of `[runtimes.process]`."""

    auth_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """File with credentials for registries, like Docker's config.json; empty: that of the factory's user."""
    images_bytes_max: Annotated[int, Setting(size(MIB, 1024 * TIB), key="images_max")] = 50 * GIB
    """Size of the cache of pulled images; the least recently used is removed first."""


class DockerSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.docker]`."""

    socket: Annotated[str, Setting(patterns.ENGINE_SOCKET, restart=True)] = "unix:///var/run/docker.sock"
    """Socket of the Engine API; Podman's works too."""
    pull_policy: Annotated[PullPolicy, Setting(choice(PullPolicy))] = PullPolicy.MISSING
    """When to pull an image: when it is missing, always, or never. With `always`, the copy on the host is
    used while the registry is away."""
    auth_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """File with credentials for registries, like Docker's config.json; empty: that of the factory's user."""
    log_bytes_max: Annotated[int, Setting(size(MIB, TIB), key="log_max")] = 10 << 20
    """How much of a container's output the engine keeps."""
    pids_limit_per_processor: Annotated[int, Setting(integer(16, 1 << 22))] = 4096
    """Maximum number of processes and threads of a container, for each of its processors."""
    stop_grace_seconds: Annotated[int, Setting(integer(0, 600))] = 10
    """Time that a container gets to end by itself when it exceeds its disk limit or the engine stops."""


class LibvirtSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.libvirt]`."""

    uri: Annotated[str, Setting(or_empty(patterns.LIBVIRT_URI), restart=True)] = ""
    """Address of libvirt; empty: `qemu:///system` as root, else `qemu:///session`."""
    domain_type: Annotated[str, Setting(choice(("auto", "kvm", "qemu")))] = "auto"
    """`kvm`: the host's processors; `qemu`: emulated, much slower; `auto`: kvm where it works."""
    network: Annotated[str, Setting(choice(("auto", "own", "user")))] = "auto"
    """`own`: a network of the factory; `user`: user-mode networking; `auto`: `own` where it works."""


_NAMES = msgspec.structs.replace(
    list_of(line(255), 64), expected="a list of at most 64 names, or one line that is split at its spaces"
).called("a list of names")


def _properties(reserved: str) -> values.Check:
    """Check for a table of text without the `reserved` names, which vacnet or the cloud sets."""
    names = rf"(?!vacnet[._]|(?:{reserved.replace(', ', '|')})$)[\w:.-]{{1,255}}"
    expected = f"a free name of 1 to 255 letters, digits or _:.- (taken: `vacnet.*`, `vacnet_*`, {reserved})"
    return values.table(names, expected, values.as_word(line(255)), 64)


_IMAGE_PROPERTIES = _properties(
    "id, name, tags, visibility, protected, os_hidden, disk_format, container_format, min_disk, min_ram"
)
_SERVER_METADATA = _properties("machinetype, machinefeatures, jobfeatures, joboutputs")


class OpenStackSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.openstack]`. With `cloud`, all machines of the factory are servers in that project."""

    cloud: Annotated[str, Setting(line(255), restart=True)] = ""
    """Name of the project in `clouds.yaml`, which holds the credentials; empty: machines run on this host."""
    clouds_file: Annotated[str, Setting(OPTIONAL_PATH, restart=True)] = ""
    """Path of `clouds.yaml`; empty: that in `~/.config/openstack` or `/etc/openstack`."""
    processors: Annotated[int, Setting(integer(1, 100_000))] = 4096
    """Processors for all servers together, if the project's quota allows as many."""
    network: Annotated[str, Setting(line(255))] = ""
    """Name or id of the servers' network, or `none`; empty: the project's only network."""
    extra_networks: Annotated[tuple[str, ...], Setting(_NAMES)] = ()
    """Names or ids of further networks; a server gets a network card for each, after that of `network`."""
    flavors: Annotated[tuple[str, ...], Setting(_NAMES)] = ()
    """Names of the flavors to use; a machine gets the smallest that fits. Empty: all of the project."""
    security_groups: Annotated[tuple[str, ...], Setting(_NAMES)] = ()
    """Security groups of the servers; empty: the project's default."""
    key_name: Annotated[str, Setting(line(255))] = ""
    """Key pair that may log in to the servers; empty: none."""
    availability_zones: Annotated[tuple[str, ...], Setting(_NAMES)] = ()
    """Zones of which each server gets one at random; empty: the cloud chooses."""
    container_image: Annotated[str, Setting(or_empty(patterns.SITE_IMAGE))] = ""
    """Cloud image with cloud-init for the servers that run containers: `image:NAME`, `image:ID`, a URL or a
    path."""
    image_properties: Annotated[Mapping[str, str], Setting(_IMAGE_PROPERTIES)] = EMPTY
    """Properties of the images that vacnet uploads, such as `{ hw_firmware_type = "uefi" }`."""
    server_metadata: Annotated[Mapping[str, str], Setting(_SERVER_METADATA)] = EMPTY
    """Metadata that each server gets at its creation, such as `{ cern-waitdns = "false" }`."""
    urls_in_metadata: Annotated[bool, Setting(boolean())] = True
    """Put a virtual machine's URLs into its server's metadata, as Vcycle did. They contain its secret, and
    all members of the project can read them there."""
    volume_gb: Annotated[int, Setting(DISK_GB)] = 0
    """Servers boot from a volume of at least this many GB, which is deleted with them; the cloud shows 20 GB
    as 19 GiB. 0: they boot from the flavor's disk."""
    volume_type: Annotated[str, Setting(line(255))] = ""
    """Name or id of the type of these volumes; empty: the cloud's default."""
    build_seconds: Annotated[int, Setting(integer(1, 86400))] = 900
    """A server that the cloud has not started after this long is deleted."""
    max_servers_building: Annotated[int, Setting(integer(1, 10_000))] = 50
    """Most servers that the cloud may be building for this factory at once."""
    requests_per_second: Annotated[float, Setting(number(0.5, 1000))] = 10.0
    """Most requests that this factory sends to the cloud in a second."""


class FetchSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[fetch]`: downloads over HTTP."""

    proxy: Annotated[str, Setting(or_empty(patterns.WEB_ADDRESS))] = ""
    """Web proxy for pipes, user_data and images of virtual machines; empty: none."""
    ca_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """Certificate authorities to trust besides the system's: a PEM file, or a directory made by `openssl
    rehash`."""
    timeout_seconds: Annotated[float, Setting(number(0.1, 600))] = 30.0
    """How long a server may take to answer; for images, how long a download may stand still."""
    pipe_bytes_max: Annotated[int, Setting(integer(1024, 64 * MIB))] = 1 << 20
    """Largest pipe that is accepted."""
    user_data_bytes_max: Annotated[int, Setting(integer(1024, 64 * MIB))] = 1 << 20
    """Largest user_data that is accepted."""
    image_bytes_max: Annotated[int, Setting(size(MIB, 64 * TIB), key="image_max")] = 64 * GIB
    """Largest image of a virtual machine that is accepted."""
    images_bytes_max: Annotated[int, Setting(size(MIB, 1024 * TIB), key="images_max")] = 200 * GIB
    """Size of the cache of images; the least recently used is removed first, but never one that is in use."""


class ControlSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[control]`: the socket that commands talk to."""

    socket: Annotated[str, Setting(patterns.CONTROL_SOCKET, restart=True)]
    """Path of the control socket; default: `/run/vacnet/control.sock`, or in `state_directory` if you set
    that."""
    group: Annotated[str, Setting(patterns.GROUP_NAME, restart=True)] = "vacnet"
    """Group whose members may use all commands, like root and the user that runs the factory."""


class MetricsSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[metrics]`: numbers for Prometheus."""

    listen: Annotated[str, Setting(or_empty(patterns.ADDRESS_OR_OFF), restart=True)] = ""
    """Where the metrics are served, by HTTP; empty: 127.0.0.1, with the port of `listen` in `[space]`."""


class AccountingSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[accounting]`: files about machines that have ended, for a program that sends them on."""

    spool: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """Directory that gets a file every hour about the machines that have ended since; empty: none."""
    format: Annotated[AccountingFormat, Setting(choice(AccountingFormat))] = AccountingFormat.APEL
    """Format of these files. `apel` means job records 0.3, as ssmsend takes them with `path_type: dirq`."""


class MetadataSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[metadata]`: site-wide metadata for virtual machines."""

    vendor_data_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """cloud-config of the site; a target's user_data takes precedence; empty: none."""
    root_public_key: Annotated[str, Setting(OPTIONAL_PATH, vac=("root_public_key",))] = ""
    """File with the ssh key that may log in to virtual machines as root; empty: none."""
    listen: Annotated[str, Setting(or_empty(patterns.METADATA_ADDRESS), restart=True)] = ""
    """Where the servers of a cloud get their data and report back: an address that they can reach, unless
    you set `url`. Empty: no servers are started."""
    url: Annotated[str, Setting(or_empty(patterns.WEB_FOLDER), restart=True)] = ""
    """URL at which servers reach `listen`, if that is behind NAT or a proxy with TLS; empty: `listen`
    itself."""
    variables_over_tls: Annotated[bool, Setting(boolean(), restart=True)] = True
    """A cloud's containers get their command and variables over TLS, which needs no set-up. With `false`,
    whoever reads the traffic can read them."""


class VacQuerySettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[vacquery]`: answers to the commands and monitors of Vac 3."""

    listen: Annotated[str, Setting(or_empty(patterns.VACQUERY_ADDRESS), restart=True)] = ""
    """Where to listen for queries from Vac, which always uses UDP port 995; empty: no answers."""
    allow: Annotated[tuple[str, ...], Setting(list_of(patterns.NETWORK, 256))] = ("127.0.0.0/8", "::1/128")
    """Networks that get answers; default: only this host."""
    space: Annotated[str, Setting(or_empty(patterns.SPACE_NAME))] = ""
    """Vac's `vac_space`; empty: the name in `[space]`."""
    factory: Annotated[str, Setting(or_empty(patterns.FACTORY_NAME))] = ""
    """Name of this host in Vac's `factories`; empty: the name in `[factory]`."""


class DowntimeSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[downtime]`: drains that follow the downtimes of the site in GOCDB."""

    gocdb_url: Annotated[str, Setting(or_empty(patterns.WEB_FOLDER))] = ""
    """Address of GOCDB's interface, such as `https://goc.egi.eu/gocdbpi/public/`; empty: no downtimes."""
    site: Annotated[str, Setting(line(253))] = ""
    """Name of the site in GOCDB; empty: `site` in `[factory]`."""
    services: Annotated[tuple[str, ...], Setting(list_of(_NAME, 256))] = ("uk.ac.gridpp.vac",)
    """Service types or host names in GOCDB whose outages drain this host, as do those of the whole site."""
    hours_before: Annotated[float, Setting(number(0, 720))] = 24.0
    """Nothing new starts from this many hours before an outage."""
