"""Finds where machines are kept from the host less than an admin would expect."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator

from vacnet.cli.checks.capabilities import capabilities_or_problem, is_other_users_factory
from vacnet.cli.checks.engines.table import checks_for
from vacnet.cli.checks.mounts import ENGINE_SOCKETS
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.pipe import possible_targets
from vacnet.config.sections import DockerSettings
from vacnet.config.site import Settings
from vacnet.drivers.process import prepare
from vacnet.drivers.process.sandbox import TURNED_OFF, missing_sandbox
from vacnet.host.checks import at_setting
from vacnet.problems import Problem, with_effect


def check_isolation(settings: Settings) -> Iterator[FileProblem]:
    """Yield each gap once, at the setting that causes it."""
    targets = (*settings.targets, *possible_targets(settings))
    sandboxed = (target for target in reversed(targets) if target.traits.uses_sandbox)
    first_of_kind = {target.process_settings(settings.process): target for target in sandboxed}
    found = [problem for target in first_of_kind.values() for problem in _check_process(settings, target)]
    found += [
        _at_option(settings, target, "allow_containers", problem)
        for target in targets
        if target.allow_containers and (problem := checks_for(target).nested_containers(settings, target))
    ]
    yield from {(problem.key, problem.text): problem for problem in found}.values()


def _at_option(settings: Settings, target: Target, option: str, problem: Problem) -> FileProblem:
    """Attach a problem to the section that sets an option for a target, or else to `[runtimes.process]`."""
    place = target.places.get(option)
    keys = (key for key, at in settings.places.items() if at == place and key.endswith(f".{option}"))
    key = next(keys, f"runtimes.process.{option}")
    return at_setting(settings, key, problem, target.places.get("machine_model"))


def _check_process(settings: Settings, target: Target) -> Iterator[FileProblem]:
    found = capabilities_or_problem(settings, target)
    if isinstance(found, Problem):  # a wrong user is reported by another check
        problem = with_effect(found, "process machines will not start here")
        if problem.code == "sandbox.cannot-list":
            yield at_setting(settings, "state_directory", problem)
        elif problem.code == "sandbox.required":
            yield _at_option(settings, target, "sandbox", problem)
        return
    if found.no_sandbox_reason not in {"", TURNED_OFF}:
        effect = (
            "workers can read each other's files and kill each other (set sandbox to 'none' to accept that)"
        )
        problem = with_effect(missing_sandbox(found.no_sandbox_reason), effect)
        yield _at_option(settings, target, "sandbox", problem)
    if found.user or not is_other_users_factory(settings):
        for problem in _open_sockets(settings.docker, found):
            yield _at_option(settings, target, "process_user", problem)


def _open_sockets(docker: DockerSettings, found: prepare.Capabilities) -> Iterator[Problem]:
    """Yield the sockets of engines that machines may open. A read-only mount does not prevent that."""
    for path in sorted(set(map(os.path.realpath, (docker.socket.removeprefix("unix://"), *ENGINE_SOCKETS)))):
        # Tried as that user, so that groups, ACLs and the folders above all count.
        trial = ["/bin/sh", "-c", 'test -S "$0" && test -w "$0"', path]
        if not asyncio.run(prepare.try_command(trial, found.user)):
            yield Problem(
                "process-user.engine-socket",
                f"workers run as {found.user_name or 'a user'}, who can open the socket {path}, so they can "
                "use that container engine to read and change the same files as the engine, even from a "
                "sandbox",
                "unless you trust their jobs with this host, remove the user from the socket's group, or "
                "run the workers as another user",
            )
