"""Says what to do about each key that a target has no option for."""

from __future__ import annotations

import re

from vacnet.config.compose.draft import NOT_CARRIED, Draft
from vacnet.config.compose.project import KeyPath, Service

_KEEP = "if the worker cannot do without it, leave this service in Compose"
_NOTHING = "you need not do anything"

_HARMLESS = {
    "restart restart_policy": ("vacnet replaces a worker that exits", _NOTHING),
    "container_name hostname domainname": (
        "vacnet names each worker itself",
        "make sure that nothing depends on this name",
    ),
    "depends_on": (
        "vacnet starts no other services, and does not wait for them",
        "keep them running in Compose",
    ),
    "ports expose networks mac_address": (
        "workers come and go, so they have no fixed address or published port",
        "make sure that nothing connects to the worker",
    ),
    "labels label_file annotations": (
        "vacnet sets only its own labels",
        "adapt any tool that looks for yours",
    ),
    "logging": ("vacnet keeps each worker's output for `vacnet logs`", "see log_max in [runtimes.docker]"),
    "pull_policy": ("vacnet has one pull policy for each host", "see pull_policy in [runtimes.docker]"),
    "platform": ("each host runs the image for its own platform", "make sure that the image has it"),
    "profiles develop attach tty stdin_open": ("this has no meaning for a target", _NOTHING),
    "shm_size": (
        "a worker's /dev/shm gets half of its memory",
        "raise memory_per_processor if it needs more",
    ),
    "ulimits": ("workers get the engine's limits", "set default-ulimits in the engine's configuration"),
    "pids_limit pids": (
        "this limit is set for each host",
        "see pids_limit_per_processor in [runtimes.docker]",
    ),
    "cpu_shares cpu_period cpu_quota cpu_count cpu_percent cpuset reservations mem_reservation memswap_limit "
    "mem_swappiness oom_score_adj oom_kill_disable": (
        "vacnet reserves each worker's processors and memory, and lets it use no more",
        "check min_processors and memory_per_processor",
    ),
    "healthcheck": (
        "vacnet replaces a worker after three failed checks, each of which may take 30 seconds",
        "raise worker_health_seconds to allow more time",
    ),
    "placement": (
        "any host that has the target may run its workers",
        "define the target only on the right hosts",
    ),
    "deploy": ("vacnet decides where workers run, and replaces them a few at a time", _NOTHING),
    "tmpfs": ("the directory is on disk, and open to the worker", "limit it with disk_gb_per_processor"),
    "nocopy": (
        "the engine fills an empty volume with the image's files",
        "put a file into it to prevent that",
    ),
    "secrets configs": (
        "the file keeps the owner and mode that it has on the host",
        "let the worker read it",
    ),
}
_BLOCKING = {
    "privileged cap_add devices device_cgroup_rules pid ipc uts userns_mode cgroup runtime use_api_socket": (
        "vacnet gives containers no further access to the host",
        f"see gpus, allow_containers and private_docker; {_KEEP}",
    ),
    "read_only cap_drop": (
        "workers run without this restriction",
        "set container_user to limit what they can do",
    ),
    "security_opt": ("workers get the engine's security profiles", f"see allow_containers; {_KEEP}"),
    "group_add": ("a worker has no additional groups", "set container_user to USER:GROUP instead"),
    "extra_hosts links external_links dns dns_search dns_opt": (
        "workers resolve names only through their network and the engine",
        "put addresses or real host names into the variables",
    ),
    "volumes_from": ("a worker cannot take over another container's volumes", "list them in mounts"),
    "network_mode": ("a worker cannot share another container's network", _KEEP),
    "post_start pre_stop": (
        "vacnet runs no hooks inside a worker",
        "run them in a script that starts the worker",
    ),
    "env_file": ("Compose has not read these files", "list them in environment_file"),
}
_ADVICE = {
    key: (*advice, table is _BLOCKING)
    for table in (_HARMLESS, _BLOCKING)
    for keys, advice in table.items()
    for key in keys.split()
}


def name_left_over(draft: Draft) -> None:
    for path in draft.service.left():
        text, remedy, blocks = _advice(path)
        draft.note(path, NOT_CARRIED, text, remedy, blocks=blocks)
    for name in sorted(draft.project.services.keys() - {draft.service.name}):
        _note_user(draft, Service(draft.project, name))


def _note_user(draft: Draft, other: Service) -> None:
    """Say if another service needs the imported one."""
    name = draft.service.name
    variables = other.look("environment", kind=dict[str, str | None]) or {}
    address = re.compile(rf"(?:://|@){re.escape(name)}(?:[:/]|$)|^{re.escape(name)}:[0-9]+$")
    if any(address.search(value or "") for value in variables.values()):
        text = f"the service {other.name} connects to {name}, but vacnet's workers have no such name"
        remedy = f"vacnet runs no companion containers, so {_KEEP}"
        draft.note((), "compose.needed", text, remedy, blocks=True)
    elif name in (other.look("depends_on", kind=dict) or ()):
        text = f"the service {other.name} depends on this one"
        draft.note((), "compose.needed", text, f"remove {name} from its depends_on")


def _advice(path: KeyPath) -> tuple[str, str, bool]:
    """The innermost key with advice counts. An unknown key may be essential."""
    if path[0].startswith("x-"):
        return "this is an extension for another program", _NOTHING, False
    known = (_ADVICE[key] for key in reversed(path) if key in _ADVICE)
    return next(known, ("vacnet has no such option", _KEEP, True))
