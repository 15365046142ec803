"""Finds what this host lacks for machines with a network or a Docker engine of their own."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.api.status import Status
from vacnet.cli.checks.capabilities import capabilities_for, is_other_users_factory
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.pipe import possible_targets
from vacnet.config.site import Settings
from vacnet.config.text import is_loopback, parse_address
from vacnet.console.doctor import good
from vacnet.console.health import Finding
from vacnet.drivers.process import processes
from vacnet.drivers.process.hosts_file import HOSTS, addresses_in
from vacnet.drivers.process.services.host import find_problems
from vacnet.host.checks import at_setting
from vacnet.problems import Problem, with_effect


def check_services(settings: Settings) -> Iterator[FileProblem]:
    """Yield for `config check` what is missing, at the option that needs it."""
    for target, problems in _find(settings):
        option = "private_docker" if target.private_docker else "network"
        for problem in problems:
            told = with_effect(problem, "this target's machines will not start here")
            yield at_setting(settings, f"targets.{target.name}.{option}", told, target.places.get(option))
    for target, problem in _find_unreachable_mirrors(settings):
        key = f"targets.{target.name}.registry_mirror"
        place = target.places.get("registry_mirror")
        yield at_setting(settings, key, problem, place)


def diagnose_services(settings: Settings) -> Iterator[Finding]:
    """Yield for `doctor` what is missing, or that nothing is, once for all targets."""
    found: list[Finding] = []
    for target, problems in _find(settings):
        found += [Finding(Status.CRITICAL, "process", problem) for problem in problems]
        if not problems:
            what = "Docker engine" if target.private_docker else "network"
            found.append(
                good("process.services", f"this host meets the requirements for a worker's private {what}")
            )
    found += [Finding(Status.WARNING, "process", one) for _, one in _find_unreachable_mirrors(settings)]
    yield from dict.fromkeys(found)


def _find_unreachable_mirrors(settings: Settings) -> Iterator[tuple[Target, Problem]]:
    """Yield mirrors whose name means the loopback here, as the host's own does on Debian."""
    for target in (*settings.targets, *possible_targets(settings)):
        name, _ = parse_address(target.registry_mirror.partition("//")[2].rstrip("/")) or ("", 0)
        if target.private_docker and _is_loopback_name(name):
            text = (
                f"{HOSTS} maps {name} to a loopback address, which a worker with private_docker cannot reach"
            )
            remedy = f"use the mirror's network address, or map {name} to a network address in {HOSTS}"
            problem = Problem("private-docker.mirror-on-loopback", text, remedy)
            yield target, with_effect(problem, "jobs pull from Docker Hub instead")


def _is_loopback_name(name: str) -> bool:
    addresses = addresses_in(processes.text(str(HOSTS)).lower(), name)
    return bool(addresses) and all(map(is_loopback, addresses))


def _find(settings: Settings) -> Iterator[tuple[Target, list[Problem]]]:
    targets = [one for one in (*settings.targets, *possible_targets(settings)) if one.has_private_network]
    if not targets or is_other_users_factory(settings):
        return
    for target in targets:
        if host := capabilities_for(settings, target):
            yield target, list(find_problems(target, host.user, host.no_sandbox_reason))
