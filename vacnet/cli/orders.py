"""Orders to a factory: `vacnet drain`, `undrain`, `stop`, and `target hold`, `release` and `wake`."""

from __future__ import annotations

import os
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.api.answers import DrainOrder, DrainState, HoldOrder, StopOrder
from vacnet.api.client import Client, ClientError
from vacnet.cli import output
from vacnet.cli.app import LOCAL, MACHINE, TARGET, FactoryOptions, group
from vacnet.cli.errors import CommandError, UsageError
from vacnet.cli.lists import suggest_target
from vacnet.console import orders
from vacnet.exits import Exit

DRAIN_ANSWER_SECONDS = 30.0
"""How long to wait for the answer: it needs the state of all engines, and a busy engine takes seconds."""


def drain(
    *,
    reason: str,
    by: str = "",
    now: bool = False,
    until_reboot: bool = False,
    wait: bool = False,
    timeout: Annotated[float | None, Parameter(validator=Number(gte=0))] = None,
    options: FactoryOptions = LOCAL,
) -> None:
    """Start no new machines on this host; let running ones finish, or stop them now or at a deadline.

    A second drain replaces the first. A drain survives restarts and reboots until
    `vacnet undrain`. With --wait the exit code is 0 when the engines show that
    nothing runs, and 75 after --timeout.

    Example: vacnet drain --reason "new DIMMs" --by 18:00 --wait

    Args:
        reason: Why the host is drained; shown on all hosts, in logs and in machines' messages.
        by: Deadline for running machines: 18:00, 2h or 2026-11-24T18:00. The machines are told at once.
        now: Ask all machines to end now, and kill them after their grace period.
        until_reboot: End the drain when the host has been rebooted.
        wait: Wait until nothing is running.
        timeout: Wait no longer than this many seconds.
        options: Whom to ask and how to print.
    """
    if by and now:
        raise UsageError("usage.conflict", "use --by or --now, not both")
    if timeout is not None and not wait:
        raise UsageError("usage.needs-option", "--timeout needs --wait")
    deadline = output.time_option("--by", by, past=False) if by else None
    client = output.client_for(options, DRAIN_ANSWER_SECONDS)
    order = DrainOrder(reason=reason, by=deadline, now=now, until_reboot=until_reboot, who=sudo_user())
    with output.WaitingLine("asking the engines what is running"):
        state = client.drain(order)
    text = orders.drained(state)
    if wait and not orders.is_over(state):
        output.print_message(text)
        state = wait_until_drained(client, timeout, orders.left(state))
        text = orders.over(state)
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
    with output.WaitingLine("waiting"):
        for answer in output.poll(client.drain_state, timeout_seconds):
            if isinstance(answer, ClientError):
                state, status, more = None, str(answer), "; trying again"
            else:
                state, status, more = answer, orders.left(answer), ""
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
    stop_now = "to stop the remaining machines now, run `vacnet drain --now --reason TEXT`"
    remedy = stop_now if state.left and not state.now else ""
    raise CommandError("drain.timeout", text, remedy, exit_code=Exit.TOO_SLOW)


def undrain(*, options: FactoryOptions = LOCAL) -> None:
    """End a drain: start machines here again, and give running ones their original deadlines back.

    Example: vacnet undrain

    Args:
        options: Whom to ask and how to print.
    """
    state = output.client_for(options, DRAIN_ANSWER_SECONDS).undrain(sudo_user())
    if options.json:
        output.print_json(state)
    elif not state.in_settings:
        print(orders.undrained(state))
    if state.in_settings:
        raise CommandError(orders.why_still_draining(state))


def sudo_user() -> str:
    """Return the user who ran sudo, to be named in an order; the kernel tells the factory about others."""
    return os.environ.get("SUDO_USER", "")


def stop(machine: Annotated[str, MACHINE], /, *, reason: str, options: FactoryOptions = LOCAL) -> None:
    """Stop one machine on this host; this does not count as a failure.

    The machine is asked to end, and killed after its grace period. Its message is
    `100` and the reason, unless it writes one with a code from 100 to 299 itself.
    Another machine may start in its place, unless you run `vacnet drain` or `vacnet
    target hold` first.

    Example: vacnet stop vac01-03.example.org --reason "never stops writing"

    Args:
        machine: Name or id, as shown by `vacnet machines`; a name means the latest machine with that name.
        reason: Why the machine is stopped; shown in tables and logs.
        options: Whom to ask and how to print.
    """
    check_machine_name(machine)
    done = output.client_for(options).stop(machine, StopOrder(reason=reason, who=sudo_user()))
    text = (
        f"{done.name} ({done.id}) is {done.state} and will be stopped within {done.grace_seconds:g} s; "
        f"after that, `vacnet events --machine {done.id}` shows how it ended"
    )
    output.print_result(done, text, options)


def check_machine_name(machine: str) -> None:
    if not machine:
        raise UsageError("usage.empty", "MACHINE is empty", "`vacnet machines` lists names and ids")


app = group("target")


@app.command
def hold(
    target: Annotated[str, TARGET], /, *, reason: str, space: bool = False, options: FactoryOptions = LOCAL
) -> None:
    """Start no more machines of a target; running machines continue.

    The hold is for this host, or with --space for all. It survives restarts and
    reboots until `vacnet target release`.

    Example: vacnet target hold atlas --reason "bad image, ticket 4711" --space

    Args:
        target: Name of the target.
        reason: Why the target is held; shown in tables and logs.
        space: Hold the target on all hosts of the space, not only on this one.
        options: Whom to ask and how to print.
    """
    _hold(target, HoldOrder(held=True, space=space, reason=reason, who=sudo_user()), options)


@app.command
def release(
    target: Annotated[str, TARGET],
    /,
    *,
    reason: str = "",
    space: bool = False,
    options: FactoryOptions = LOCAL,
) -> None:
    """Release a held target: on this host, or with --space on all hosts.

    Example: vacnet target release atlas --reason "new image" --space

    Args:
        target: Name of the target.
        reason: Why the target is released; shown in logs.
        space: Release the target on all hosts of the space, not only on this one.
        options: Whom to ask and how to print.
    """
    _hold(target, HoldOrder(held=False, space=space, reason=reason, who=sudo_user()), options)


@app.command
def wake(target: Annotated[str, TARGET], /, *, options: FactoryOptions = LOCAL) -> None:
    """Try a target again now, on all hosts: it has work, or it has been mended.

    This ends a back-off, and one machine looks for work; a target with a
    work_command has its queue asked at once. Holds stay in force. A hook of a queue
    may call this for every job.

    Example: vacnet target wake atlas

    Args:
        target: Name of the target.
        options: Whom to ask and how to print.
    """
    client = output.client_for(options)
    with suggest_target(client, target):
        state = client.wake(target, sudo_user())
    output.print_result(state, orders.woken(state), options)


def _hold(target: str, order: HoldOrder, options: FactoryOptions) -> None:
    client = output.client_for(options)
    with suggest_target(client, target):
        state = client.hold(target, order)
    output.print_result(state, orders.held(state), options)
