"""Checks a target's `mounts` on this host."""

from __future__ import annotations

import os
from pathlib import Path

from vacnet.config.model import Target
from vacnet.config.mounts import parse_mount
from vacnet.config.sections import DockerSettings
from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.host import check_host_mounts, host_mounts
from vacnet.drivers.process import prepare, sandbox
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import machine_paths
from vacnet.problems import Problem, with_effect

ENGINE_SOCKETS = ("/run/docker.sock", "/run/podman/podman.sock", "/run/containerd/containerd.sock")
"""Where engines usually listen. A machine can use them even if the factory does not."""
_SOCKETS = (*ENGINE_SOCKETS, "/run/libvirt/libvirt-sock")


async def check_mounts(
    target: Target, host: prepare.Capabilities | None, files: HangSafeReader, docker: DockerSettings
) -> list[Problem]:
    """Return what keeps machines from starting, or else what is dangerous. Only a process has a `host`."""
    place = f"{target.name}'s mounts"
    try:
        await check_host_mounts(target, files)
        if target.traits.uses_sandbox:
            await files.run(
                place, lambda: sandbox.check_mounts(target, host.no_sandbox_reason if host else "")
            )
            if host:
                await prepare.check_mount_points(target, host, files)
        _check_duplicates(target)
        return await files.run(place, lambda: _find_engine_sockets(target, docker))
    except UnavailableError as error:
        return [with_effect(error.problem, "this target's machines will not start here")]


def _check_duplicates(target: Target) -> None:
    """Check that no two mounts have the same path in a machine: engines refuse that, or hide one of them."""
    points = [*(parse_mount(mount).inside for mount in target.mounts), *target.tmp_binds]
    if target.traits.has_container_image:
        points += ["/user_data", *machine_paths(target.machine_model, Path("/")).values()]
    if duplicate := next((point for point in points if points.count(point) > 1), ""):
        text = f"two directories would be mounted at {duplicate}"
        raise UnavailableError("mounts.duplicate", text, "change one of the paths in `mounts`")


def _find_engine_sockets(target: Target, docker: DockerSettings) -> list[Problem]:
    return [
        Problem(
            "mounts.engine-socket",
            f"{mount.source} gives workers the socket of an engine, with which a job can take over this "
            "host, even if it is mounted read-only",
            "remove it unless you trust every job as you trust root; private_docker is a safe alternative",
        )
        for mount in host_mounts(target)
        if opens_engine(mount.source, docker.socket.removeprefix("unix://"))
    ]


def opens_engine(source: Path, own_socket: str = "") -> bool:
    """Whether a path is the socket of an engine, or a directory that contains one. May block."""
    sockets = [Path(os.path.realpath(one)) for one in (*_SOCKETS, own_socket) if one]
    real = Path(os.path.realpath(source))
    return any(one.is_relative_to(real) or one.name in {real.name, source.name} for one in sockets)
