"""`vacnet doctor`: checks this host, its factory and its peers, and says how to fix what is wrong."""

from __future__ import annotations

import stat
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from msgspec.structs import replace

from vacnet import __version__
from vacnet.api.answers import Route
from vacnet.api.client import ClientError
from vacnet.api.conditions import Measure
from vacnet.api.space import FactoryFlag
from vacnet.api.status import Status
from vacnet.cli.app import FACTORY, LOCAL, FactoryOptions, RemoteOptions
from vacnet.cli.hosts.reach import connected, route_to
from vacnet.cli.key_encryption import clear_senders, unencrypted_keys
from vacnet.cli.output import client_for, print_table
from vacnet.command_errors import CommandError
from vacnet.config.file_problems import FileProblem
from vacnet.config.key_file import is_encrypting
from vacnet.config.site import Settings
from vacnet.console import health as console_health
from vacnet.console.doctor import Diagnosis, doctor_view, good, warning
from vacnet.console.health import Finding, Thresholds
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit
from vacnet.gossip.security import key_id
from vacnet.host.load_config import LoadedConfig, default_settings, load_config
from vacnet.problems import Problem
from vacnet.quantities import plural
from vacnet.site.ssh.messages import DOCTOR

if TYPE_CHECKING:
    from vacnet.console.peers import CheckedPeer


def doctor(*, factory: Annotated[str | None, FACTORY] = None, options: FactoryOptions = LOCAL) -> int:
    """Check this host, its factory and its peers, and explain how to fix each problem.

    The checks include the settings, the key, the disk, the clock and the ports. The
    factory does not have to be running. Run the command as root to check
    everything.

    The command does not change anything, but it does run each target's
    work_command. The exit code is 1 if something does not work, and 0 if there are
    only warnings.

    Example: vacnet doctor || vacnet doctor --json > for-a-colleague.json

    Args:
        factory: Check another host, using your own ssh login.
        options: Whom to ask and how to print.
    """
    if (route := _route(factory, options)) and not route.itself:
        with connected(route, options, ("doctor",)) as client:
            found = client.ask(DOCTOR, None, Diagnosis)
    else:
        with WaitingLine("checking the settings") as wait:
            found = Diagnosis.from_findings(diagnose(options, wait))
    print_table(found, doctor_view, options)
    return Exit.FAILED if found.count("bad") else Exit.OK


def _route(factory: str | None, options: FactoryOptions) -> Route | None:
    """Return how to reach a factory. One that is not known may be on a host that has failed to join."""
    if factory is None:
        return None
    try:
        return route_to(factory, options)
    except ClientError as error:
        if error.problem.code != "factory.unknown":
            raise
    return Route(factory="", hosts=(factory,))


def diagnose(
    options: FactoryOptions, on_step: Callable[[str], None] = lambda _step: None
) -> Iterator[Finding]:
    """Run all checks and yield their findings; `on_step` is called with the name of each step."""
    from vacnet.cli.checks import host, project, services  # late: they import the drivers
    from vacnet.cli.checks.engines.libvirt_ipv6 import diagnose_ipv6
    from vacnet.cli.checks.settings import host_problems

    loaded = load_config(options.config)
    yield from _check_settings(loaded, host_problems(loaded))
    yield from _check_key(loaded)
    settings = loaded.draft or default_settings(loaded.places)
    if settings is None:
        return
    on_step("checking the host")
    yield from host.check_host(host.InspectedHost(settings))
    if settings.in_cloud:
        on_step("checking the cloud")
        yield from project.check_project(settings, _factories_in_space(settings, options))
    else:
        yield from host.check_processes(settings)
        yield from services.diagnose_services(settings)
        yield from diagnose_ipv6(settings, _models(settings, options))
    on_step("checking the factory")
    yield from check_factory(settings, options)
    if loaded.settings is not None:
        on_step("checking the peers")
        yield from check_known_peers(loaded, options)


def _models(settings: Settings, options: FactoryOptions) -> set[str]:
    """Return the models of all targets. Only a running factory knows what its pipes contain."""
    own: set[str] = {target.machine_model for target in settings.targets}
    if not settings.pipes:
        return own
    try:
        return own | {target.model for target in client_for(options).space().targets}
    except ClientError:
        return own.union(*(pipe.allow_machine_models for pipe in settings.pipes))


def _factories_in_space(settings: Settings, options: FactoryOptions) -> set[str] | None:
    """Return the names of the factories that may have machines; None if no factory of the space can tell."""
    try:
        space = client_for(options).space()
    except ClientError:
        return None
    is_unsure = any(
        one.itself and {FactoryFlag.ISOLATED, FactoryFlag.SETTLING} & set(one.flags)
        for one in space.factories
    )
    return None if is_unsure or space.space != settings.space.name else {one.name for one in space.factories}


def _check_settings(loaded: LoadedConfig, on_host: Sequence[FileProblem]) -> Iterator[Finding]:
    # Ports and the key file's mode have their own checks.
    skipped = {"space.listen", "space.key_file"} if loaded.keys else {"space.listen"}
    if loaded.draft and any(target.traits.uses_sandbox for target in loaded.draft.targets):
        skipped.add("runtimes.process.sandbox")  # `check_processes` reports it
    on_host = [one for one in on_host if not one.code.startswith("private-")]  # see `diagnose_services`
    problems = (*loaded.problems, *(problem for problem in on_host if problem.key not in skipped))
    for problem in problems:
        where = f"{problem.place}: {problem.key}" if problem.key else str(problem.place)
        located = Problem(problem.code, problem.text, problem.remedy).about(where)
        yield Finding(Status.CRITICAL if problem.fatal else Status.WARNING, "settings", located)
    if not problems:
        yield good("settings.valid", f"no problems in {', '.join(loaded.files)}")


def _check_key(loaded: LoadedConfig) -> Iterator[Finding]:
    """Yield the ids of the keys, never the keys, who else can read the file, and what is unencrypted."""
    from vacnet.host.checks import check_secret  # late: it imports the record

    if not loaded.keys or loaded.settings is None:
        return
    path = Path(loaded.settings.space.key_file)
    if problem := check_secret(path):
        status = Status.CRITICAL if path.stat().st_mode & stat.S_IROTH else Status.WARNING
        yield Finding(status, "key", problem.about(str(path)))
    ids = ", ".join(key_id(key.secret).hex() for key in loaded.keys)
    encrypts = is_encrypting(loaded.keys)
    gossip = f"this host {'encrypts' if encrypts else 'does not encrypt'} its gossip"
    yield good("key.loaded", f"{path} has {plural(len(loaded.keys), 'key')}: {ids}; {gossip}")
    yield from (Finding(Status.WARNING, "key", problem) for _, problem in unencrypted_keys(loaded.keys))
    if encrypts and loaded.settings.vacquery.listen:
        text = (
            "the factory responds to Vac's queries, and these unencrypted replies contain the names of "
            "hosts and targets"
        )
        yield warning(
            "key.vacquery-clear", text, "if nothing sends these queries any more, remove [vacquery]"
        )


_CHECK_NAMES: Mapping[str, str] = {
    Measure.SILENT: "peers",
    Measure.DROPPED: "buffers",
    Measure.DISK_FREE: "disk",
}
"""Where the doctor lists a finding of `vacnet health`; all others are listed under `factory`."""


def check_factory(settings: Settings, options: FactoryOptions) -> Iterator[Finding]:
    """Yield the problems of this host's factory or, if it is not running, whether its ports are free."""
    client = client_for(options)
    try:
        health = client.health()
    except ClientError as error:
        is_usual = error.exit_code in (Exit.NO_DAEMON, Exit.NO_PERMISSION)
        yield Finding(Status.WARNING if is_usual else Status.CRITICAL, "factory", error.problem)
        if error.exit_code == Exit.NO_DAEMON:
            yield from check_ports(settings.space.listen)
        return
    state = Problem(f"factory.{health.state}", f"{health.factory} {health.version} is {health.state}")
    yield Finding(Status.CRITICAL if health.words else Status.OK, "factory", state)
    findings = console_health.judge(health, Thresholds()).findings
    for finding in findings:
        problem = finding.problem
        if finding.name == Measure.DROPPED:  # its own remedy is to run `vacnet doctor`
            remedy = (
                "if the other `buffers` line is a warning, fix that first; otherwise check this host's load"
            )
            problem = replace(problem, remedy=remedy)
        yield Finding(finding.status, _CHECK_NAMES.get(finding.name, "factory"), problem)
    if health.version != __version__:
        yield warning(
            "factory.other-version",
            f"the factory runs vacnet {health.version}, but this command is version {__version__}",
            "if vacnet was upgraded, restart the factory (machines keep running); otherwise use the `vacnet` "
            "command that was installed with the factory",
        )
    if in_clear := clear_senders(client.peers()):
        yield Finding(Status.WARNING, "key", in_clear)
    space = client.space()
    shown = {space.drain, *(str(finding.problem) for finding in findings)}
    yield from (warning("factory.warning", line, "") for line in space.warnings if line not in shown)


def check_ports(addresses: Sequence[str]) -> Iterator[Finding]:
    from vacnet.host.checks import check_port  # late: it imports the record

    for address in addresses:
        if problem := check_port(address):
            yield Finding(Status.CRITICAL, "sockets", problem.about("[space] listen"))
        else:
            yield good("sockets.free", f"{address} (UDP) is free")


def check_known_peers(loaded: LoadedConfig, options: FactoryOptions) -> Iterator[Finding]:
    """Yield whether each peer in the peers file answers, as `vacnet peers check` does."""
    if not loaded.peers:
        file = loaded.settings and loaded.settings.space.peers_file
        if all(problem.place.file != file for problem in loaded.problems):  # otherwise it may list some
            yield good(
                "peers.none",
                "the peers file lists no peers, so this factory can connect to others only if another host's "
                "peers file lists this host",
            )
        return
    from vacnet.cli.checks.peers import check_peers  # late: it needs the gossip protocol

    try:
        checked = check_peers(RemoteOptions(), options)
    except CommandError as error:
        yield Finding(Status.CRITICAL, "peers", error.problem)
    except OSError as error:  # without permission to read the key, the other findings are still useful
        where = f"{error.filename}: " if error.filename else ""
        remedy = "run `vacnet doctor` with sudo" if isinstance(error, PermissionError) else ""
        yield warning("peers.not-checked", f"peers cannot be checked: {where}{error.strerror}", remedy)
    else:
        yield from map(_peer_finding, checked.peers)


def _peer_finding(peer: CheckedPeer) -> Finding:
    is_heard = peer.round_trip_seconds is not None
    text = f"{peer.name} {f'responds as {peer.factory}' if is_heard else 'does not respond'}"
    if peer.away:
        return good("peers.away", f"{peer.name} is away")
    if peer.problem is None:
        return good("peers.answers", text)
    if peer.problem.code != "peer.no-answer":
        return Finding(Status.CRITICAL, "peers", peer.problem.about(text))
    remedy = peer.problem.remedy or "run `vacnet peers check` for likely causes"
    return Finding(Status.CRITICAL, "peers", replace(peer.problem, text=text, remedy=remedy))
