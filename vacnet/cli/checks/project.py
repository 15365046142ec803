"""Checks of an OpenStack project, for `vacnet config check` and `vacnet doctor`. They only read."""

from __future__ import annotations

import asyncio
import math
import shlex
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Sequence
from pathlib import Path
from urllib.parse import urlsplit

from msgspec.structs import replace

from vacnet.api.status import Status
from vacnet.cli.checks.programs import Found, check_program
from vacnet.cli.checks.project_names import NAME_CHECKS
from vacnet.cli.cloud import ask_cloud, problem_of
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.network import Network
from vacnet.config.sections import MIB
from vacnet.config.site import Settings
from vacnet.config.text import is_loopback, parse_ip
from vacnet.console.doctor import good, warning
from vacnet.console.health import Finding
from vacnet.drivers.base import RefusalError
from vacnet.drivers.openstack.cloud import Cloud
from vacnet.drivers.openstack.driver import why_unfit
from vacnet.drivers.openstack.flavors import Flavor, Needs, list_flavors
from vacnet.drivers.openstack.images import (
    PROJECT_IMAGE,
    check_unpinned,
    choose_image,
    find_named,
    why_unsafe,
)
from vacnet.drivers.openstack.launch import check_variables, needs_launch
from vacnet.drivers.openstack.login import SECTION
from vacnet.drivers.openstack.offer import Chooser
from vacnet.drivers.openstack.quota import Quota, read_quota
from vacnet.drivers.openstack.request import is_container
from vacnet.drivers.openstack.servers import Server, list_servers
from vacnet.host.checks import at_setting
from vacnet.machines.driver import UnavailableError
from vacnet.machines.metadata_secrets import own_tls_url, remote_address
from vacnet.machines.spec import LABEL_PREFIX
from vacnet.paths import exists
from vacnet.problems import Problem
from vacnet.quantities import plural, size

OVERDUE_SECONDS = 3600.0
"""A factory that runs has deleted a server this long after its deadline or its end."""
KEY = "runtimes.openstack"


# --- the settings -----------------------------------------------------------------------------------


def project_problems(
    settings: Settings, targets: Sequence[Target], at_target: Callable[[Target, str, Problem], FileProblem]
) -> Iterator[FileProblem]:
    """Yield what the settings need and the project lacks; `at_target` places a problem at an option."""
    cloud_place = settings.places.get(f"{KEY}.cloud")

    def at(key: str, problem: Problem) -> FileProblem:
        return at_setting(settings, key, problem, cloud_place)

    async def check(cloud: Cloud) -> list[FileProblem]:
        quota = await read_quota(cloud)
        flavors = await list_flavors(cloud, settings.openstack.flavors)
        found = [at(f"{KEY}.{key}", problem) async for key, problem in _check_names(cloud, settings, flavors)]
        chooser = Chooser.for_empty_project(flavors, quota.limit_unless_zero(), settings.openstack)
        results = [(one, await _check_target(cloud, settings, one, chooser)) for one in targets]
        found += [at(f"{KEY}.cloud", problem) for problem in _check_cloud(cloud, quota)]
        return found + [at_target(target, *result) for target, result in results if result]

    if problem := _check_way_back(settings):
        yield at("metadata.listen", problem)
    launched = [one for one in targets if needs_launch(one) and not why_unfit(one, settings.openstack)]
    if launched and not problem and (problem := _check_tls(settings)):
        yield at("metadata.url", problem)
    for target in launched:
        yield from (at_target(target, *found) for found in _check_launch(target, settings))
    try:
        yield from ask_cloud(settings.openstack, check)
    except UnavailableError as error:
        yield at(f"{KEY}.cloud", error.problem)


def _check_way_back(settings: Settings) -> Problem | None:
    """Check the address at which servers reach the factory, unless no target's machines have a network."""
    if settings.targets and not settings.pipes and all(t.network == Network.NONE for t in settings.targets):
        return None
    try:
        url = remote_address(settings.metadata)[2]
    except UnavailableError as error:
        return error.problem
    host = urlsplit(url).hostname or ""
    if host == "localhost" or (parse_ip(host) and is_loopback(host)):
        text = f"servers would report to {url}, which is their own loopback address"
        return Problem(
            "metadata.loopback",
            text,
            "set listen or url in [metadata] to an address that the servers can reach",
        )
    return None


def _check_tls(settings: Settings) -> Problem | None:
    try:
        own_tls_url(settings.metadata)
    except UnavailableError as error:
        return error.problem
    return None


def _check_launch(target: Target, settings: Settings) -> list[Found]:
    return asyncio.run(check_program(target, None, Path(settings.state_directory), check_variables))


def _check_cloud(cloud: Cloud, quota: Quota) -> Iterator[Problem]:
    if len(regions := cloud.login.open_regions) > 1:
        text = f"clouds.yaml does not specify a region, and the cloud has several: {', '.join(regions)}"
        yield Problem(
            "openstack.no-region", text, "set region_name in clouds.yaml to the region of your servers"
        )
    if not quota.limit.servers:
        text = "the project's quota shows 0 servers"
        yield Problem("openstack.no-quota", text, "if the cloud refuses servers, ask for a larger quota")


async def _check_names(
    cloud: Cloud, settings: Settings, flavors: Sequence[Flavor]
) -> AsyncIterator[tuple[str, Problem]]:
    """Yield the keys that name something that the project does not have."""
    given = settings.openstack
    if unknown := [name for name in given.flavors if name not in {flavor.name for flavor in flavors}]:
        text = f"the project has no flavor {' or '.join(unknown)}"
        yield "flavors", Problem("openstack.unknown-flavor", text, "`openstack flavor list` shows the names")
    if not given.flavors and not all(flavor.shows_gpus for flavor in flavors):
        text = "the cloud does not show which flavors have GPUs, so any machine could get a flavor with GPUs"
        yield (
            "flavors",
            Problem("openstack.flavors-hidden", text, "list the flavors that the factory may use"),
        )
    for key, check in NAME_CHECKS.items():
        try:
            if getattr(given, key):
                await check(cloud, given)
        except (RefusalError, UnavailableError) as error:
            yield key, problem_of(error)


async def _check_target(
    cloud: Cloud, settings: Settings, target: Target, chooser: Chooser
) -> tuple[str, Problem] | None:
    """Return why a target's machines could not start or would waste cores, and the option to blame."""
    if problem := why_unfit(target, settings.openstack):
        return "", problem
    needs = Needs.of(target, target.min_processors)
    doubt = None
    is_vm = not is_container(target)
    booted = target if is_vm else Target(name=target.name, root_image=settings.openstack.container_image)
    if booted.root_image.startswith(PROJECT_IMAGE):
        name = booted.root_image.removeprefix(PROJECT_IMAGE)
        project = cloud.login.scope.project
        try:
            check_unpinned(booted)
            image = choose_image(booted, await find_named(cloud, name), project, settings.pipes)
        except (RefusalError, UnavailableError) as error:
            return ("root_image", problem_of(error)) if is_vm else None  # reported with container_image
        memory_bytes = max(needs.memory_bytes, image.min_ram * MIB)
        needs = replace(needs, memory_bytes=memory_bytes, root_bytes=image.root_bytes)
        doubt = why_unsafe(name, image, project) if is_vm else None
    if problem := _check_size(chooser, needs) or chooser.why_idle(target):
        return "", problem
    return ("root_image", doubt) if doubt else None


def _check_size(chooser: Chooser, needs: Needs) -> Problem | None:
    try:
        flavor = chooser.choose(needs).flavor
    except UnavailableError as error:
        return error.problem
    if chooser.why_full(flavor) is None:
        return None
    text = (
        f"the smallest flavor that fits this target, {flavor.name}, exceeds the project's quota or "
        f"`processors` in {SECTION}"
    )
    return Problem("openstack.over-quota", text, "raise that limit, or lower the target's requirements")


# --- the doctor -------------------------------------------------------------------------------------


def check_project(settings: Settings, factories: Collection[str] | None) -> Iterator[Finding]:
    """Yield the quota, and the servers that no factory looks after.

    `factories` are the names of those in the space, or None if this factory cannot be asked for them.
    """

    async def ask(cloud: Cloud) -> tuple[Quota, list[Server]]:
        return await read_quota(cloud), await list_servers(cloud)

    try:
        quota, servers = ask_cloud(settings.openstack, ask)
    except UnavailableError as error:
        yield Finding(Status.CRITICAL, "project", error.problem)
        return
    yield _describe_quota(settings.openstack.cloud, quota)
    by_factory = defaultdict[tuple[str, str], list[Server]](list)
    for server in servers:
        by_factory[server.space, server.factory].append(server)
    for (space, factory), own in sorted(by_factory.items()):
        is_here = any(exists(Path(settings.state_directory, "machines", one.machine_id)) for one in own)
        if factories is not None and space == settings.space.name:
            why = "" if is_here or factory in factories else "is not in the space"
        else:
            why = "has not deleted its expired servers" if any(map(_is_overdue, own)) else ""
        if why:
            yield _describe_orphans(settings, f"factory {factory} of space {space} {why}", own)


def _describe_quota(cloud: str, quota: Quota) -> Finding:
    def count(amount: float) -> str:
        return str(int(amount))

    def memory(amount: float) -> str:
        return size(int(amount) * MIB)

    units = (("cores", count), ("servers", count), ("memory", memory))
    parts = [
        f"{unit} {show(used)}{f' of {show(limit)}' if limit < math.inf else ''}"
        for used, limit, (unit, show) in zip(quota.used.parts, quota.limit.parts, units, strict=True)
    ]
    zero = " (some clouds show 0 where there is no limit)" if 0 in quota.limit.parts else ""
    return good("project.quota", f"logged in to cloud {cloud}; in use: {', '.join(parts)}{zero}")


def _is_overdue(server: Server) -> bool:
    deadline = server.labels.get(f"{LABEL_PREFIX}deadline", "")
    ends = (
        float(deadline) if deadline.isdecimal() else None,
        None if server.running else server.updated_wall,
    )
    return any(end is not None and time.time() > end + OVERDUE_SECONDS for end in ends)


def _describe_orphans(settings: Settings, why: str, servers: Sequence[Server]) -> Finding:
    given = settings.openstack
    file = f"OS_CLIENT_CONFIG_FILE={shlex.quote(given.clouds_file)} " if given.clouds_file else ""
    ids = sorted(server.id for server in servers)
    command = file + shlex.join(["openstack", "--os-cloud", given.cloud, "server", "delete", *ids])
    cores = sum(server.cores for server in servers)
    running = sum(server.running for server in servers)
    return warning(
        "project.orphans",
        f"{why}, and has {plural(len(servers), 'server')} with {plural(cores, 'core')} ({running} running)",
        f"start that factory again or, if it no longer exists, run `{command}`",
    )
