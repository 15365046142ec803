"""Orders to a factory: `vacnet stop`, and `target hold`, `release`, `wake` and `restart`."""

from __future__ import annotations

from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.api.answers import HoldOrder, StopOrder
from vacnet.cli import output
from vacnet.cli.app import FACTORY, LOCAL, MACHINE, TARGET, FactoryOptions, group
from vacnet.cli.errors import UsageError
from vacnet.cli.hosts.reach import author, connected, route_to
from vacnet.cli.lists import suggest_target
from vacnet.cli.rollout import wait_for_rollout
from vacnet.console import orders, rollouts


def stop(
    machine: Annotated[str, MACHINE],
    /,
    *,
    reason: str,
    factory: Annotated[str | None, FACTORY] = None,
    options: FactoryOptions = LOCAL,
) -> None:
    """Stop one machine; this does not count as a failure.

    The machine is asked to end, and killed after its grace period. Its message is
    `100` and the reason, unless it writes one with a code from 100 to 299 itself.
    Another machine may start in its place, unless you run `vacnet drain` or `vacnet
    target hold` first.

    Example: vacnet stop vac01-03.example.org --reason "never stops writing"

    Args:
        machine: Name or id, as shown by `vacnet machines`; a name means the latest machine with that name.
        reason: Why the machine is stopped; shown in tables and logs.
        factory: The machine's factory, if it is another; it is reached by your own ssh.
        options: Whom to ask and how to print.
    """
    check_machine_name(machine)
    route = None if factory is None else route_to(factory, options)
    with connected(route, options, ("stop", machine, f"--reason={reason}")) as client:
        done = client.stop(machine, StopOrder(reason=reason, who=author(by_ssh=route is not None)))
    there = f" --factory {done.factory}" if route else ""
    text = (
        f"{done.name} ({done.id}) is {done.state} and will be stopped within {done.grace_seconds:g} s; "
        f"after that, `vacnet events --machine {done.id}{there}` shows how it ended"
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
    _hold(target, HoldOrder(held=True, space=space, reason=reason, who=author()), options)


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
    _hold(target, HoldOrder(held=False, space=space, reason=reason, who=author()), options)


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
        state = client.wake(target, author())
    output.print_result(state, orders.woken(state), options)


@app.command
def restart(
    target: Annotated[str, TARGET],
    /,
    *,
    wait: bool = False,
    timeout: Annotated[float | None, Parameter(validator=Number(gte=0))] = None,
    options: FactoryOptions = LOCAL,
) -> None:
    """Replace a target's workers on all hosts, with the newest image of its tag.

    Each host fetches the image again. Then workers that stay and spare machines are
    replaced a few at a time, and each finishes its job first. If their successors
    fail, the others carry on. Other machines end in their own time. With --wait the
    exit code is 0 when all are replaced, 1 if that stops, and 75 after --timeout.

    Example: vacnet target restart shop --wait

    Args:
        target: Name of the target.
        wait: Wait until all are replaced.
        timeout: Wait no longer than this many seconds.
        options: Whom to ask and how to print.
    """
    if timeout is not None and not wait:
        raise UsageError("usage.needs-option", "--timeout needs --wait")
    client = output.client_for(options)
    with suggest_target(client, target):
        state = client.restart(target, author())
    if wait:
        output.print_message(rollouts.restarted(state))
        result = wait_for_rollout(client, target, timeout)
        output.print_result(result, rollouts.finished(result), options)
    else:
        output.print_result(state, rollouts.restarted(state), options)


def _hold(target: str, order: HoldOrder, options: FactoryOptions) -> None:
    client = output.client_for(options)
    with suggest_target(client, target):
        state = client.hold(target, order)
    output.print_result(state, orders.held(state), options)
