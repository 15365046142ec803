"""Runs `prolog_command` before each machine, and warns while it fails."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext

import msgspec

from vacnet.api.conditions import ENDING_SECONDS, FAULT_SHOWN_SECONDS, TargetProblem, Topic
from vacnet.config.model import Target
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import boot_seconds
from vacnet.factory.site_commands.pending import PendingEpilogs
from vacnet.fetch.commands import CommandRunner, Output, program_of
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import Spec

TIMEOUT_SECONDS = 30.0
"""Of prologs and epilogs, which may have to call a slow server several times."""


def variables_of(spec: Spec) -> dict[str, str]:
    """Return what a prolog and an epilog are told about their machine."""
    return {
        "VACNET_UUID": spec.uuid,
        "VACNET_MACHINE": spec.id,
        "VACNET_MACHINE_NAME": spec.name,
        "VACNET_TARGET": spec.target.name,
        "VACNET_FACTORY": spec.factory,
        "VACNET_PROCESSORS": str(spec.processors),
        "VACNET_MEMORY_BYTES": str(spec.memory_bytes),
        "VACNET_GPUS": spec.gpu_list,
    }


class _Failure(msgspec.Struct, frozen=True):
    command: str
    problem: TargetProblem
    first_at: float
    at: float

    @property
    def shown_until(self) -> float:
        """The pause before the next try doubles, so it is about as long as the failures have lasted."""
        return self.at + min(FAULT_SHOWN_SECONDS, self.at - self.first_at + ENDING_SECONDS)


class Prologs(msgspec.Struct):
    """The prologs of all targets. They run side by side."""

    pending: PendingEpilogs
    warnings: Warnings
    targets: Callable[[], tuple[Target, ...]]
    seconds: float = TIMEOUT_SECONDS
    _runners: dict[str, CommandRunner] = msgspec.field(default_factory=dict)
    _failures: dict[str, _Failure] = msgspec.field(default_factory=dict)

    async def run(self, spec: Spec) -> bytes:
        """Run a machine's prolog, and return the token that it prints, which may be empty.

        Raises:
            UnavailableError: the command fails.
        """
        name = spec.target.name
        command = spec.target.prolog_command
        runner = self._runners.setdefault(name, CommandRunner("prolog", Output.OWN_SECRET, "the token"))
        lock = self.pending.lock(spec.id, 0.0) if spec.target.epilog_command else nullcontext()
        try:
            async with lock as inherited:
                output = await runner.run(command, self.seconds, variables_of(spec), inherited)
        except UnavailableError as error:
            cause = error.problem.about(f"prolog_command {program_of(command)}")
            text = f"{name} machines cannot start here: {cause.text}"
            remedy = (
                f"{cause.remedy}; vacnet retries automatically, or when you run `vacnet target wake {name}`"
            )
            problem = TargetProblem(cause.code, text, remedy, target=name)
            now = boot_seconds()
            before = self._failures.get(name)
            self._failures[name] = _Failure(command, problem, before.first_at if before else now, now)
            raise UnavailableError(cause) from None
        else:
            self._failures.pop(name, None)
        finally:
            self.review()
        return output.strip()

    def review(self) -> None:
        """Warn of each target whose last prolog has failed, unless its pause is over or it was edited."""
        commands = {target.name: target.prolog_command for target in self.targets()} if self._failures else {}
        self._failures = {
            name: failure
            for name, failure in self._failures.items()
            if commands.get(name) == failure.command and boot_seconds() < failure.shown_until
        }
        self.warnings.replace(Topic.PROLOGS, [failure.problem for failure in self._failures.values()])
