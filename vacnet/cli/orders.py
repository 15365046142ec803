"""Orders to a factory: `vacnet stop`, and `target hold`, `release`, `wake` and `restart`."""

from __future__ import annotations

from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.api.answers import HoldOrder, StopOrder
from vacnet.cli import output
from vacnet.cli.app import FACTORY, LOCAL, MACHINE, TARGET, FactoryOptions, group
from vacnet.cli.hosts.reach import author, connected, route_to
from vacnet.cli.lists import suggest_target
from vacnet.cli.rollout import wait_for_rollout
from vacnet.command_errors import UsageError
from vacnet.console import orders, rollouts


def stop(
    machine: Annotated[str, MACHINE],
    /,
    *,
    reason: str,
    factory: Annotated[str | None, FACTORY] = None,
    options: FactoryOptions = LOCAL,
) -> None:
    """Stop one worker. This does not count as a failure of its target.

    vacnet asks the worker to exit, and kills it if it is still running after its
    grace period. Another worker may start in its place, unless you first run
    `vacnet drain` or `vacnet target hold`.

    The worker's outcome is recorded as `100` followed by your reason, unless the
    worker writes its own shutdown message with a code from 100 to 299.

    Example: vacnet stop vac01-03.example.org --reason "never stops writing"

    Args:
        machine: Name or id, as listed by `vacnet machines`; a name selects the latest worker with that name.
        reason: Why you are stopping the worker, to be shown in tables and logs.
        factory: The worker's factory, if it is on another host. vacnet connects with your own ssh login.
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
    """Stop starting new workers of a target. Long-running ones finish their jobs and exit.

    The hold applies to this host, or to all hosts if you use --space. It stays in
    effect across restarts and reboots, until you run `vacnet target release`.

    Example: vacnet target hold atlas --reason "bad image, ticket 4711" --space

    Args:
        target: Name of the target.
        reason: Why you are holding the target, to be shown in tables and logs.
        space: Hold the target on all hosts, not only on this host.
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
    """Release a held target, so that its workers can start again.

    Example: vacnet target release atlas --reason "new image" --space

    Args:
        target: Name of the target.
        reason: Why you are releasing the target, to be shown in logs.
        space: Release the target on all hosts, not only on this host.
        options: Whom to ask and how to print.
    """
    _hold(target, HoldOrder(held=False, space=space, reason=reason, who=author()), options)


@app.command
def wake(target: Annotated[str, TARGET], /, *, options: FactoryOptions = LOCAL) -> None:
    """Tell all hosts to try a target now, because it has new jobs or you have fixed a problem.

    This ends the target's back-off, which is the pause after workers have failed or
    found no jobs. If vacnet can count the target's jobs, it polls the queue
    immediately. Otherwise it starts one worker to look for jobs. A target that is
    held stays held. It is safe to run this command for every job that you submit.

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
    """Replace a target's workers on all hosts, using the newest image with the configured tag.

    Each host fetches the image again. vacnet then replaces long-running workers and
    spare workers a few at a time, and lets each worker finish its job first. If the
    new workers fail, the rollout stops, and the remaining old workers keep running.
    Workers that exit by themselves are allowed to finish.

    With --wait, the exit code is 0 when all workers have been replaced, 1 if the
    rollout stops, and 75 if --timeout is reached.

    Example: vacnet target restart shop --wait

    Args:
        target: Name of the target.
        wait: Wait until all workers have been replaced.
        timeout: Stop waiting after this many seconds.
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
