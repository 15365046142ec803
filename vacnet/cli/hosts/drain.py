"""`vacnet drain` and `vacnet undrain`, for this host, another, or many."""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial
from typing import Annotated

import msgspec
from cyclopts import Parameter
from cyclopts.validators import Number
from msgspec.structs import replace

from vacnet.api.answers import DrainOrder, DrainState, Route
from vacnet.api.client import Client, ClientError, poll
from vacnet.cli import output
from vacnet.cli.app import FACTORY, LOCAL, FactoryOptions
from vacnet.cli.hosts.reach import author, check_factory_name, connected, route_to
from vacnet.command_errors import CommandError, UsageError
from vacnet.console import orders
from vacnet.console.host_names import as_ranges
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit
from vacnet.problems import Problem
from vacnet.site.ranges import expand

DRAIN_ANSWER_SECONDS = 30.0
"""How long to wait for the answer: it needs the state of all engines, and a busy engine takes seconds."""
AT_ONCE = 8
"""A jump host's sshd refuses logins above ten at a time."""
NO_RANGES = "request.bad-json"
"""How a factory of an older release refuses an order with a `range_id`."""

Factories = Annotated[tuple[str, ...], FACTORY, Parameter(consume_multiple=False)]
Give = Callable[[Client, Route | None], DrainState]


class HostResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a drain or undrain on one host."""

    factory: str
    drain: DrainState | None = None
    """`null` if the factory did not respond."""
    problem: Problem | None = None
    """`null` if the command succeeded on this host."""
    exit_code: int = 0
    """The exit code that the command would have returned for this host alone."""


class HostResults(msgspec.Struct, frozen=True, kw_only=True):
    """What `vacnet drain --json` and `vacnet undrain --json` print for several hosts."""

    schema: int = 1
    hosts: tuple[HostResult, ...]


def drain(
    *hosts: Annotated[str, FACTORY],
    reason: str,
    by: str = "",
    now: bool = False,
    until_reboot: bool = False,
    wait: bool = False,
    timeout: Annotated[float | None, Parameter(validator=Number(gte=0))] = None,
    factory: Factories = (),
    options: FactoryOptions = LOCAL,
) -> int:
    """Drain a host: start no new workers, and let running workers finish or stop them.

    A drain stays in effect across restarts and reboots, until you run `vacnet
    undrain`. vacnet connects to other hosts with your own ssh login.

    If you drain a host again, the new drain replaces the old drain. However, if you
    drain several hosts at once, a host that is already drained for another reason
    also keeps its earlier drain.

    With --wait, the exit code is 0 when vacnet has confirmed that no worker and no
    `vacnet exec` is running, and 75 if --timeout is reached.

    Example: vacnet drain --reason "new DIMMs" --by 18:00 --wait

    Example: vacnet drain 'wn[01-12]' --reason "new switch"

    Args:
        hosts: Hosts to drain, given as factory names or ranges; default: this host.
        reason: Why you are draining the host, to be shown on all hosts, in logs and in workers' outcomes.
        by: Deadline for running workers: 18:00, 2h, 3d or YYYY-MM-DDTHH:MM. Workers are notified immediately.
        now: Ask all workers to exit now, and kill any that are still running after their grace period.
        until_reboot: End the drain when the host has been rebooted.
        wait: Wait until no worker and no `vacnet exec` is running.
        timeout: Stop waiting after this many seconds.
        factory: Another way to give HOSTS; may be repeated.
        options: Whom to ask and how to print.
    """
    if by and now:
        raise UsageError("usage.conflict", "use --by or --now, not both")
    if timeout is not None and not wait:
        raise UsageError("usage.needs-option", "--timeout needs --wait")
    deadline = output.time_option("--by", by, past=False) if by else None
    order = DrainOrder(reason=reason, by=deadline, now=now, until_reboot=until_reboot)
    flags = {"--now": now, "--until-reboot": until_reboot, f"--by={by}": by}
    words = ("drain", f"--reason={reason}", *(flag for flag, is_given in flags.items() if is_given))
    names = _names(hosts, factory)
    if len(names) > 1:
        return _drain_several(names, order, words, options, timeout, wait=wait)
    _drain_one(route_to(names[0], options) if names else None, order, words, options, timeout, wait=wait)
    return Exit.OK


def undrain(*hosts: Annotated[str, FACTORY], factory: Factories = (), options: FactoryOptions = LOCAL) -> int:
    """End a drain, so that workers start again and running workers get their original deadlines back.

    If a host already had its own drain when you drained several hosts at once,
    undraining those hosts together does not end that earlier drain. To end it,
    undrain that host on its own.

    Example: vacnet undrain

    Example: vacnet undrain 'wn[01-12]'

    Args:
        hosts: Hosts to undrain, given as factory names or ranges; default: this host.
        factory: Another way to give HOSTS; may be repeated.
        options: Whom to ask and how to print.
    """
    names = _names(hosts, factory)
    if len(names) > 1:
        given = _on_each(names, partial(_undrain_in_range, _range_id(names)), ("undrain",), options)
        return _report(map(_unless_still_draining, given), orders.undrained, options)
    route = route_to(names[0], options) if names else None
    with connected(route, options, ("undrain",), DRAIN_ANSWER_SECONDS) as client:
        state = client.undrain(author(by_ssh=route is not None))
    if options.json:
        output.print_json(state)
    elif not state.in_settings:
        print(orders.undrained(state))
    if state.in_settings:
        raise CommandError(orders.why_still_draining(state))
    return Exit.OK


def _names(hosts: Sequence[str], factories: Sequence[str]) -> list[str]:
    for factory in factories:
        check_factory_name(factory)
    return expand((*hosts, *factories))


# --- one host ----------------------------------------------------------------------------------------------


def _drain_one(
    route: Route | None,
    order: DrainOrder,
    words: Sequence[str],
    options: FactoryOptions,
    timeout_seconds: float | None,
    *,
    wait: bool,
) -> None:
    with connected(route, options, words, DRAIN_ANSWER_SECONDS) as client:
        # A status line would overwrite a question of ssh.
        with WaitingLine("checking which workers are running") if route is None else nullcontext():
            state = client.drain(replace(order, who=author(by_ssh=route is not None)))
        text = orders.drained(state)
        if wait and not orders.is_over(state):
            output.print_message(text)
            state = wait_until_drained(client, timeout_seconds, orders.left(state))
            text = orders.over(state, is_here=route is None)
    output.print_result(state, text, options)


def wait_until_drained(client: Client, timeout_seconds: float | None, printed: str) -> DrainState:
    """Wait until the engines show that no machine of the factory is left; print each change on stderr.

    Args:
        client: Connects to the factory, which may restart during the wait.
        timeout_seconds: How long to wait; None: no limit.
        printed: The last message about what is left, so that it is not printed again.

    Raises:
        CommandError: the timeout was reached, or somebody ended the drain.
    """
    state = None
    with WaitingLine("waiting"):
        for answer in poll(client.drain_state, timeout_seconds):
            if isinstance(answer, ClientError):
                state = None
                status = str(answer)
                more = "; trying again"
            else:
                state = answer
                status = orders.left(answer)
                more = ""
                if state.draining and orders.is_over(state):
                    return state
            if status != printed:
                output.print_message(f"{status}{more}")
            printed = status
            if state is not None and not state.draining:
                text = f"{state.factory} is no longer draining, because somebody ended the drain"
                raise CommandError("drain.cancelled", text)
    if state is None:
        text = f"after {timeout_seconds:g} s, it is still unclear whether the drain has finished: {printed}"
        raise CommandError("drain.unconfirmed", text, exit_code=Exit.TOO_SLOW)
    text = f"the drain is still in progress after {timeout_seconds:g} s: {printed}"
    stop_now = f"to stop the remaining machines now, run `vacnet drain {state.factory} --now --reason TEXT`"
    remedies = [stop_now] if state.left and not state.now else []
    if pids := " ".join(str(command.pid) for command in state.commands):
        remedies.append(f"a drain never stops `vacnet exec`; to stop it, run `kill {pids}` on that host")
    remedy = "; ".join(remedies)
    raise CommandError("drain.timeout", text, remedy, exit_code=Exit.TOO_SLOW)


# --- several hosts -----------------------------------------------------------------------------------------


def _drain_several(
    names: Sequence[str],
    order: DrainOrder,
    words: Sequence[str],
    options: FactoryOptions,
    timeout_seconds: float | None,
    *,
    wait: bool,
) -> int:
    """Give the order to all hosts first; then, with `wait`, wait for one after another."""
    give = partial(_drain_in_range, replace(order, range_id=_range_id(names)))
    given = _on_each(names, give, words, options)
    if not wait:
        return _report(given, orders.drained, options)
    results = []
    for result in given:
        output.print_message(_line(result, orders.drained))
        results.append(result)
    end = None if timeout_seconds is None else time.monotonic() + timeout_seconds

    def finish(result: HostResult) -> HostResult:
        if result.drain is None or orders.is_over(result.drain):
            return result
        left = None if end is None else round(max(0.0, end - time.monotonic()))
        printed = orders.left(result.drain)
        return _on(
            result.factory, lambda client, _route: wait_until_drained(client, left, printed), words, options
        )

    return _report(map(finish, results), lambda state: orders.over(state, is_here=False), options)


def _range_id(names: Sequence[str]) -> str:
    """Return the same text for the same hosts, in any order, and with or without their domains."""
    hosts = sorted(name.partition(".")[0] for name in names)
    return hashlib.blake2b(",".join(hosts).encode(errors="replace"), digest_size=8).hexdigest()


def _drain_in_range(order: DrainOrder, client: Client, route: Route | None) -> DrainState:
    order = replace(order, who=author(by_ssh=route is not None))
    try:
        return client.drain(order)
    except ClientError as error:
        if error.problem.code != NO_RANGES:
            raise
    before = client.drain_state()
    if before.reason not in {"", " ".join(order.reason.split())}:
        text = (
            f"the host is already drained for {before.reason!r}, and its release of vacnet cannot keep two "
            "drains"
        )
        remedy = (
            "nothing was changed there; omit this host when you undrain the other hosts, or drain it on its "
            "own"
        )
        raise CommandError("drain.would-replace", text, remedy)
    return client.drain(replace(order, range_id=""))


def _undrain_in_range(range_id: str, client: Client, route: Route | None) -> DrainState:
    who = author(by_ssh=route is not None)
    try:
        return client.undrain(who, range_id)
    except ClientError as error:
        if error.problem.code != NO_RANGES:
            raise
    return client.undrain(who)


def _on(name: str, give: Give, words: Sequence[str], options: FactoryOptions) -> HostResult:
    try:
        route = route_to(name, options)
        with connected(route, options, words, DRAIN_ANSWER_SECONDS, may_prompt=False) as client:
            state = give(client, route)
    except (ClientError, CommandError) as error:
        return HostResult(factory=name, problem=error.problem, exit_code=error.exit_code)
    return HostResult(factory=state.factory, drain=state)


def _on_each(
    names: Sequence[str], give: Give, words: Sequence[str], options: FactoryOptions
) -> Iterator[HostResult]:
    from vacnet.site.ssh.connection import end_all  # late: most drains are for this host

    pool = ThreadPoolExecutor(AT_ONCE)
    try:
        yield from pool.map(lambda name: _on(name, give, words, options), names)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)  # after Ctrl-C, no further host gets the order
        end_all()


def _unless_still_draining(result: HostResult) -> HostResult:
    if result.drain is None or not result.drain.in_settings:
        return result
    return replace(result, problem=orders.why_still_draining(result.drain), exit_code=Exit.FAILED)


def _line(result: HostResult, describe: Callable[[DrainState], str]) -> str:
    if result.problem or result.drain is None:
        return f"{result.factory}: FAILED: {result.problem}"
    return describe(result.drain).replace("\n", "; ")


def _report(
    results: Iterator[HostResult], describe: Callable[[DrainState], str], options: FactoryOptions
) -> int:
    """Print a line for each host as it answers. Return the exit code that all failures share, or else 1."""
    hosts = []
    for result in results:
        hosts.append(result)
        if not options.json:
            print(_line(result, describe), flush=True)
    if options.json:
        output.print_json(HostResults(hosts=tuple(hosts)))
    failed = [one for one in hosts if one.problem]
    if failed:
        names = ",".join(as_ranges(one.factory for one in failed))
        output.print_message(f"vacnet: failed on {len(failed)} of {len(hosts)} hosts: {names}")
    codes = {one.exit_code for one in failed} or {Exit.OK}
    return codes.pop() if len(codes) == 1 else Exit.FAILED
