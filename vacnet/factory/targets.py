"""The targets of a factory, from its settings and its pipes, and why some of them are not offered.

If an entry of a pipe is bad, only that entry is ignored. If the settings have an error, they are refused as a
whole, and the last good settings stay in force.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice

from msgspec.structs import replace

from vacnet.api.answers import Flaw
from vacnet.api.conditions import Topic
from vacnet.api.space import TargetState
from vacnet.config.engines import Model
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.pipe import ParsedPipe
from vacnet.config.site import Settings
from vacnet.drivers.openstack.offer import Offer
from vacnet.factory.health.warnings import Warnings, flatten
from vacnet.fetch.pipes import PipePoller
from vacnet.gossip.constants import TARGETS_MAX
from vacnet.host.checks import check_number_of_targets
from vacnet.problems import Problem

REFUSED_MAX = 64
"""How many refused targets are listed. A hostile pipe may have 200, but the first few are enough."""

Pipes = Mapping[str, ParsedPipe]
"""The parsed content of each pipe, by its name."""


class TargetCatalog:
    """The targets that a factory offers, and warnings about those that it cannot offer."""

    def __init__(self, settings: Callable[[], Settings], pipes: PipePoller, warnings: Warnings) -> None:
        self._settings = settings
        self._pipes = pipes
        self._warnings = warnings
        self.bad_settings: tuple[FileProblem, ...] = ()
        """Errors in the settings files, if the settings in force are an older copy."""
        self._refused_images: tuple[Problem, ...] = ()

    def all(self) -> tuple[Target, ...]:
        """Return all offered targets."""
        return all_targets(self._settings(), self._pipes.pipes)

    def current(self, target: Target) -> Target:
        """Return the current definition of a target, or `target` itself if it is no longer offered."""
        return next((one for one in self.all() if one.name == target.name), target)

    def with_pipes(self, targets: Iterable[TargetState]) -> tuple[TargetState, ...]:
        """Return targets with the prefix of the pipe that defines each."""
        own = {one.name for one in self._settings().targets}
        pipes = self._pipes.pipes.items()
        prefixes = {one.name: prefix for prefix, pipe in pipes for one in pipe.targets if one.name not in own}
        return tuple(
            replace(one, pipe=prefixes[one.name]) if one.name in prefixes else one for one in targets
        )

    def models(self) -> set[Model]:
        """Return the machine models of all offered targets."""
        return {target.machine_model for target in self.all()}

    def repositories(self, is_declined: Callable[[str], bool]) -> set[str]:
        """Return the CernVM-FS repositories that this host must provide to machines."""
        accepted = (one for one in self.all() if one.cvmfs_repositories and not is_declined(one.name))
        return {name for target in accepted for name in target.host_repositories}

    def refused(self) -> tuple[Flaw, ...]:
        """Return the targets that are defined but not offered."""
        return refused_targets(self._pipes.pipes, self.bad_settings, [target.name for target in self.all()])

    def flawed(self) -> tuple[Flaw, ...]:
        """Return the errors in targets that are offered nevertheless."""
        return flawed_targets(self._pipes.pipes, self.bad_settings, [target.name for target in self.all()])

    def bad_pipes(self) -> tuple[Flaw, ...]:
        """Return the pipes that cannot be read at present."""
        return tuple(_summarize_problems(name, problem) for name, problem in self._pipes.problems.items())

    def why_missing(self, name: str) -> Problem:
        return why_missing(name, self.refused(), self.bad_settings, self._pipes.problems)

    def is_missing_by_error(self, name: str) -> bool:
        """Return whether a target that is not offered may come back when a file or a pipe is repaired."""
        return self.why_missing(name).code != "target.unknown"

    def warn_of_pipes(self) -> None:
        """Warn of pipes that cannot be read, and of bad entries in the other pipes."""
        left_out = (problem for pipe in self._pipes.pipes.values() for problem in pipe.quarantined)
        self._warnings.replace(
            Topic.PIPES, (*self._pipes.problems.values(), *left_out, *self._refused_images)
        )

    def warn_of_offer(self, offer: Offer) -> None:
        """Warn of what only a cloud can tell of the targets."""
        self._refused_images = offer.refused_images
        self.warn_of_pipes()
        self._warnings.replace(Topic.FLAVORS, offer.idle_cores)

    def warn_of_targets(self) -> None:
        self.warn_of_pipes()
        self._warnings.replace(Topic.TARGETS, too_many(self._settings(), self._pipes.pipes))


def all_targets(settings: Settings, pipes: Pipes) -> tuple[Target, ...]:
    """Return the site's own targets, then those of its pipes, up to the limit of the gossip protocol."""
    return _all_targets(settings, pipes)[:TARGETS_MAX]


def too_many(settings: Settings, pipes: Pipes) -> tuple[Problem, ...]:
    """Return a warning if there are more targets than a factory can offer."""
    return check_number_of_targets(_all_targets(settings, pipes))


def _all_targets(settings: Settings, pipes: Pipes) -> tuple[Target, ...]:
    """Return all targets. If two have the same name, the first one counts."""
    targets: dict[str, Target] = {}
    for target in chain(settings.targets, *(pipe.targets for pipe in pipes.values())):
        targets.setdefault(target.name, target)
    return tuple(targets.values())


def flawed_targets(
    pipes: Pipes, problems: Iterable[FileProblem], offered: Collection[str]
) -> tuple[Flaw, ...]:
    """Return the errors in targets that are offered nevertheless; see `refused_targets` for the arguments."""
    in_settings = (
        _summarize_problems(name, problem)
        for problem in problems
        if problem.key.startswith("targets.") and (name := problem.key.split(".")[1]) in offered
    )
    return tuple(islice(chain(in_settings, _flawed_in_pipes(pipes)), REFUSED_MAX))


def _flawed_in_pipes(pipes: Pipes) -> Iterator[Flaw]:
    for pipe in pipes.values():
        offered = {target.name for target in pipe.targets}
        for problem in pipe.quarantined:
            name = problem.key.partition(".")[0]
            if name in offered:
                yield _summarize_problems(name, problem)


def refused_targets(
    pipes: Pipes, problems: Iterable[FileProblem], offered: Iterable[str]
) -> tuple[Flaw, ...]:
    """Return the targets that are defined but not offered, sorted by name.

    Args:
        pipes: the parsed pipes.
        problems: errors in the settings, if they were refused.
        offered: names of the targets that are offered.
    """
    wrong: dict[str, list[FileProblem]] = {}
    for pipe in pipes.values():
        for name in pipe.left_out:
            wrong[name] = [problem for problem in pipe.quarantined if _is_about(problem.key, name)]
    in_settings = [problem for problem in problems if problem.key.startswith("targets.")]
    for name in {problem.key.split(".")[1] for problem in in_settings}:
        wrong[name] = [problem for problem in in_settings if _is_about(problem.key, f"targets.{name}")]
    names = sorted(wrong.keys() - set(offered))[:REFUSED_MAX]
    return tuple(_summarize_problems(name, *wrong[name]) for name in names)


def _is_about(key: str, name: str) -> bool:
    return key == name or key.startswith(f"{name}.")


def _summarize_problems(name: str, first: Problem, *others: Problem) -> Flaw:
    """Describe the first problem, which should be fixed first, and count the others."""
    problem = flatten(first)
    if others:
        more = f" (and {len(others)} more)"
        if problem.remedy:
            problem = replace(problem, remedy=problem.remedy + more)
        else:
            problem = replace(problem, text=problem.text + more)
    return Flaw(name=name, words=str(problem), problem=problem)


def why_missing(
    name: str, refused: Iterable[Flaw], bad_settings: Sequence[Problem], bad_pipes: Mapping[str, Problem]
) -> Problem:
    """Return why there is no target with this name. `bad_pipes` are by the prefix of their targets."""
    if problem := next((flaw.problem for flaw in refused if flaw.name == name), None):
        refusal = problem.about(f"this factory does not offer the target {name!r}")
        return replace(refusal, code="target.refused")
    text = f"this factory has no target {name!r}"
    if bad_settings:
        remedy = f"new targets are ignored until the errors in the settings are corrected: {bad_settings[0]}"
        return Problem("target.bad-settings", text, remedy)
    for prefix, problem in bad_pipes.items():
        if f"{name}-".startswith(f"{prefix}-"):
            return Problem("target.bad-pipe", text, str(problem))
    return Problem("target.unknown", text, "`vacnet targets` lists all targets")
