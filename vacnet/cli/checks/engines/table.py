"""Which checks each engine of a host has. A cloud is checked by `project.py` instead."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from vacnet.cli.checks.engines import apptainer, docker, libvirt, process
from vacnet.config.engines import APPTAINER, DOCKER, HOST_ENGINE_OF, LIBVIRT, PROCESS, EngineTraits
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.machines.environment import Launch
from vacnet.problems import Problem

_TargetCheck = Callable[[Settings, Target], Problem | None]


class EngineChecks(msgspec.Struct, frozen=True, kw_only=True):
    """What only an engine's own code can check. Each default finds nothing."""

    engine: Callable[[Settings, Sequence[Target]], Iterable[FileProblem]] = lambda *_: ()
    """Whether the engine works, and has what its targets name. There is at least one target."""
    launch: Callable[[Target, Launch, Path], Iterable[tuple[str, Problem]]] = lambda *_: ()
    """What it cannot do with a target's program, by option. It gets the state directory, and may block."""
    gpus: _TargetCheck = lambda *_: None
    """Whether a target's machines would get their GPUs. It may raise `UnavailableError`."""
    nested_containers: _TargetCheck = lambda *_: None
    """Whether `allow_containers` endangers the host."""
    first_start: _TargetCheck = lambda *_: None
    """What else would keep a target's first machine from starting. Only a push asks."""


CHECKS: Mapping[EngineTraits, EngineChecks] = {
    PROCESS: EngineChecks(gpus=process.check_gpus, first_start=process.check_first_start),
    APPTAINER: EngineChecks(
        engine=apptainer.check_engine,
        launch=apptainer.check_launch,
        gpus=process.check_gpus,
        first_start=apptainer.check_first_start,
    ),
    DOCKER: EngineChecks(
        engine=docker.check_engine, gpus=docker.check_gpus, nested_containers=docker.check_nested_containers
    ),
    LIBVIRT: EngineChecks(engine=libvirt.check_engine),
}


def checks_for(target: Target) -> EngineChecks:
    return CHECKS[HOST_ENGINE_OF[target.machine_model]]


def check_engines(settings: Settings) -> Iterator[FileProblem]:
    """Check the engines that the site's own targets use."""
    for engine, checks in CHECKS.items():
        if targets := [target for target in settings.targets if target.machine_model in engine.models]:
            yield from checks.engine(settings, targets)
