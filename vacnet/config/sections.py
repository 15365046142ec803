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

MIB = 1 << 20
GIB = 1 << 30
TIB = 1 << 40
TIME_MAX = 1 << 40
"""Latest time in Unix seconds; rejects times in milliseconds."""
BENCHMARKS = ("HEPscore23", "HS06")

PROCESSORS = integer(1, 4096)
GPUS_MAX = 64
GPUS = integer(0, GPUS_MAX)
MEMORY = size(MIB, 4 * TIB)
PIPE_MEMORY = size(MIB, 4 * TIB, in_pipe=True)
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
    "a Unix timestamp, or a date and time with a time zone, such as 2030-12-24T18:00:00Z (unquoted)",
    _unix_seconds,
    integer(0, TIME_MAX).from_pipe,
).called("a time such as `2030-12-24T18:00:00Z` without quotes, or Unix seconds")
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
    """The name of the space, which must be the same on all hosts. This setting is required."""
    key_file: Annotated[str, Setting(patterns.HOST_PATH)]
    """The file with the secret keys of the space. The default is `space.key` beside `vacnet.toml`."""
    peers_file: Annotated[str, Setting(patterns.HOST_PATH)]
    """The file with the addresses of other factories. The default is `peers.toml` beside `vacnet.toml`."""
    listen: Annotated[tuple[str, ...], Setting(list_of(patterns.LISTEN_ADDRESS, 16, least=1), restart=True)]
    """The UDP addresses on which this factory listens for other factories. The default is port 8885 on all
    IPv4 addresses."""
    advertise: Annotated[str, Setting(or_empty(patterns.ADDRESS))] = ""
    """The address that other factories should use to reach this factory. A host name is resolved on this
    host. By default, other factories use the source address of this factory's messages."""
    # Not `FACTORY_NAME`, because other factories can have any name.
    exclude: Annotated[tuple[str, ...], Setting(list_of(_NAME, 1024))] = ()
    """The names of factories that this factory ignores, even if they have a valid key."""


_OVERFLOW_DELAY = msgspec.structs.replace(
    integer(1, 86_400),
    expected=(
        "a whole number from 1 to 86400 (with 1, this host takes jobs as soon as the other hosts are full; "
        "without the setting, this factory is not in reserve)"
    ),
)
"""0 is refused, because it could be read as either."""


AUTO = "auto"
_HOST_MEMORY = msgspec.structs.replace(
    MEMORY,
    expected=f'"{AUTO}" or {MEMORY.expected}',
    convert=lambda value: value if value == AUTO else MEMORY.convert(value),
).called(f'`"{AUTO}"`, or a size such as `"24 GiB"`')


class FactorySettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[factory]`: the resources that this host offers."""

    name: Annotated[str, Setting(patterns.FACTORY_NAME, restart=True)]
    """The name of this factory, which must be unique in the space. The default is the host name. If you
    change the name, the factory also needs a new `state_directory`."""
    processors: Annotated[int, Setting(PROCESSORS, vac=("cpu_total", "total_processors"))]
    """The number of processors that machines can use in total. The default is all processors of the host."""
    pin_processors: Annotated[bool, Setting(boolean())] = False
    """Pins each new machine to its own CPUs, so that `nproc` in the machine shows its real size. This setting
    has no effect in a cloud."""
    memory_bytes: Annotated[int | str, Setting(or_empty(_HOST_MEMORY), key="memory")] = ""
    """The memory that machines can use in total. With `auto`, this is
    [the host's memory less a reserve](../operating/hosts.md#memory). The default is
    `memory_per_processor` for each of the `processors`."""
    memory_bytes_per_processor: Annotated[
        int, Setting(MEMORY, key="memory_per_processor", vac=("mb_per_cpu", "mb_per_processor"))
    ] = 2 * GIB
    """The memory that a machine gets for each of its processors, unless its target sets another value.
    Without `memory`, the host also offers this much for each of its `processors`."""
    disk_gb_per_processor: Annotated[
        int, Setting(DISK_GB, vac=("scratch_gb", "disk_gb_per_cpu", "disk_gb_per_processor"))
    ] = 0
    """The disk space that this host offers to machines for each of its `processors`, in units of 10^9 bytes.
    0 means no limit."""
    gpus: Annotated[int, Setting(GPUS)] = 0
    """The number of GPUs that machines can use in total. vacnet uses the host's first GPUs."""
    machines_per_gpu: Annotated[int, Setting(integer(1, 64))] = 1
    """How many machines can share one GPU. vacnet cannot stop a machine from using all of the GPU's
    memory."""
    processors_per_superslot: Annotated[
        int, Setting(PROCESSORS, vac=("processors_per_superslot", "vcpu_per_machine", "cpu_per_machine"))
    ] = 1
    """Machines are grouped up to this number of processors. The machines of a group have the same deadline,
    so their processors become free together. With 1, each machine has its own deadline."""
    overload_per_processor: Annotated[
        float, Setting(number(0.1, 1000), vac=("overload_per_cpu", "overload_per_processor"))
    ] = 1.25
    """No machines start while the load average, divided by the host's total number of processors, is higher
    than this value. [Extra threads of workers](../operating/hosts.md#load) do not count."""
    overflow_after_seconds: Annotated[int, Setting(_OVERFLOW_DELAY)] = 0
    """Keeps this factory [in reserve](../operating/overflow.md). It then starts machines only for jobs that
    have waited in a queue for this long, and for which the regular factories have no room. By default, a
    factory is not in reserve."""
    may_be_away: Annotated[bool, Setting(boolean())] = False
    """Marks a host that is [often switched off](../operating/workstations.md). Its absence causes no warning,
    and does not make a push fail."""
    disk_free_bytes_min: Annotated[int, Setting(size(0, 1024 * TIB), key="disk_free_min")] = GIB
    """No machines start while the disk of `state_directory` has less free space than this."""
    memory_free_bytes_min: Annotated[int, Setting(size(0, 1024 * TIB), key="memory_free_min")] = GIB // 2
    """No machines start while the host has less free memory than this."""
    shutdown_time: Annotated[int, Setting(_UNIX_TIME, vac=("shutdown_time",))] = 0
    """The time by which all machines on this host must have ended. 0 means that there is no such deadline."""
    draining: Annotated[bool, Setting(boolean(), vac=("draining",))] = False
    """While this is true, the factory starts no new machines, as after `vacnet drain`."""
    health_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """A program that checks this host. No machines start while it fails. Exit code 75 has the same effect,
    but causes no warning."""
    alert_command: Annotated[str, Setting(or_empty(patterns.COMMAND_LINE))] = ""
    """A program that [tells you](../operating/monitoring.md) of problems anywhere in the space. It gets the
    message on standard input."""
    output_to_journal: Annotated[bool, Setting(boolean())] = False
    """Also sends the output of all machines [to systemd's journal](../operating/logs.md#to-the-journal)."""
    machine_name_pattern: Annotated[str, Setting(patterns.MACHINE_NAME)] = "{host}-{number:02d}{domain}"
    """The pattern for the names of machines. It can contain the host's name, its domain and a number."""
    benchmark_name: Annotated[
        str, Setting(_BENCHMARK, key="benchmark", vac=("hs06_per_cpu", "hs06_per_processor"))
    ] = ""
    """The HEPscore23 or HS06 score of one processor. It weights this host's processors in shares, is used
    for accounting, and is passed to grid pilots."""
    benchmark_per_processor: float = 0.0
    """HEPscore23 or HS06 of one processor; 0: not given."""
    site: Annotated[str, Setting(line(253), vac=("gocdb_sitename",))] = ""
    """The name of the grid site. It is used for accounting, and is passed to grid pilots."""
    machinefeatures_options: Annotated[
        Mapping[str, str], Setting(named_values(values.lines()), prefix="machinefeatures_option_")
    ] = EMPTY
    """Additional values that grid pilots and other machines can read in `$MACHINEFEATURES`."""


class RuntimeSettings(msgspec.Struct, frozen=True):
    """Base class of the sections below `[runtimes]`."""


SANDBOX = choice(("auto", "bwrap", "none"))


class ProcessSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.process]`."""

    process_user: Annotated[str, Setting(or_empty(patterns.USER_NAME), vac=("singularity_user",))] = ""
    """The user that processes and Apptainer containers run as when the factory runs as root. This user cannot
    be root. A target can override the setting."""
    sandbox: Annotated[str, Setting(SANDBOX)] = "auto"
    """With `bwrap`, processes run in [a sandbox](../workers/sandbox.md), where the host's files are read-only
    except for the target's `mounts`. With `none`, there is no sandbox. With `auto`, vacnet uses `bwrap` if it
    works on the host. A target can override the setting."""


class ApptainerSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.apptainer]`. Its containers run as `process_user` of `[runtimes.process]`."""

    auth_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """A file with credentials for registries, in the format of Docker's `config.json`. By default, the
    credentials of the factory's user apply."""
    images_bytes_max: Annotated[int, Setting(size(MIB, 1024 * TIB), key="images_max")] = 50 * GIB
    """The size limit of the cache of pulled images. The least recently used image is removed first."""


class DockerSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.docker]`."""

    socket: Annotated[str, Setting(patterns.ENGINE_SOCKET, restart=True)] = "unix:///var/run/docker.sock"
    """The socket of Docker's Engine API. You can also use Podman's socket."""
    pull_policy: Annotated[PullPolicy, Setting(choice(PullPolicy))] = PullPolicy.MISSING
    """When vacnet pulls an image: only if it is `missing` on the host, `always`, or `never`. With `always`,
    vacnet uses the host's copy while the registry is unreachable."""
    auth_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """A file with credentials for registries, in the format of Docker's `config.json`. By default, the
    credentials of the factory's user apply."""
    log_bytes_max: Annotated[int, Setting(size(MIB, TIB), key="log_max")] = 10 << 20
    """How much of each container's output Docker or Podman keeps."""
    host_log_driver: Annotated[bool, Setting(boolean())] = True
    """If Docker's default log driver sends output somewhere, such as to a log server,
    [containers use it](../operating/logs.md#with-dockers-log-driver). With `false`, their output is only kept
    in files."""
    pids_limit_per_processor: Annotated[int, Setting(integer(16, 1 << 22))] = 4096
    """The maximum number of processes and threads in a container, for each of its processors."""
    stop_grace_seconds: Annotated[int, Setting(integer(0, 600))] = 10
    """How long a container has to exit when it exceeds its disk limit. When Docker is stopped, a container
    has this long or its target's `grace_seconds`, whichever is longer."""


class LibvirtSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.libvirt]`."""

    uri: Annotated[str, Setting(or_empty(patterns.LIBVIRT_URI), restart=True)] = ""
    """The address of libvirt. The default is `qemu:///system` for root, and `qemu:///session` for other
    users."""
    domain_type: Annotated[str, Setting(choice(("auto", "kvm", "qemu")))] = "auto"
    """With `kvm`, virtual machines use hardware virtualisation. With `qemu`, they are emulated, which is much
    slower. With `auto`, vacnet uses `kvm` if it works on the host."""
    network: Annotated[str, Setting(choice(("auto", "own", "user")))] = "auto"
    """With `own`, the factory creates its own network for virtual machines. With `user`, they use QEMU's
    user-mode networking. With `auto`, vacnet uses `own` if it works on the host."""
    ipv6: Annotated[bool, Setting(boolean())] = False
    """Whether new virtual machines also get [IPv6](../grid-sites/virtual-machines.md#ipv6), through NAT."""


_NAMES = msgspec.structs.replace(
    list_of(line(255), 64), expected="a list of at most 64 names, or one line that is split at its spaces"
).called("a list of names")


def _properties(reserved: str) -> values.Check:
    """Check for a table of text without the `reserved` names, which vacnet or the cloud sets."""
    names = rf"(?!vacnet[._]|(?:{reserved.replace(', ', '|')})$)[\w:.-]{{1,255}}"
    expected = (
        "an unreserved name of 1 to 255 letters, digits or _:.- (reserved: `vacnet.*`, `vacnet_*`, "
        f"{reserved})"
    )
    return values.table(names, expected, values.as_word(line(255)), 64)


_IMAGE_PROPERTIES = _properties(
    "id, name, tags, visibility, protected, os_hidden, disk_format, container_format, min_disk, min_ram"
)
_SERVER_METADATA = _properties("machinetype, machinefeatures, jobfeatures, joboutputs")


class OpenStackSettings(RuntimeSettings, frozen=True, kw_only=True):
    """`[runtimes.openstack]`. With `cloud`, all machines of the factory are servers in that project."""

    cloud: Annotated[str, Setting(line(255), restart=True)] = ""
    """The name of the entry in `clouds.yaml` that has the project's credentials. If it is not set, machines
    run on this host."""
    clouds_file: Annotated[str, Setting(OPTIONAL_PATH, restart=True)] = ""
    """The path of `clouds.yaml`. By default, vacnet looks in `~/.config/openstack` and `/etc/openstack`."""
    processors: Annotated[int, Setting(integer(1, 100_000))] = 4096
    """The maximum number of processors for all servers in total. The project's quota also applies."""
    network: Annotated[str, Setting(line(255))] = ""
    """The name or id of the servers' network, or `none`. If the project has only one network, you can omit
    it."""
    extra_networks: Annotated[tuple[str, ...], Setting(_NAMES)] = ()
    """The names or ids of additional networks. A server's first network card is on `network`, and it gets
    another card for each of these networks."""
    flavors: Annotated[tuple[str, ...], Setting(_NAMES)] = ()
    """The names of the flavors that vacnet may use. Each machine gets the smallest flavor that is large
    enough. The default is all flavors of the project."""
    security_groups: Annotated[tuple[str, ...], Setting(_NAMES)] = ()
    """The security groups of the servers. By default, they get the project's default group."""
    key_name: Annotated[str, Setting(line(255))] = ""
    """The name of a key pair for logging in to the servers. By default, they get no key."""
    availability_zones: Annotated[tuple[str, ...], Setting(_NAMES)] = ()
    """vacnet puts each server into one of these zones, chosen at random. By default, the cloud chooses."""
    container_image: Annotated[str, Setting(or_empty(patterns.SITE_IMAGE))] = ""
    """The cloud image for servers that run containers, which must include cloud-init. Give `image:NAME`,
    `image:ID`, a URL or a path."""
    image_properties: Annotated[Mapping[str, str], Setting(_IMAGE_PROPERTIES)] = EMPTY
    """Properties for the images that vacnet uploads, such as `{ hw_firmware_type = "uefi" }`."""
    server_metadata: Annotated[Mapping[str, str], Setting(_SERVER_METADATA)] = EMPTY
    """Metadata that each server gets when it is created, such as `{ cern-waitdns = "false" }`."""
    urls_in_metadata: Annotated[bool, Setting(boolean())] = True
    """Puts a virtual machine's URLs into the metadata of its server, as Vcycle did. The URLs contain the
    machine's secret, and all members of the project can read the metadata."""
    volume_gb: Annotated[int, Setting(DISK_GB)] = 0
    """Servers boot from a volume of at least this many GB, which is deleted with the server. The cloud uses
    GiB, so it shows 20 GB as 19. With 0, servers boot from the flavor's disk."""
    volume_type: Annotated[str, Setting(line(255))] = ""
    """The name or id of the volume type for `volume_gb`. By default, the cloud chooses."""
    build_seconds: Annotated[int, Setting(integer(1, 86400))] = 900
    """vacnet deletes a server if the cloud has not started it within this time."""
    max_servers_building: Annotated[int, Setting(integer(1, 10_000))] = 50
    """The maximum number of this factory's servers that the cloud builds at the same time."""
    requests_per_second: Annotated[float, Setting(number(0.5, 1000))] = 10.0
    """The maximum number of requests that this factory sends to the cloud each second."""


class FetchSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[fetch]`: downloads over HTTP."""

    proxy: Annotated[str, Setting(or_empty(patterns.WEB_ADDRESS))] = ""
    """The web proxy for downloading pipes, `user_data` and images of virtual machines. By default, none is
    used."""
    ca_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """Certificate authorities that vacnet trusts in addition to the system's. Give a PEM file, or a directory
    that was prepared with `openssl rehash`."""
    timeout_seconds: Annotated[float, Setting(number(0.1, 600))] = 30.0
    """How long a server may take to respond. For images, how long a download may go without receiving
    data."""
    pipe_bytes_max: Annotated[int, Setting(integer(1024, 64 * MIB))] = 1 << 20
    """The maximum size of a pipe."""
    user_data_bytes_max: Annotated[int, Setting(integer(1024, 64 * MIB))] = 1 << 20
    """The maximum size of a `user_data` file."""
    image_bytes_max: Annotated[int, Setting(size(MIB, 64 * TIB), key="image_max")] = 64 * GIB
    """The maximum size of a virtual machine's image."""
    images_bytes_max: Annotated[int, Setting(size(MIB, 1024 * TIB), key="images_max")] = 200 * GIB
    """The size limit of the cache of downloaded images. The least recently used image is removed first,
    unless it is in use."""


class ControlSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[control]`: the socket that commands talk to."""

    socket: Annotated[str, Setting(patterns.CONTROL_SOCKET, restart=True)]
    """The path of the control socket. The default is `/run/vacnet/control.sock`. If you set
    `state_directory`, the default is `control.sock` in that directory."""
    group: Annotated[str, Setting(patterns.GROUP_NAME, restart=True)] = "vacnet"
    """Members of this group can use all vacnet commands, as root and the factory's own user can."""


class MetricsSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[metrics]`: numbers for Prometheus."""

    listen: Annotated[str, Setting(or_empty(patterns.ADDRESS_OR_OFF), restart=True)] = ""
    """The address on which the factory serves metrics over HTTP. The default is 127.0.0.1, with the same port
    number as `listen` in `[space]`."""


class AccountingSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[accounting]`: files about machines that have ended, for a program that sends them on."""

    spool: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """Every hour, the factory writes a file into this directory about the machines that have ended since the
    previous file. By default, no files are written."""
    format: Annotated[AccountingFormat, Setting(choice(AccountingFormat))] = AccountingFormat.APEL
    """The format of the accounting files. `apel` means APEL job records of version 0.3, which ssmsend reads
    with `path_type: dirq`."""


class MetadataSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[metadata]`: site-wide metadata for virtual machines."""

    vendor_data_file: Annotated[str, Setting(OPTIONAL_PATH)] = ""
    """A cloud-config file for all virtual machines of the site. A target's `user_data` takes precedence over
    it."""
    root_public_key: Annotated[str, Setting(OPTIONAL_PATH, vac=("root_public_key",))] = ""
    """A file with the public ssh key that can log in to virtual machines as root."""
    listen: Annotated[str, Setting(or_empty(patterns.METADATA_ADDRESS), restart=True)] = ""
    """The address on which the factory sends data to cloud servers and receives their reports. The servers
    must be able to reach it, unless you set `url`. Without this setting, no cloud servers start."""
    url: Annotated[str, Setting(or_empty(patterns.WEB_FOLDER), restart=True)] = ""
    """The URL at which cloud servers reach the factory, if `listen` is behind NAT or a TLS proxy. By default,
    the servers connect directly to `listen`."""
    variables_over_tls: Annotated[bool, Setting(boolean(), restart=True)] = True
    """Sends the command and environment variables to containers in a cloud over TLS, which needs no set-up.
    With `false`, anyone who can read the network traffic can read them."""


class VacQuerySettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[vacquery]`: answers to the commands and monitors of Vac 3."""

    listen: Annotated[str, Setting(or_empty(patterns.VACQUERY_ADDRESS), restart=True)] = ""
    """The address on which the factory listens for queries from Vac. Vac always sends them to UDP port 995.
    By default, the factory does not listen."""
    allow: Annotated[tuple[str, ...], Setting(list_of(patterns.NETWORK, 256))] = ("127.0.0.0/8", "::1/128")
    """The networks whose queries the factory answers. The default allows only this host."""
    space: Annotated[str, Setting(or_empty(patterns.SPACE_NAME))] = ""
    """The name that Vac's `vac_space` has for this space. The default is the `name` in `[space]`."""
    factory: Annotated[str, Setting(or_empty(patterns.FACTORY_NAME))] = ""
    """The name of this host in Vac's `factories` list. The default is the `name` in `[factory]`."""


class DowntimeSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`[downtime]`: drains that follow the downtimes of the site in GOCDB."""

    gocdb_url: Annotated[str, Setting(or_empty(patterns.WEB_FOLDER))] = ""
    """The address of GOCDB's API, such as `https://goc.egi.eu/gocdbpi/public/`. Without it, downtimes are
    ignored."""
    site: Annotated[str, Setting(line(253))] = ""
    """The name of the site in GOCDB. The default is the `site` in `[factory]`."""
    services: Annotated[tuple[str, ...], Setting(list_of(_NAME, 256))] = ("uk.ac.gridpp.vac",)
    """The service types or host names in GOCDB whose outages drain this host. An outage of the whole site
    always drains the host."""
    hours_before: Annotated[float, Setting(number(0, 720))] = 24.0
    """The factory stops starting new machines this many hours before an outage."""
