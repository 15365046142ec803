"""Commands that list: `vacnet machines`, `targets` and `factories`."""

from __future__ import annotations

import ipaddress
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.api.answers import (
    ENDED_MAX,
    HISTORY_SECONDS_MAX,
    REMOTE_ENDED_MAX,
    History,
    Machines,
    SpaceMachines,
    SpaceState,
)
from vacnet.api.client import Client, ClientError
from vacnet.api.space import FactoryState
from vacnet.cli import output
from vacnet.cli.app import FACTORY, LOCAL, MACHINE, NO_PEERS, TARGET, FactoryOptions, RemoteOptions
from vacnet.cli.hosts.reach import check_factory_name
from vacnet.command_errors import CommandError, UsageError, suggest, suggest_similar
from vacnet.config.text import PORT_DEFAULT, format_address, parse_address
from vacnet.console.factories import by_name, factories_view
from vacnet.console.machine_details import details_view
from vacnet.console.machines import machines_view, missing_hosts
from vacnet.console.model import clean
from vacnet.console.status_line import WaitingLine
from vacnet.console.targets import targets_view
from vacnet.exits import Exit
from vacnet.gossip.liveness import Liveness
from vacnet.problems import Problem

if TYPE_CHECKING:
    from vacnet.cli.remote import SpaceReader


@contextmanager
def space_source(remote: RemoteOptions, options: FactoryOptions) -> Iterator[Client | SpaceReader]:
    """Connect to a factory that can show the space: this host's or, with --peer, another over the network."""
    output.check_remote(remote)
    if not remote.peer:
        yield output.client_for(options)
        return
    from vacnet.cli.remote import SpaceReader, access_for  # late: they need the gossip protocol

    with SpaceReader(access_for(remote, options.config), output.ANSWER_SECONDS) as reader:
        yield reader


def targets(
    *target: Annotated[str, TARGET],
    full: bool = False,
    remote: RemoteOptions = NO_PEERS,
    options: FactoryOptions = LOCAL,
) -> None:
    """List the targets, their shares, and why their workers are or are not starting.

    With --peer, the command queries another host over the network. This host then
    needs only a key, which can be an observe key, and no running factory. The
    column `here` is empty in that case.

    Example: vacnet targets --json | jq '.targets[] | {name, state, here}'

    Args:
        target: Show only these targets.
        full: Also show the internal numbers behind each state (window, tickets and proofs).
        remote: Whom to ask over the network, in place of this host's factory.
        options: Whom to ask and how to print.
    """
    with space_source(remote, options) as source:
        whole = source.space()
    output.print_table(
        _only_targets(whole, target),
        lambda state: targets_view(state, time.time(), output.inks_for(whole, options), full=full),
        options,
    )


def _only_targets(state: SpaceState, names: tuple[str, ...]) -> SpaceState:
    """Return the space with only the named targets, or with all targets if no names are given."""
    known = {target.name: target for target in state.targets}
    for name in names:
        if name in known:
            continue
        if refused := next((one for one in state.refused if one.name == name), None):
            problem = refused.problem or Problem("target.refused", refused.words)
            raise CommandError(problem, exit_code=Exit.NO_INPUT)
        pipes = [one.words for one in state.bad_pipes if f"{name}-".startswith(f"{one.name}-")]
        raise unknown_target(name, known, *pipes)
    shown = tuple(known[name] for name in dict.fromkeys(names)) or state.targets
    return msgspec.structs.replace(state, targets=shown)


def unknown_target(name: str, known: Iterable[str], *causes: str) -> CommandError:
    """Return the error for an unknown target; it suggests a similar name if there is one."""
    hint = suggest(name, known) or (
        "`vacnet targets` lists all targets" if known else "no targets are defined"
    )
    remedy = "; ".join((hint, *causes))
    return CommandError("target.unknown", f"there is no target {name!r}", remedy, exit_code=Exit.NO_INPUT)


Format = Literal["table", "prometheus-sd", "squid"]
PORT_MAX = 65_535


@contextmanager
def suggest_target(client: Client, name: str) -> Iterator[None]:
    """Add a similar name to the error if the factory does not know a target."""
    try:
        yield
    except ClientError as error:
        if error.exit_code != Exit.NO_INPUT or error.problem.code == "request.unknown-path":
            raise
        known = [target.name for target in client.space().targets]
        hint = "" if name in known else suggest_similar(name, known)
        if not hint:
            raise
        raise CommandError(error.problem.code, error.problem.text, hint, exit_code=Exit.NO_INPUT) from error


def factories(
    *,
    form: Annotated[Format, Parameter(name="--format")] = "table",
    port: Annotated[int, Parameter(validator=Number(gte=1, lte=PORT_MAX))] | None = None,
    remote: RemoteOptions = NO_PEERS,
    options: FactoryOptions = LOCAL,
) -> None:
    """List the hosts in the space, with their load and any problems.

    With --peer, the command queries another host over the network. This host then
    needs only a key, which can be an observe key, and no running factory.

    `--format prometheus-sd` prints JSON for Prometheus's file_sd_configs, with the
    labels __meta_vacnet_state and __meta_vacnet_version for relabelling. `--format
    squid` prints an access list named `vacnet`, which you can include in
    squid.conf. Both formats omit factories that were stopped.

    Example: vacnet factories --json | jq -r '.factories[] | select(.state != "live") | .name'

    Example: vacnet factories --format squid >/etc/squid/vacnet.conf

    Example: vacnet factories --peer vac01.example.org --key observe.key --name example

    Args:
        form: Output format.
        port: Port of the metrics, for prometheus-sd; default: the same port number as for gossip.
        remote: Whom to ask over the network, in place of this host's factory.
        options: Whom to ask and how to print.
    """
    if options.json and form != "table":
        raise UsageError("usage.conflict", f"use --json or --format {form}, not both")
    if port is not None and form != "prometheus-sd":
        raise UsageError("usage.needs-option", "--port works only with --format prometheus-sd")
    with space_source(remote, options) as source:
        state = source.space()
    if form == "table":
        output.print_table(state, lambda state: factories_view(state, time.time()), options)
        return
    if form == "squid":
        print("\n".join(squid_lines(state)))
    else:
        output.print_json(prometheus_targets(state, port or 0))
    if left_out := without_address(state):
        output.print_message(
            f"these factories were omitted because their address is unknown: {', '.join(left_out)}"
        )


REMOTE_ANSWER_SECONDS = 60.0
"""How long to wait for another factory's machines: this host's factory fetches them page by page.

If the other factory falls silent, this host's factory gives up long before this.
"""


def machines(
    machine: Annotated[str | None, MACHINE] = None,
    /,
    *,
    every: Annotated[bool, Parameter(name="--all")] = False,
    ended: Annotated[int, Parameter(validator=Number(gte=0, lte=ENDED_MAX))] = 0,
    space: bool = False,
    factory: Annotated[str | None, FACTORY] = None,
    remote: RemoteOptions = NO_PEERS,
    options: FactoryOptions = LOCAL,
) -> None:
    """List the workers on this host, on another host (--factory) or on all hosts (--space).

    vacnet calls each worker a machine. With --factory or --space, this host's
    factory queries the other hosts. With --peer, this host needs only a key, which
    can be an observe key, and no running factory.

    The kind of a worker is VM (virtual machine), DC (Docker), SC (Apptainer) or PR
    (process). The column `cpu` shows how busy the worker's processors have been
    since it started, and `recent` shows the same for the last few minutes.
    `memory` shows the memory in use and its limit, as in 712M/2.0G, or only the
    limit. If workers report to their broker, `worker` shows what each does and how
    many jobs it runs, and `done` and `failed` count its jobs.

    Example: vacnet machines --ended 20

    Example: vacnet machines --space

    Example: vacnet machines vac01-03

    Example: vacnet machines --factory vac02.example.org

    Example: vacnet machines --peer vac02.example.org --key observe.key

    Args:
        machine: Show the details of the worker with this name or ID, on any host.
        every: Also show workers that have ended, up to the last 10000.
        ended: Also show this many workers that have ended. With --space, the number applies to each host.
        space: Show the workers of all live hosts.
        factory: Show the workers of this factory. Give its full name, or the first part of the name.
        remote: Whom to ask over the network, in place of this host's factory.
        options: Whom to ask and how to print.
    """
    if sum((factory is not None, bool(remote.peer), space)) > 1:
        raise UsageError("usage.conflict", "use only one of --factory, --peer and --space")
    check_factory_name(factory)
    output.check_remote(remote)
    ended = ENDED_MAX if every else ended
    with WaitingLine(f"querying {factory or 'the factory'}"):
        answer = _ask_for_machines(ended, factory, remote, options, space=space)
    if machine is not None:
        if not (factory or remote.peer or space or any(one.is_called(machine) for one in answer.machines)):
            with WaitingLine("querying the other factories"):
                answer = _ask_for_machines(ended, None, remote, options, space=True)
        output.print_table(
            _only_machine(answer, machine), lambda one: details_view(one, time.time()), options
        )
        return
    if not space:
        _warn_if_truncated(answer, ended, is_remote=bool(factory or remote.peer))
    output.print_table(answer, lambda state: machines_view(state, time.time()), options)


def _ask_for_machines(
    ended: int, factory: str | None, remote: RemoteOptions, options: FactoryOptions, *, space: bool
) -> Machines:
    if remote.peer:
        from vacnet.cli.remote import access_for, read_machines  # late: they need the gossip protocol

        return read_machines(access_for(remote, options.config), ended)
    if space:
        return output.client_for(options, REMOTE_ANSWER_SECONDS).space_machines(ended)
    if factory is not None:
        return output.client_for(options, REMOTE_ANSWER_SECONDS).machines_of(factory, ended)
    return output.client_for(options).machines(ended)


def _only_machine(answer: Machines, name: str) -> Machines:
    if found := tuple(one for one in answer.machines if one.is_called(name)):
        return msgspec.structs.replace(answer, machines=found)
    missing = missing_hosts(answer, "") if isinstance(answer, SpaceMachines) else []
    raise CommandError(
        "machine.unknown",
        "; ".join((f"no machine called {clean(name)!r} was found", *missing)),
        "`vacnet machines --space` lists the machines, and --ended 20 adds some that have ended",
        exit_code=Exit.NO_INPUT,
    )


def _warn_if_truncated(answer: Machines, wanted: int, *, is_remote: bool) -> None:
    """Print a message if the factory may have more ended machines than it sent."""
    received = sum(machine.ended is not None for machine in answer.machines)
    if is_remote and received == REMOTE_ENDED_MAX < wanted:
        here = f"run `vacnet machines --ended {wanted}` on {answer.factory}"
        output.print_message(
            f"other factories report only their last {received} ended machines; for more, {here}"
        )
    elif received == ENDED_MAX:
        days = HISTORY_SECONDS_MAX // 86_400
        output.print_message(
            f"only the last {received} ended machines are shown; to count older ones, run `vacnet history "
            f"--since {days}d`"
        )


def space_history(client: Client, begin: float, end: float, by: str, *, json: bool) -> History:
    """Return how machines ended on all live factories, in no more detail than is shown."""
    until = int(min(end, time.time() + 1))
    hours = json or by in {"hour", "day"}
    factories = json or by == "factory"
    return client.space_history(int(begin), until, hours=hours, factories=factories)


# --- factories for other programs: `vacnet factories --format` ---------------------------------------------

ACL = "vacnet"
"""The name of the access list, for `http_access allow vacnet`."""


def prometheus_targets(state: SpaceState, port: int = 0) -> list[dict[str, object]]:
    """Return a target group for each factory, for Prometheus' `<file_sd_config>` and `<http_sd_config>`.

    The metrics are expected at `port`; 0 means the same port number as for gossip. Labels that begin with
    `__meta_` are for relabelling: Prometheus drops them afterwards.
    """
    return [
        {
            "targets": [format_address(host, port or number)],
            "labels": {
                "instance": factory.name,
                "space": state.space,
                "__meta_vacnet_state": factory.state,
                "__meta_vacnet_version": factory.version,
            },
        }
        for factory, (host, number) in _addresses(state)
    ]


def squid_lines(state: SpaceState) -> list[str]:
    """Return an access list for squid.conf (`acl NAME src`) with one address on each line.

    A factory that is known only by a name and was never heard from is left out, because Squid does not
    start if it cannot resolve a name.
    """
    lines = [f"# factories in space {clean(state.space)}, generated by `vacnet factories --format squid`"]
    seen = set()
    for factory, (host, _) in _addresses(state):
        net = _host_network(host)
        if net not in seen and (factory.state != Liveness.UNKNOWN or "/" in net):
            seen.add(net)
            # Squid documents comments only at the beginning of a line.
            lines += [f"# {clean(factory.name)}", f"acl {ACL} src {net}"]
    return lines


def without_address(state: SpaceState) -> list[str]:
    """Return the names of factories that have no known address, and whose name is not an address either."""
    with_address = {factory.name for factory, _ in _addresses(state)}
    return [
        factory.name
        for factory in by_name(state.factories)
        if factory.state != Liveness.DEPARTED and factory.name not in with_address
    ]


def _addresses(state: SpaceState) -> Iterator[tuple[FactoryState, tuple[str, int]]]:
    """Yield each factory that has not departed, with its address; sorted, so that the output is stable.

    The name stands in for an unknown address: that of this factory itself, or of a peer never heard from.
    """
    for factory in by_name(state.factories):
        port = state.gossip_port if factory.itself else 0
        address = parse_address(factory.address or factory.name, port or PORT_DEFAULT)
        if factory.state != Liveness.DEPARTED and address is not None:
            yield factory, address


def _host_network(host: str) -> str:
    """Return an address as a network of one host; a name is returned unchanged, for Squid to resolve."""
    try:
        address = ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return host
    return f"{address}/{address.max_prefixlen}"
