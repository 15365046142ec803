"""Finds what the settings need but this host does not have, for `vacnet config check` and `vacnet doctor`.

Nothing is changed, pulled or started. The checks use the same code as the start of a machine.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from msgspec.structs import replace

from vacnet.accounting.spool import check_benchmark
from vacnet.cli.checks.capabilities import capabilities_for, check_user
from vacnet.cli.checks.commands import check_commands
from vacnet.cli.checks.engines.libvirt_ipv6 import check_ipv6
from vacnet.cli.checks.engines.table import check_engines
from vacnet.cli.checks.environment_files import check_environment_file
from vacnet.cli.checks.gpus import check_gpus
from vacnet.cli.checks.isolation import check_isolation
from vacnet.cli.checks.mounts import check_mounts
from vacnet.cli.checks.old_wrappers import check_old_wrapper
from vacnet.cli.checks.options import check_options
from vacnet.cli.checks.places import at_target
from vacnet.cli.checks.programs import check_program
from vacnet.cli.checks.project import project_problems
from vacnet.cli.checks.queues import QueueChecks
from vacnet.cli.checks.reserve import check_reserve
from vacnet.cli.checks.secrets import check_secrets
from vacnet.cli.checks.services import check_services
from vacnet.cli.checks.shares import check_shares
from vacnet.cli.checks.stopping import check_stopping
from vacnet.cli.remote import resolve_peer
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.model import Target
from vacnet.config.pipe import ParsedPipe, read_pipe
from vacnet.config.reader import SECRET_FORMS
from vacnet.config.show import SECRET_NAME
from vacnet.config.site import PipeSource, Settings
from vacnet.config.text import is_loopback, parse_address, parse_ip
from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.gpus import find_gpus
from vacnet.drivers.libvirt import disks
from vacnet.drivers.openstack.images import PROJECT_IMAGE
from vacnet.drivers.process import prepare
from vacnet.fetch import http, image_checks
from vacnet.fetch.commands import NO_SHELL, why_not_runnable
from vacnet.fetch.credentials import CredentialSource
from vacnet.fetch.fetcher import tls_context
from vacnet.fetch.http import read_file
from vacnet.fetch.image_checks import inspect_image
from vacnet.fetch.user_data import is_local, local_path, read_local
from vacnet.fetch.writers import check_writers
from vacnet.gossip.constants import TARGETS_MAX
from vacnet.gossip.security import cipher_problem
from vacnet.host.checks import at_setting, check_number_of_targets, check_open_secret, startup_obstacles
from vacnet.host.load_config import LoadedConfig
from vacnet.host.settings import MORE_FILES, factory_resources
from vacnet.machines import user_data
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import has_launch
from vacnet.machines.metadata_pages import SITE_BYTES_MAX
from vacnet.machines.spec import BadNameError, machine_name, split_node_name
from vacnet.problems import Problem, with_effect
from vacnet.quantities import plural
from vacnet.view.reasons import why_too_large

T = TypeVar("T")


def host_problems(loaded: LoadedConfig) -> tuple[FileProblem, ...]:
    """Return what would prevent a start on this host, then what else it lacks in the order of the files."""
    obstacles = startup_obstacles(loaded.settings) if loaded.settings else ()
    checks = _CHECKS + (_PROJECT_CHECKS if loaded.draft and loaded.draft.in_cloud else _HOST_CHECKS)
    missing = [problem for check in checks for problem in check(loaded.draft)] if loaded.draft else []
    missing += _open_settings(loaded)
    if loaded.settings:  # in a draft, an option may only seem useless because another one is invalid
        missing += check_options(loaded.settings, _known_targets(loaded.settings))
    if loaded.settings and any(key.encrypts for key in loaded.keys) and (lack := cipher_problem()):
        missing.append(FileProblem.at(Place(loaded.settings.space.key_file), "", lack, fatal=True))
    return (*obstacles, *sorted(missing, key=lambda problem: (problem.place.file, problem.place.line)))


def start_problems(settings: Settings) -> Iterator[FileProblem]:
    """Yield what this host lacks to start machines of the targets. No queue is asked."""
    engines = (_check_mounts, _check_programs, check_engines)
    on_host = (_process_users, _check_targets, check_services, *engines)
    for check in (_user_data, _check_images, *(_PROJECT_CHECKS if settings.in_cloud else on_host)):
        yield from check(settings)
    yield from _check_credentials(settings.targets)
    yield from _check_commands(settings.targets)


_NO_START = "this target's machines will not start here"


def _gather(checks: Iterable[Awaitable[T]]) -> list[T]:
    """Run all checks at the same time, because many files may be on one server that hangs."""

    async def gather() -> list[T]:
        tasks = [asyncio.ensure_future(check) for check in checks]
        # Wait for all, also after Ctrl-C: `asyncio.run` hangs if it ends while a command is starting.
        await asyncio.gather(*tasks, return_exceptions=True)
        return [task.result() for task in tasks]

    return asyncio.run(gather())


# --- names and users --------------------------------------------------------------------------------


def _machine_names(settings: Settings) -> Iterator[FileProblem]:
    """Check the names that the first and the last machine would get."""
    factory = settings.factory
    for number in (0, factory.processors):
        try:
            machine_name(factory.machine_name_pattern, *split_node_name(factory.name), number)
        except BadNameError as error:
            pattern = "factory.machine_name_pattern"
            key = pattern if pattern in settings.places else "factory.name"
            yield at_setting(settings, key, error.problem.about("cannot start any machines"))
            return


def _number_of_targets(settings: Settings) -> Iterator[FileProblem]:
    for problem in check_number_of_targets(settings.targets):
        yield at_target(settings.targets[TARGETS_MAX], "", problem)


def _advertised_address(settings: Settings) -> Iterator[FileProblem]:
    """Resolve the advertised host name, as the factory does."""
    advertised = settings.space.advertise
    host = (parse_address(advertised) or ("", 0))[0]
    if not host or parse_ip(host):
        return
    found, problem = resolve_peer(advertised)
    if found and all(is_loopback(address) for address, _ in found):
        remedy = "correct /etc/hosts, or use an IP address"
        problem = Problem("advertise.loopback", f"on this host it resolves to {found[0][0]}", remedy)
    if problem:
        problem = with_effect(problem, "other hosts reply to the source address of this factory's datagrams")
        yield at_setting(
            settings, "space.advertise", problem.about(f"other hosts cannot use the address {host}")
        )


def _check_ca_file(settings: Settings) -> Iterator[FileProblem]:
    try:
        if settings.fetch.ca_file:
            tls_context(settings.fetch.ca_file)
    except UnavailableError as error:
        yield at_setting(settings, "fetch.ca_file", error.problem)


def _check_accounting(settings: Settings) -> Iterator[FileProblem]:
    if problem := check_benchmark(settings):
        yield at_setting(settings, "accounting.spool", problem)


def _process_users(settings: Settings) -> Iterator[FileProblem]:
    targets = [target for target in settings.targets if target.traits.runs_as_process_user]
    name = settings.process.process_user
    if name and not all(target.process_user for target in targets) and (problem := check_user(name)):
        yield at_setting(settings, "runtimes.process.process_user", problem)
    for target in targets:
        if target.process_user and (problem := check_user(target.process_user, is_own=True)):
            yield at_target(target, "process_user", with_effect(problem, _NO_START))


# --- who can change the settings --------------------------------------------------------------------


def _open_settings(loaded: LoadedConfig) -> Iterable[FileProblem]:
    """Return each cause once for which others can change the settings, and so name any command."""
    trusted = {0, os.geteuid()}
    with suppress(OSError):  # root may be checking a factory that runs as another user
        trusted.add(loaded.places.state_directory.stat().st_uid)
    found: dict[Problem, FileProblem] = {}
    for path in (*map(Path, loaded.files), loaded.places.config / MORE_FILES):
        with suppress(OSError):  # what cannot be read is reported as that
            if problem := check_writers(path, "settings.open", trusted):
                found.setdefault(problem, FileProblem.at(Place(str(path)), "", problem, fatal=False))
    return found.values()


# --- targets and pipes ------------------------------------------------------------------------------


def _check_targets(settings: Settings) -> Iterator[FileProblem]:
    room = factory_resources(settings.factory)
    for target in settings.targets:
        if text := why_too_large(target, room):
            remedy = "ignore this if other hosts are larger; otherwise lower the target's requirements"
            if settings.factory.gpus < target.gpus <= (cards := len(find_gpus().cards)):
                # A push shows only the text.
                text += f", although the host has {plural(cards, 'GPU')} (`gpus` in [factory] offers them)"
                remedy = f"set gpus = {cards} there"
            yield at_target(target, "", Problem("target.too-large", text, remedy))


def _check_pinning(settings: Settings) -> Iterator[FileProblem]:
    """Check that machines would not crowd on the few CPUs to which an admin has confined the factory."""
    own = len(os.sched_getaffinity(0))
    if settings.factory.pin_processors and own < min(settings.factory.processors, os.cpu_count() or 0):
        text = f"a factory started from here would pin all machines to only {plural(own, 'CPU')}"
        remedy = "allow more CPUs (CPUAffinity, taskset), lower processors, or turn pin_processors off"
        yield at_setting(settings, "factory.pin_processors", Problem("pinning.few-cpus", text, remedy))


def _check_pipes(settings: Settings) -> Iterator[FileProblem]:
    """Yield the problems in pipes that are files on this host; the factory reports those from the web."""
    for source in settings.pipes:
        pipe = _read_local_pipe(source, settings)
        if pipe.error:
            place = source.places.get("vacuum_pipe_url", source.place)
            problem = with_effect(pipe.error, "the factory keeps the targets it last got from this pipe")
            yield FileProblem.at(place, f"pipes.{source.prefix}", problem, fatal=False)
        yield from pipe.quarantined
        yield from _check_sources(pipe.targets, settings)


def _check_project(settings: Settings) -> Iterator[FileProblem]:
    return project_problems(settings, _known_targets(settings), at_target)


def _known_targets(settings: Settings) -> tuple[Target, ...]:
    of_pipes = (target for pipe in settings.pipes for target in _read_local_pipe(pipe, settings).targets)
    return (*settings.targets, *of_pipes)


def _read_local_pipe(source: PipeSource, settings: Settings) -> ParsedPipe:
    """Read a pipe from a file on this host; a pipe from the web counts as empty."""
    try:
        path = http.parse_url(source.vacuum_pipe_url).path
    except UnavailableError as error:
        return ParsedPipe(error=error.problem)
    if path is None:
        return ParsedPipe()
    try:
        return read_pipe(source, read_file(path, settings.fetch.pipe_bytes_max, "pipe_bytes_max"), settings)
    except UnavailableError as error:
        return ParsedPipe(error=error.problem.about(str(path)))


def _check_sources(targets: tuple[Target, ...], settings: Settings) -> Iterator[FileProblem]:
    yield from _check_credentials(targets)
    yield from _check_commands(targets)
    counted = [_with_process_settings(target, settings) for target in targets if target.has_count]
    yield from _check_queues(counted, settings.fetch.ca_file)


def _with_process_settings(target: Target, settings: Settings) -> Target:
    used = target.process_settings(settings.process)
    return replace(target, process_user=used.process_user, sandbox=used.sandbox)


def _check_commands(targets: tuple[Target, ...]) -> Iterator[FileProblem]:
    """Yield the programs that could not be run. None is run here: a prolog would register something."""
    effects = {"prolog_command": _NO_START, "epilog_command": "epilogs fail", "health_command": _NO_START}
    for target in targets:
        for option, effect in effects.items():
            if problem := _check_command(getattr(target, option), effect):
                yield at_target(target, option, problem)


def _check_health_command(settings: Settings) -> Iterator[FileProblem]:
    if problem := _check_command(settings.factory.health_command, "no workers start"):
        yield at_setting(settings, "factory.health_command", problem)


def _check_alert_command(settings: Settings) -> Iterator[FileProblem]:
    if problem := _check_command(settings.factory.alert_command, "this host sends no alerts"):
        yield at_setting(settings, "factory.alert_command", problem)


def _check_command(line: str, effect: str) -> Problem | None:
    problem = why_not_runnable(line) if line else None
    return with_effect(problem, effect) if problem and problem.code != NO_SHELL else problem


def _check_queues(targets: list[Target], ca_file: str) -> Iterator[FileProblem]:
    checks = QueueChecks(ca_file)
    for target, found in zip(targets, _gather(map(checks.check, targets)), strict=True):
        yield from (at_target(target, option, problem) for option, problem in found)
    for target, problem in asyncio.run(checks.find_uncounted(targets)):
        yield at_target(target, "queue", problem)


def _check_credentials(targets: tuple[Target, ...]) -> Iterator[FileProblem]:
    """Yield the credentials that machines of these targets would lack."""
    source = CredentialSource(HangSafeReader())
    for target, found in zip(targets, _gather(map(source.check, targets)), strict=True):
        if problem := found.error:
            yield at_target(target, found.option, with_effect(problem, _NO_START))


def _offers_to_processes(settings: Settings, targets: list[Target]) -> dict[str, prepare.Capabilities | None]:
    processes = (target for target in targets if target.traits.uses_sandbox)
    return {target.name: capabilities_for(settings, target) for target in processes}


def _check_mounts(settings: Settings) -> Iterator[FileProblem]:
    targets = [target for target in settings.targets if target.mounts]
    files = HangSafeReader()
    offers = _offers_to_processes(settings, targets)
    checks = (check_mounts(one, offers.get(one.name), files, settings.docker) for one in targets)
    for target, found in zip(targets, _gather(checks), strict=True):
        yield from (at_target(target, "mounts", problem) for problem in found)


def _check_programs(settings: Settings) -> Iterator[FileProblem]:
    targets = list(filter(has_launch, settings.targets))
    offers = _offers_to_processes(settings, targets)
    state = Path(settings.state_directory)
    checks = (check_program(one, offers.get(one.name), state) for one in targets)
    for target, found in zip(targets, _gather(checks), strict=True):
        yield from (at_target(target, option, problem) for option, problem in found)


def _check_stopping(settings: Settings) -> Iterator[FileProblem]:
    targets = list(filter(has_launch, settings.targets))
    for target, found in zip(targets, _gather(map(check_stopping, targets)), strict=True):
        yield from (at_target(target, "command", problem) for problem in found)


def _check_environment_files(settings: Settings) -> Iterator[FileProblem]:
    found = _gather(check_environment_file(one) for one in settings.targets if one.environment_file)
    yield from dict.fromkeys(problem for problems in found for problem in problems)


def _user_data(settings: Settings) -> Iterator[FileProblem]:
    files = HangSafeReader()

    async def check(target: Target, option: str, name: str) -> FileProblem | None:
        place = f"{target.name}'s {option} {name}"
        try:
            problem = await files.run(place, lambda: _check_user_data(settings, target, option, name))
        except UnavailableError as error:
            problem = error.problem
        return at_target(target, option, problem) if problem else None

    checks = [
        check(target, option, name)
        for target in settings.targets
        for option, name in _user_data_files(settings, target).items()
        if name and is_local(name)
    ]
    yield from filter(None, _gather(checks))


def _user_data_files(settings: Settings, target: Target) -> dict[str, str]:
    """Return the files that make up a target's user_data, by option."""
    entries = {**settings.user_data_files, **target.user_data_files}
    return {
        "user_data": target.user_data,
        **{f"user_data_files.{name}": file for name, file in entries.items()},
    }


def _check_user_data(settings: Settings, target: Target, option: str, name: str) -> Problem | None:
    """Check one file of a target's user_data; raise UnavailableError if it cannot be read."""
    body = read_local(target, name, settings.fetch.user_data_bytes_max)
    is_secret = SECRET_NAME.search(option.partition(".")[2]) or any(
        form.search(body.decode(errors="replace")) for form in SECRET_FORMS
    )
    if is_secret and (problem := check_open_secret(local_path(target, name))):
        return problem
    start = body[: user_data.PROGRAM_START_BYTES]
    if option != "user_data" or start.startswith(b"##user_data_"):  # a pattern: each machine fills it in
        return None
    if user_data.executes_user_data(target):
        return user_data.why_no_program(name, start) or check_old_wrapper(local_path(target, name), body)
    if target.traits.runs_cloud_init:
        return user_data.why_ignored_by_cloud_init(name, start)
    return None


# --- images -----------------------------------------------------------------------------------------


def _check_images(settings: Settings) -> Iterator[FileProblem]:
    for target in (one for one in settings.targets if one.traits.has_disk_image):
        if problem := _check_image(target, settings):
            yield at_target(target, "root_image", problem)
        if target.image_signing_dn and (problem := image_checks.check_cryptography("image_signing_dn")):
            yield at_target(target, "image_signing_dn", problem)


def _check_image(target: Target, settings: Settings) -> Problem | None:
    """Return what is wrong with an image file, or with an image address that is not secure."""
    name = target.root_image
    is_project = settings.in_cloud
    if name.startswith(("docker://", PROJECT_IMAGE) if is_project else "docker://"):  # checked elsewhere
        return None
    if name and is_local(name):
        try:
            path = local_path(target, name)
            inspect_image(path)
        except UnavailableError as error:
            return error.problem.about(name)
        # QEMU runs as another user only if vacnet is root; otherwise this user has just read the file.
        return (
            None
            if is_project or os.geteuid()
            else disks.find_unreadable(path) or disks.find_unreachable(path)
        )
    is_verified = target.image_sha256 or target.image_sha512 or target.image_signing_dn
    if name.startswith("http://") and not is_verified:
        remedy = "use https://, or set image_sha256, image_sha512 or image_signing_dn"
        return Problem("image.insecure", f"{name} could be tampered with in transit", remedy)
    return None


def _metadata_files(settings: Settings) -> Iterator[FileProblem]:
    for key in ("vendor_data_file", "root_public_key"):
        name = getattr(settings.metadata, key)
        try:
            if name:
                read_file(Path(name), SITE_BYTES_MAX)
        except UnavailableError as error:
            problem = with_effect(error.problem.about(name), "virtual machines will not get this file")
            yield at_setting(settings, f"metadata.{key}", problem)


_Checks = tuple[Callable[[Settings], Iterator[FileProblem]], ...]
_CHECKS: _Checks = (
    check_secrets,
    _check_alert_command,
    _machine_names,
    _number_of_targets,
    _advertised_address,
    _check_accounting,
    _check_ca_file,
    check_reserve,
    check_shares,
    check_commands,
    _check_stopping,
    _check_pipes,
    lambda settings: _check_sources(settings.targets, settings),
    _user_data,
    _check_environment_files,
    _check_images,
    _metadata_files,
)
_HOST_CHECKS: _Checks = (
    _process_users,
    _check_targets,
    _check_pinning,
    _check_health_command,
    check_gpus,
    check_isolation,
    check_services,
    _check_mounts,
    _check_programs,
    check_engines,
    check_ipv6,
)
"""For a factory whose machines run on this host."""
_PROJECT_CHECKS: _Checks = (_check_project,)
