"""Finds where machines are kept from the host less than an admin would expect."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from vacnet.cli.checks.capabilities import capabilities_or_problem
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Model, Target
from vacnet.config.pipe import possible_targets
from vacnet.config.sections import DockerSettings
from vacnet.config.site import Settings
from vacnet.drivers.base import RefusalError
from vacnet.drivers.docker.client import DockerClient
from vacnet.drivers.docker.pull import image_reference
from vacnet.drivers.docker.start import remaps_users, user_number
from vacnet.drivers.process import prepare
from vacnet.drivers.process.sandbox import TURNED_OFF, missing_sandbox
from vacnet.host.checks import at_setting
from vacnet.machines.driver import UnavailableError
from vacnet.paths import exists
from vacnet.problems import Problem, with_effect

ENGINE_SOCKETS = ("/run/docker.sock", "/run/podman/podman.sock", "/run/containerd/containerd.sock")
"""Where engines usually listen. A machine can use them even if the factory does not."""


def _targets_of_model(settings: Settings, model: Model) -> list[Target]:
    """Return the site's targets of a model, and those that its pipes could bring."""
    return [one for one in (*settings.targets, *possible_targets(settings)) if one.machine_model is model]


def is_other_users_factory(settings: Settings) -> bool:
    """Whether the factory runs as another user, whose permissions cannot be tried from here."""
    state = Path(settings.state_directory)
    try:
        return exists(state) and state.stat().st_uid != os.geteuid()
    except PermissionError:
        return True


def check_isolation(settings: Settings) -> Iterator[FileProblem]:
    """Yield each gap once, at the setting that causes it."""
    processes = reversed(_targets_of_model(settings, Model.PROCESS))
    first_of_kind = {target.process_settings(settings.process): target for target in processes}
    found = [problem for target in first_of_kind.values() for problem in _check_process(settings, target)]
    found += [
        _at_option(settings, target, "allow_containers", _ROOT_OF_HOST)
        for target in _targets_of_model(settings, Model.DOCKER)
        if target.allow_containers and asyncio.run(_may_be_hosts_root(settings.docker, target))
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


_ROOT_OF_HOST = Problem(
    "containers.root-of-host",
    "a Docker container that runs as root or becomes root can write to this host's /proc/sys, and so take "
    "over the host",
    'unless you trust its jobs with this host, set machine_model = "apptainer", or set container_user to a '
    "user other than root and leave allow_new_privileges off",
)


async def _may_be_hosts_root(docker: DockerSettings, target: Target) -> bool:
    """Whether a target's containers may run as this host's root. If that cannot be found out, they may."""
    with closing(DockerClient(docker.socket)) as client:
        try:
            options = await client.ask(lambda api: api.info().get("SecurityOptions") or ())
            if "name=rootless" in options or await client.ask(remaps_users):
                return False
            if target.allow_new_privileges or not (target.root_image or target.container_user):
                return True
            if target.container_user:
                return user_number({}, target.container_user) == 0
            image = await client.ask(lambda api: api.image(image_reference(target.root_image)))
        except (UnavailableError, RefusalError):
            return True
    return user_number(image or {}) == 0
