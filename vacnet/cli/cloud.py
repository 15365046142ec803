"""Asks a cloud something for a command, while somebody waits."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import cache
from typing import TypeVar

from vacnet.config.sections import GIB, OpenStackSettings
from vacnet.config.vac.flavors import FlavorSize
from vacnet.console.status_line import WaitingLine
from vacnet.drivers.base import RefusalError
from vacnet.drivers.openstack.cloud import Cloud
from vacnet.drivers.openstack.flavors import GB, list_flavors
from vacnet.drivers.openstack.login import Login
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

ANSWER_SECONDS = 15.0
"""Time limit of a request."""

T = TypeVar("T")
shared_login = cache(Login)
"""One for all questions of a command, so that a wrong password is tried only once."""


def ask_cloud(settings: OpenStackSettings, question: Callable[[Cloud], Awaitable[T]]) -> T:
    """Return the answer to a question, or raise `UnavailableError`."""

    async def ask() -> T:
        with closing(Cloud(settings, login=shared_login(settings.cloud, settings.clouds_file))) as cloud:
            cloud.seconds = ANSWER_SECONDS
            return await question(cloud)

    try:
        return asyncio.run(ask())
    except RefusalError as refusal:
        raise UnavailableError(problem_of(refusal)) from None


def problem_of(error: RefusalError | UnavailableError) -> Problem:
    if isinstance(error, UnavailableError):
        return error.problem
    remedy = "ask the cloud's admins to give you the role `member` in the project"
    return Problem("openstack.refused", f"the cloud refused the request: {error.message}", remedy)


def ask_flavor_sizes(name: str) -> dict[str, FlavorSize] | Problem:
    """Return the sizes of flavors in the cloud that has this name in `clouds.yaml`, or why not."""
    try:
        with WaitingLine("asking the cloud for its flavors"):
            flavors = ask_cloud(OpenStackSettings(cloud=name), lambda cloud: list_flavors(cloud, ()))
    except UnavailableError as error:
        problem = error.problem
        if problem.code == "openstack.no-such-cloud":  # its remedy names settings that do not exist yet
            remedy = f"add the credentials to /etc/openstack/clouds.yaml, under the cloud name {name}"
            return Problem(problem.code, problem.text, remedy)
        return problem
    return {
        one.name: FlavorSize(one.vcpus, one.ram, (one.disk + one.ephemeral) * GIB // GB, one.gpus)
        for one in flavors
    }
