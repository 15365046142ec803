"""`vacnet logs --target`: the output of all workers of a target, on one host or on all."""

from __future__ import annotations

import sys
from collections.abc import Generator, Iterable, Sequence
from contextlib import closing
from typing import TYPE_CHECKING

import msgspec

from vacnet.api.client import ClientError
from vacnet.api.output import Output
from vacnet.cli import output
from vacnet.cli.app import FactoryOptions
from vacnet.cli.hosts.reach import connected, route_to
from vacnet.cli.lists import unknown_target
from vacnet.config.text import clean
from vacnet.console.host_names import as_ranges
from vacnet.exits import Exit
from vacnet.problems import Problem

if TYPE_CHECKING:
    from vacnet.cli.hosts.streams import Ended

SILENCE_SECONDS = 30.0
"""A factory sends something twice a second, so after this long it hangs."""
TOO_OLD = Problem(
    "logs.too-old",
    "the factory runs an older release, which cannot show a whole target's output",
    "upgrade it, or read one worker's output with `vacnet logs MACHINE --factory HOST`",
)


class WorkerLine(msgspec.Struct, frozen=True, kw_only=True):
    """One line of the output of `vacnet logs --target TARGET`."""

    schema: int = 1
    factory: str
    machine: str
    """The machine's name, which later machines use again."""
    id: str
    """The machine's id, which is unique on its factory."""
    line: str
    """The text of the line. Bytes that are not valid UTF-8 are escaped."""


class TargetLogs(msgspec.Struct, frozen=True, kw_only=True):
    """What to show of a target's output. The methods return the command's exit code."""

    target: str
    since: int
    tail: int | None
    follow: bool
    options: FactoryOptions

    def show_host(self, factory: str | None) -> int:
        """Show the output on one host; None is this one."""
        with closing(self._read(factory, may_prompt=True)) as pieces:
            printed = sum(self._print(piece, _domain(piece.factory)) for piece in pieces)
        if not printed:
            where = "this host; add --space to see all hosts" if factory is None else clean(factory)
            output.print_message(f"{self._nothing()} on {where}")
        return Exit.OK

    def show_space(self) -> int:
        """Show the output on all hosts, and name those whose output is missing."""
        from vacnet.cli.hosts.streams import merged  # late: most commands stay on this host

        space = output.client_for(self.options).space()
        live = [one.name for one in space.factories if one.is_live or one.itself]
        if absent := [clean(one.name) for one in space.factories if not (one.name in live or one.is_away)]:
            why = "stopped or not responding (see `vacnet factories`)"
            output.print_message(f"vacnet: the output of {','.join(as_ranges(absent))} is missing: {why}")
        with closing(merged(live, self._read)) as items:
            printed, errors = self._print_all(items, _domain(space.factory))
        failures = [error for error in errors if not lacks_target(error)]
        if len(errors) == len(live) and not failures:
            known = [one.name for one in space.targets]
            raise errors[0] if self.target in known else unknown_target(self.target, known)
        if not printed:
            output.print_message(self._nothing())
        return Exit.FAILED if absent or failures else Exit.OK

    def _read(self, factory: str | None, *, may_prompt: bool = False) -> Generator[Output]:
        route = None if factory is None else route_to(factory, self.options)
        words = ("logs", "--target", self.target)
        with connected(route, self.options, words, SILENCE_SECONDS, may_prompt=may_prompt) as client:
            try:
                yield from client.output(self.target, since=self.since, tail=self.tail, follow=self.follow)
            except ClientError as error:
                if error.problem.code != "request.unknown-path":
                    raise
                raise ClientError(TOO_OLD, exit_code=Exit.PROTOCOL) from error

    def _print_all(self, items: Iterable[Output | Ended], domain: str) -> tuple[bool, Sequence[ClientError]]:
        printed = False
        errors = []
        for item in items:
            if isinstance(item, Output):
                printed |= self._print(item, domain)
            elif isinstance(error := item.error, ClientError):
                errors.append(error)
                if not lacks_target(error):
                    output.print_message(f"vacnet: the output of {clean(item.factory)} is missing: {error}")
        return printed, errors

    def _print(self, piece: Output, domain: str) -> bool:
        """Print the lines of a piece, and return whether it had any."""
        if not piece.lines:
            return False
        lines = piece.lines.removesuffix(b"\n").split(b"\n")
        if self.options.json:
            for line in lines:
                text = line.decode("utf-8", "backslashreplace")
                output.print_json(
                    WorkerLine(factory=piece.factory, machine=piece.machine, id=piece.id, line=text)
                )
            return True
        name = f"{clean(piece.machine.removesuffix(domain))} | "
        if sys.stdout.isatty():
            print("\n".join(name + for_terminal(line.decode("utf-8", "backslashreplace")) for line in lines))
        else:
            prefix = name.encode()
            sys.stdout.buffer.write(prefix + (b"\n" + prefix).join(lines) + b"\n")
        sys.stdout.flush()
        return True

    def _nothing(self) -> str:
        return f"the workers of {clean(self.target)} have no output{' from that time' if self.since else ''}"


def for_terminal(line: str) -> str:
    return clean(line.rstrip("\r").expandtabs())


def lacks_target(error: ClientError) -> bool:
    """Return whether a factory has answered that it has neither the target nor any machines of it."""
    return error.exit_code == Exit.NO_INPUT and error.problem.code.startswith("target.")


def _domain(factory: str) -> str:
    return "".join(factory.partition(".")[1:])
