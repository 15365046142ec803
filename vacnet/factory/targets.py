"""The targets of a factory, from its settings and its pipes, and why some of them are not offered.

If an entry of a pipe is bad, only that entry is ignored. If the settings have an error, they are refused as a
whole, and the last good settings stay in force.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from itertools import chain, islice
from types import MappingProxyType

from vacnet.config.model import Model, Problem, Settings, Target
from vacnet.config.pipe import ParsedPipe
from vacnet.factory.api.types import Flaw
from vacnet.factory.logs import Warnings
from vacnet.fetch.pipes import PipePoller
from vacnet.gossip.constants import TARGETS_MAX

REFUSED_MAX = 64
"""How many refused targets are listed. A hostile pipe may have 200, but the first few are enough."""

Readings = Mapping[str, ParsedPipe]
"""The parsed content of each pipe, by its name."""


class TargetCatalog:
    """The targets that a factory offers, and warnings about those that it cannot offer."""

    def __init__(self, settings: Callable[[], Settings], pipes: PipePoller, warnings: Warnings) -> None:
        """Take the site's own targets from `settings` and the others from `pipes`."""
        self._settings = settings
        self._pipes = pipes
        self._warnings = warnings
        self.bad_settings: tuple[Problem, ...] = ()
        """Errors in the settings files, if the settings in force are an older copy."""

    def all(self) -> tuple[Target, ...]:
        """Return all offered targets."""
        return all_targets(self._settings(), self._pipes.pipes)

    def current(self, target: Target) -> Target:
        """Return the current definition of a target, or `target` itself if it is no longer offered."""
        return next((one for one in self.all() if one.name == target.name), target)

    def models(self) -> set[Model]:
        """Return the machine models of all offered targets."""
        return {target.machine_model for target in self.all()}

    def repositories(self) -> set[str]:
        """Return the CernVM-FS repositories that this host must provide to machines."""
        return {name for target in self.all() for name in target.host_repositories}

    def refused(self) -> tuple[Flaw, ...]:
        """Return the targets that are defined but not offered."""
        return refused_targets(self._pipes.pipes, self.bad_settings, [target.name for target in self.all()])

    def flawed(self) -> tuple[Flaw, ...]:
        """Return the errors in targets that are offered nevertheless."""
        return flawed_targets(self._pipes.pipes, self.bad_settings, [target.name for target in self.all()])

    def bad_pipes(self) -> tuple[Flaw, ...]:
        """Return the pipes that cannot be read at present."""
        return tuple(Flaw(name=name, words=str(problem)) for name, problem in self._pipes.problems.items())

    def why_missing(self, name: str) -> str:
        """Return why there is no target with this name, and what to do."""
        bad_pipes = {prefix: str(problem) for prefix, problem in self._pipes.problems.items()}
        return not_offered(name, self.refused(), self._warnings.of("settings"), bad_pipes)

    def warn_of_pipes(self) -> None:
        """Warn of pipes that cannot be read, and of bad entries in the other pipes."""
        readings = self._pipes.pipes.values()
        left_out = (str(problem) for reading in readings for problem in reading.quarantined)
        self._warnings.replace("pipes", (*self._pipes.problems.values(), *left_out))

    def warn_of_targets(self) -> None:
        """Warn of problems with pipes, and of too many targets."""
        self.warn_of_pipes()
        self._warnings.replace("targets", too_many(self._settings(), self._pipes.pipes))


def all_targets(settings: Settings, readings: Readings) -> tuple[Target, ...]:
    """Return the site's own targets, then those of its pipes, up to the limit of the gossip protocol."""
    return _defined(settings, readings)[:TARGETS_MAX]


def too_many(settings: Settings, readings: Readings) -> tuple[str, ...]:
    """Return a warning if there are more targets than a factory can offer."""
    targets = _defined(settings, readings)
    if len(targets) <= TARGETS_MAX:
        return ()
    words = f"{len(targets)} targets are defined, but a factory can offer only {TARGETS_MAX}"
    return (
        f"{words}; {targets[TARGETS_MAX].name} and all targets after it are ignored until you remove some",
    )


def _defined(settings: Settings, readings: Readings) -> tuple[Target, ...]:
    """Return all targets. If two have the same name, the first one counts."""
    targets: dict[str, Target] = {}
    for target in chain(settings.targets, *(reading.targets for reading in readings.values())):
        targets.setdefault(target.name, target)
    return tuple(targets.values())


def flawed_targets(
    readings: Readings, problems: Iterable[Problem], offered: Collection[str]
) -> tuple[Flaw, ...]:
    """Return the errors in targets that are offered nevertheless; see `refused_targets` for the arguments."""
    in_settings = (
        Flaw(name=name, words=str(problem))
        for problem in problems
        if problem.key.startswith("targets.") and (name := problem.key.split(".")[1]) in offered
    )
    return tuple(islice(chain(in_settings, _flawed_in_pipes(readings)), REFUSED_MAX))


def _flawed_in_pipes(readings: Readings) -> Iterator[Flaw]:
    for reading in readings.values():
        offered = {target.name for target in reading.targets}
        for problem in reading.quarantined:
            name = problem.key.partition(".")[0]
            if name in offered:
                yield Flaw(name=name, words=str(problem))


def refused_targets(
    readings: Readings, problems: Iterable[Problem], offered: Iterable[str]
) -> tuple[Flaw, ...]:
    """Return the targets that are defined but not offered, sorted by name.

    Args:
        readings: the parsed pipes.
        problems: errors in the settings, if they were refused.
        offered: names of the targets that are offered.
    """
    wrong: dict[str, list[Problem]] = {}
    for reading in readings.values():
        for name in reading.left_out:
            wrong[name] = [problem for problem in reading.quarantined if _is_about(problem.key, name)]
    in_settings = [problem for problem in problems if problem.key.startswith("targets.")]
    for name in {problem.key.split(".")[1] for problem in in_settings}:
        wrong[name] = [problem for problem in in_settings if _is_about(problem.key, f"targets.{name}")]
    names = sorted(wrong.keys() - set(offered))[:REFUSED_MAX]
    return tuple(Flaw(name=name, words=_first_of(wrong[name])) for name in names)


def _is_about(key: str, name: str) -> bool:
    return key == name or key.startswith(f"{name}.")


def _first_of(problems: Iterable[Problem]) -> str:
    """Return the first problem, which should be fixed first, and the number of the others."""
    first, *others = map(str, problems)
    return f"{first} (and {len(others)} more)" if others else first


def not_offered(
    name: str,
    refused: Iterable[Flaw],
    bad_settings: Iterable[str],
    bad_pipes: Mapping[str, str] = MappingProxyType({}),
) -> str:
    """Return why there is no target with this name, and what to do.

    `bad_pipes` maps the prefix of a pipe's targets to why the pipe cannot be read.
    """
    words = next((target.words for target in refused if target.name == name), "")
    if words:
        return f"this factory does not offer the target {name!r}: {words}"
    nothing = f"this factory has no target {name!r}"
    if bad := next(iter(bad_settings), ""):
        return f"{nothing}; new targets are ignored until the errors in the settings are corrected: {bad}"
    pipe = next((words for prefix, words in bad_pipes.items() if f"{name}-".startswith(f"{prefix}-")), "")
    return f"{nothing}; {pipe}" if pipe else f"{nothing}; `vacnet targets` lists all targets"
