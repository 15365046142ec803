"""Finds what the settings need but this host does not have, for `vacnet config check` and `vacnet doctor`.

Nothing is changed, pulled or started. The checks use the same code as the start of a machine.
"""

from __future__ import annotations

import asyncio
import json
import os
import pwd
import stat
from collections.abc import Awaitable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from vacnet.accounting.benchmark import why_unscored
from vacnet.agent.constraints import why_too_large
from vacnet.cli.remote import resolve
from vacnet.config.model import Model, PipeSource, Place, Problem, Settings, Target
from vacnet.config.pipe import ParsedPipe, read_pipe
from vacnet.config.reader import HIDDEN, SECRET_FORMS
from vacnet.config.show import SECRET_NAME, effective
from vacnet.config.text import is_loopback, parse_address, parse_ip
from vacnet.decide.placement import factory_resources
from vacnet.drivers.apptainer.driver import find_program
from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.docker import driver as docker_driver
from vacnet.drivers.docker.pull import missing_images
from vacnet.drivers.host import check_directories, host_directories
from vacnet.drivers.libvirt import disks
from vacnet.drivers.libvirt import driver as libvirt_driver
from vacnet.drivers.libvirt.driver import LibvirtDriver
from vacnet.drivers.process import prepare
from vacnet.drivers.process.sandbox import check_mounts
from vacnet.factory.settings import how_to_close
from vacnet.fetch import http, image_checks, x509_proxy
from vacnet.fetch.credentials import CredentialSource
from vacnet.fetch.http import read_file
from vacnet.fetch.image_checks import inspect_image
from vacnet.fetch.user_data import is_local, local_path, read_local
from vacnet.machines import user_data
from vacnet.machines.driver import UnavailableError
from vacnet.machines.metadata_pages import SITE_BYTES_MAX
from vacnet.machines.spec import OWN_USER_MODELS, machine_name, machine_paths, split_node_name

_Found = TypeVar("_Found")


def missing_on_host(settings: Settings) -> tuple[Problem, ...]:
    """Return everything that this host lacks, with the setting that needs it and what to do."""
    problems = [problem for check in _CHECKS for problem in check(settings)]
    return tuple(sorted(problems, key=lambda problem: (problem.place.file, problem.place.line)))


def _missing(settings: Settings, key: str, words: str, place: Place | None = None) -> Problem:
    """Return a warning about a setting; `place` is where to add it if the files do not have it."""
    return Problem(settings.places.get(key) or place or Place("built-in"), key, words, fatal=False)


def _missing_of(target: Target, option: str, words: str) -> Problem:
    """Return a warning about an option of a target or, if `option` is empty, about the target itself."""
    place = target.places.get(option) or target.places.get(option.partition(".")[0])
    key = f"targets.{target.name}.{option}" if option else f"targets.{target.name}"
    return Problem(place or _place_of(target.origin), key, words, fatal=False)


def _place_of(text: str) -> Place:
    """Parse a place written as ``file:line``."""
    file, _, line = text.rpartition(":")
    return Place(file, int(line)) if line.isdecimal() else Place(text)


# --- names and users --------------------------------------------------------------------------------


def _machine_names(settings: Settings) -> Iterator[Problem]:
    """Check the names that the first and the last machine would get."""
    factory = settings.factory
    for number in (0, factory.processors):
        try:
            machine_name(factory.machine_name_pattern, *split_node_name(factory.name), number)
        except ValueError as error:
            pattern = "factory.machine_name_pattern"
            key = pattern if pattern in settings.places else "factory.name"
            yield _missing(settings, key, f"cannot start any machines: {error}")
            return


def _advertised_address(settings: Settings) -> Iterator[Problem]:
    """Resolve the advertised host name, as the factory does."""
    advertised = settings.space.advertise
    host = (parse_address(advertised) or ("", 0))[0]
    if not host or parse_ip(host):
        return
    found, why = resolve(advertised)
    if found and all(is_loopback(address) for address, _ in found):
        why = f"on this host it means {found[0][0]}; correct /etc/hosts, or write an IP address"
    if why:
        effect = "until this is fixed, others send to where this factory's datagrams come from"
        yield _missing(settings, "space.advertise", f"{host} is no address for other hosts: {why}; {effect}")


def _accounting(settings: Settings) -> Iterator[Problem]:
    if words := why_unscored(settings):
        yield _missing(settings, "accounting.spool", words)


def _process_user(settings: Settings) -> Iterator[Problem]:
    name = settings.process.process_user
    if not name or not any(target.machine_model in OWN_USER_MODELS for target in settings.targets):
        return
    try:
        pwd.getpwnam(name)
        prepare.choose_user(name)
    except KeyError:
        words = (
            f"this host has no user {name!r}; create it with `useradd --system --uid UID {name}` (the same "
            "UID on all hosts), or choose another user"
        )
        yield _missing(settings, "runtimes.process.process_user", words)
    except UnavailableError as error:
        yield _missing(settings, "runtimes.process.process_user", str(error))


# --- secrets ----------------------------------------------------------------------------------------

SECRET_FILES = frozenset({"key_file", "auth_file", "token_file", "user_data_proxy_key"})
"""Settings that name a file with a secret."""


def _open_secrets(settings: Settings) -> Iterator[Problem]:
    """Yield files with secrets that all users of this host can read, and so its process machines too."""
    for place, key in {place.file: (place, key) for place, key in _secrets(settings)}.values():
        if words := _why_open(Path(place.file)):
            yield Problem(place, key, words, fatal=False)


def _secrets(settings: Settings) -> Iterator[tuple[Place, str]]:
    """Yield the place of each secret, and the setting that contains it or names its file."""
    yield Place(f"{settings.files_directory}/{x509_proxy.KEY}"), "user_data_proxy_key"
    for row in effective(settings, settings.targets):
        if row.value == HIDDEN:
            yield _place_of(row.place), row.key
        elif row.key.rpartition(".")[2] in SECRET_FILES and (name := json.loads(row.value)):
            yield Place(name), row.key


def _why_open(path: Path) -> str:
    """Return what is wrong with the mode of a file that has a secret; empty if it is fine."""
    if not (remedy := how_to_close(path)):
        return ""
    mode = stat.S_IMODE(path.stat().st_mode)
    return (
        "every user on this host, and any machine that is a process, can read this secret "
        f"(mode {mode:04o}); run {remedy}"
    )


# --- targets and pipes ------------------------------------------------------------------------------


def _targets(settings: Settings) -> Iterator[Problem]:
    room = factory_resources(settings.factory)
    for target in settings.targets:
        if words := why_too_large(target, room):
            remedy = "ignore if other hosts are larger; otherwise lower the target's requirements"
            yield _missing_of(target, "", f"{words}; {remedy}")


def _pipes(settings: Settings) -> Iterator[Problem]:
    """Yield the problems in pipes that are files on this host; the factory reports those from the web."""
    for source in settings.pipes:
        reading = _read_local_pipe(source, settings)
        if reading.problem:
            place = source.places.get("vacuum_pipe_url", source.place)
            words = (
                f"{reading.problem}; until this is fixed, the factory keeps the targets it last got from "
                "this pipe"
            )
            yield Problem(place, f"pipes.{source.prefix}", words, fatal=False)
        yield from reading.quarantined
        yield from _credentials_of(reading.targets)


def _read_local_pipe(source: PipeSource, settings: Settings) -> ParsedPipe:
    """Read a pipe from a file on this host; a pipe from the web counts as empty."""
    try:
        path = http.parse_url(source.vacuum_pipe_url).path
    except UnavailableError as error:
        return ParsedPipe(problem=str(error))
    if path is None:
        return ParsedPipe()
    try:
        return read_pipe(source, read_file(path, settings.fetch.pipe_bytes_max, "pipe_bytes_max"), settings)
    except UnavailableError as error:
        return ParsedPipe(problem=f"{path}: {error}")


def _credentials_of(targets: Iterable[Target]) -> Iterator[Problem]:
    """Yield the credentials that machines of these targets would lack."""
    targets, source = tuple(targets), CredentialSource(HangSafeReader())
    for target, found in zip(targets, _at_once(map(source.check, targets)), strict=True):
        if words := found.missing:
            yield _missing_of(target, found.option, f"{words}; {_NO_START}")


_NO_START = "until this is fixed, this target's machines will not start here"


def _at_once(checks: Iterable[Awaitable[_Found]]) -> list[_Found]:
    """Run all checks at the same time, because many files may be on one server that hangs."""

    async def gather() -> list[_Found]:
        return await asyncio.gather(*checks)

    return asyncio.run(gather())


def _mounts(settings: Settings) -> Iterator[Problem]:
    files, no_sandbox = HangSafeReader(), ""
    targets = [target for target in settings.targets if target.mounts]
    if any(target.machine_model is Model.PROCESS for target in targets) and not any(_process_user(settings)):
        with suppress(UnavailableError):  # reported with the setting that is wrong
            state = Path(settings.state_directory)
            no_sandbox = asyncio.run(prepare.find_capabilities(settings.process, state)).no_sandbox_reason

    async def look(target: Target) -> str:
        try:
            await check_directories(target, files)
            if target.machine_model is Model.PROCESS:
                await files.run(f"{target.name}'s mounts", lambda: check_mounts(target, no_sandbox))
        except UnavailableError as error:
            return str(error)
        return _why_mounts_collide(target)

    for target, words in zip(targets, _at_once(map(look, targets)), strict=True):
        if words:
            yield _missing_of(target, "mounts", f"{words}; {_NO_START}")


def _why_mounts_collide(target: Target) -> str:
    """Return where two mounts have the same path in a machine: engines refuse that, or hide one of them."""
    places = [*(directory.inside for directory in host_directories(target)), *target.tmp_binds]
    if target.machine_model in (Model.DOCKER, Model.APPTAINER):
        places += ["/user_data", *machine_paths(target.machine_model, Path("/")).values()]
    twice = next((place for place in places if places.count(place) > 1), "")
    return twice and f"two directories would be mounted at {twice}; change the path of one in mounts"


def _user_data(settings: Settings) -> Iterator[Problem]:
    files = HangSafeReader()

    async def look(target: Target, option: str, name: str) -> str:
        place = f"{target.name}'s {option} {name}"
        try:
            return await files.run(place, lambda: _why_no_user_data(settings, target, option, name))
        except UnavailableError as error:
            return str(error)

    named = [
        (target, option, name)
        for target in settings.targets
        for option, name in _files_of(settings, target).items()
        if name and is_local(name)
    ]
    for (target, option, _), words in zip(named, _at_once(look(*one) for one in named), strict=True):
        if words:
            yield _missing_of(target, option, words)


def _files_of(settings: Settings, target: Target) -> dict[str, str]:
    """Return the files that make up a target's user_data, by option."""
    entries = {**settings.user_data_files, **target.user_data_files}
    return {
        "user_data": target.user_data,
        **{f"user_data_files.{name}": file for name, file in entries.items()},
    }


def _why_no_user_data(settings: Settings, target: Target, option: str, name: str) -> str:
    try:
        body = read_local(target, name, settings.fetch.user_data_bytes_max)
    except UnavailableError as error:
        return str(error)
    is_secret = SECRET_NAME.search(option.partition(".")[2]) or any(
        form.search(body.decode(errors="replace")) for form in SECRET_FORMS
    )
    if is_secret and (words := _why_open(local_path(target, name))):
        return words
    start = body[: user_data.PROGRAM_START_BYTES]
    if option != "user_data" or start.startswith(b"##user_data_"):  # a pattern: each machine fills it in
        return ""
    wrong = None
    if user_data.executes_user_data(target):
        wrong = user_data.why_no_program(name, start)
    elif target.machine_model in (Model.VM, Model.VM_RAW):
        wrong = user_data.why_ignored_by_cloud_init(name, start)
    return str(wrong or "")


# --- engines and images -----------------------------------------------------------------------------


def _docker(settings: Settings) -> Iterator[Problem]:
    targets = [target for target in settings.targets if target.machine_model is Model.DOCKER]
    if not targets:
        return
    if words := asyncio.run(docker_driver.why_no_engine(settings.docker)):
        yield _missing(settings, "runtimes.docker.socket", words, targets[0].places.get("machine_model"))
        return
    images = sorted({target.root_image for target in targets if target.root_image})
    missing = asyncio.run(missing_images(settings.docker, images))
    for target in targets:
        if target.root_image in missing:
            yield _missing_of(target, "root_image", missing[target.root_image])


def _apptainer(settings: Settings) -> Iterator[Problem]:
    targets = [target for target in settings.targets if target.machine_model is Model.APPTAINER]
    if not targets or any(_process_user(settings)):  # the user does not exist, so there is nothing to check
        return
    try:
        asyncio.run(find_program(prepare.choose_user(settings.process.process_user)))
    except UnavailableError as error:
        yield _missing_of(targets[0], "machine_model", str(error))


def _libvirt(settings: Settings) -> Iterator[Problem]:
    targets = [target for target in settings.targets if target.machine_model in LibvirtDriver.models]
    if targets and (words := asyncio.run(libvirt_driver.why_no_engine(settings.libvirt))):
        yield _missing(settings, "runtimes.libvirt.uri", words, targets[0].places.get("machine_model"))
    for target in targets:
        if words := _why_no_image(target):
            yield _missing_of(target, "root_image", words)
        if target.image_signing_dn and not image_checks.has_cryptography():
            yield _missing_of(target, "image_signing_dn", f"image_signing_dn {image_checks.NEEDS}")


def _why_no_image(target: Target) -> str:
    """Return what is wrong with an image file, or with an image address that is not secure."""
    name = target.root_image
    if name.startswith("docker://"):  # refused with the settings
        return ""
    if name and is_local(name):
        try:
            path = local_path(target, name)
            inspect_image(path)
        except UnavailableError as error:
            return f"{name}: {error}"
        # QEMU runs as another user only if vacnet is root; otherwise this user has just read the file.
        return "" if os.geteuid() else disks.why_unreadable(path) or disks.why_unreachable(path)
    if name.startswith("http://") and not (
        target.image_sha256 or target.image_sha512 or target.image_signing_dn
    ):
        return (
            f"{name} could be tampered with in transit; use https://, or set image_sha256, image_sha512 or "
            "image_signing_dn"
        )
    return ""


def _metadata_files(settings: Settings) -> Iterator[Problem]:
    for key in ("vendor_data_file", "root_public_key"):
        name = getattr(settings.metadata, key)
        try:
            if name:
                read_file(Path(name), SITE_BYTES_MAX)
        except UnavailableError as error:
            words = f"{name}: {error}; virtual machines will not get this file"
            yield _missing(settings, f"metadata.{key}", words)


_CHECKS = (
    _open_secrets,
    _machine_names,
    _advertised_address,
    _accounting,
    _process_user,
    _targets,
    _pipes,
    lambda settings: _credentials_of(settings.targets),
    _mounts,
    _user_data,
    _apptainer,
    _docker,
    _libvirt,
    _metadata_files,
)
