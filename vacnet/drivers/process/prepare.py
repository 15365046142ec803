"""Prepares everything that a machine needs before its supervisor starts.

The first part finds out what this host offers: a user for payloads, cgroups and a sandbox. The second part
prepares a machine: its program, its folders and its plan. The plan is written before anything else is
created, so that an interrupted start can be found and cleaned up. After a crash, every step can be repeated.

Sources: bwrap(1), setpriv(1).
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import pwd
import shlex
import shutil
from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.config.engines import Model
from vacnet.config.libraries.recognise import needs_safe_moment
from vacnet.config.model import Target
from vacnet.config.sections import ProcessSettings
from vacnet.disk import write_atomically
from vacnet.drivers.base import HangSafeReader, payload_variables
from vacnet.drivers.file_copies import COPIES, with_copies
from vacnet.drivers.gpus import NONE_VISIBLE
from vacnet.drivers.host import host_mounts, permits
from vacnet.drivers.process import limits, processes
from vacnet.drivers.process.gpus import gpu_access
from vacnet.drivers.process.layer import Layer
from vacnet.drivers.process.leaving import signal_number
from vacnet.drivers.process.limits import SCRATCH, SYSTEM, TMP, UNPACKED, WRITABLE
from vacnet.drivers.process.names import Account, find_shell, look_up
from vacnet.drivers.process.ordinary import LOCALE, account_inside, ordinary_layer
from vacnet.drivers.process.plan import Plan, PrivatePlan, ServicesPlan, User
from vacnet.drivers.process.program import MachineView, find_program
from vacnet.drivers.process.sandbox import (
    NAME_SPACES,
    NOT_INSTALLED,
    TURNED_OFF,
    check_mounts,
    check_own_token,
    find_unlistable,
    missing_sandbox,
    sandbox_arguments,
    sandbox_remedy,
)
from vacnet.drivers.process.services.planning import plan_services, services_layer
from vacnet.drivers.process.site_files import NOTHING_KEPT, KeptFiles
from vacnet.machines.directory import remove
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import NO_LAUNCH, SYSTEM_PATH, Launch, public_command
from vacnet.machines.spec import CONSOLE, CREDENTIALS, MACHINEFEATURES, TOKEN, USER_DATA, Spec
from vacnet.paths import exists
from vacnet.problems import Problem

# --- what this host offers ------------------------------------------------------------------------

PROBE_SECONDS = 10.0


class Capabilities(msgspec.Struct, frozen=True):
    """What this host offers for running machines."""

    user: User | None
    trees: tuple[limits.Tree, ...]
    bwrap: str
    """The path of bwrap, or empty if there is no sandbox."""
    no_sandbox_reason: str
    state_directory: Path
    account: Account = Account()
    """That of `user`, or of the factory's user."""

    @property
    def user_name(self) -> str:
        return self.account.name

    @property
    def controllers(self) -> frozenset[str]:
        """The cgroup controllers that we can use."""
        return frozenset[str]().union(*(tree.controllers for tree in self.trees))

    @property
    def limited(self) -> list[str]:
        """The controllers with which cgroups limit machines."""
        return sorted(self.controllers & set(limits.CONTROLLERS))

    def view_of(self, target: Target) -> MachineView:
        return MachineView(target, self.user, self.state_directory, sandboxed=bool(self.bwrap))

    def describe(self) -> tuple[str | Problem, str | Problem, str | Problem]:
        """Describe user, cgroups and sandbox for an admin. What is missing is a problem."""
        no_cgroup = Problem(
            "cgroup.missing",
            "no cgroup is writable, so machines can exceed their share of the processors (at low priority), "
            "and memory limits rely on periodic checks",
        )
        return (
            f"user: {self.user_name}" if self.user else "user: the factory's own",
            f"limited by cgroups: {', '.join(self.limited)}" if self.limited else no_cgroup,
            f"sandbox: {self.bwrap}" if self.bwrap else missing_sandbox(self.no_sandbox_reason),
        )


async def find_capabilities(settings: ProcessSettings, state_directory: Path) -> Capabilities:
    """Find out what this host offers for running machines.

    Raises:
        UnavailableError: an admin has to fix something first. The message says what.
    """
    user = choose_user(settings.process_user)
    reason = TURNED_OFF
    if settings.sandbox != "none":
        reason = await _try_sandbox(user)
    if reason and settings.sandbox == "bwrap":
        text = f"sandbox is 'bwrap', but {reason}"
        remedy = f"{sandbox_remedy(reason)}, or set sandbox to 'auto' or 'none'"
        raise UnavailableError("sandbox.required", text, remedy)
    bwrap = "" if reason else shutil.which("bwrap") or ""
    trees = await asyncio.to_thread(limits.cgroup_trees)
    found = Capabilities(user, trees, bwrap, reason, state_directory, await asyncio.to_thread(look_up, user))
    if bwrap:
        await _check_listable(found, state_directory, find_unlistable(user, state_directory, ()))
    return found


async def check_mount_points(target: Target, found: Capabilities, files: HangSafeReader) -> None:
    """Check that the sandbox can mount a target's directories.

    Raises:
        UnavailableError: it cannot. The message says what to do.
    """
    points = [Path(mount.inside) for mount in host_mounts(target)] if found.bwrap else []
    for point in points:
        find = partial(find_unlistable, found.user, point, (found.state_directory, *points))
        await _check_listable(found, point, await files.run(f"{point} in this target's mounts", find))


async def _check_listable(found: Capabilities, point: Path, folders: list[Path]) -> None:
    """Try whether bwrap gets past folders that cannot be listed: version 0.8 does, and 0.12 does not.

    Raises:
        UnavailableError: it does not.
    """
    for folder in folders:
        trial = [found.bwrap, "--ro-bind", "/", "/", "--dir", f"{folder}/.", "--", _true()]
        if await try_command(trial, found.user):
            raise UnavailableError(
                "sandbox.cannot-list",
                "the sandbox cannot be set up, because the machines' user has no permission to list "
                f"{folder}, which is above {point}",
                f"run `chmod a+r {shlex.quote(str(folder))}`, or use a directory elsewhere",
            )


def _true() -> str:
    return shutil.which("true") or "/bin/true"


def choose_user(process_user: str) -> User | None:
    """Return the user that payloads run as, or None for the factory's own user if that is not root.

    Raises:
        UnavailableError: the factory runs as root and `process_user` is not a suitable user.
    """
    if os.geteuid() != 0:
        return None
    if not process_user:
        raise UnavailableError(
            "process-user.not-set",
            "process_user is not set, but this factory runs as root and must run processes and "
            "Apptainer containers as another user",
            "set process_user to an unprivileged user on this host (`useradd --system vacnet-process` "
            "creates one)",
        )
    return find_user(process_user)


def check_own_user(process_user: str) -> None:
    """Check that this factory can run machines as a target's own `process_user`, if it has one.

    Raises:
        UnavailableError: it cannot, and they would run as the factory's user without anybody noticing.
    """
    if process_user and os.geteuid() not in {0, find_user(process_user)["uid"]}:
        raise UnavailableError(
            "process-user.needs-root",
            f"process_user is {process_user!r}, but only a factory that runs as root can change the user",
            "run the factory as root, or remove process_user from the target",
        )


def find_user(process_user: str) -> User:
    """Look up the user for payloads.

    Raises:
        UnavailableError: there is no such user, or it is root.
    """
    try:
        entry = pwd.getpwnam(process_user)
    except KeyError:
        raise UnavailableError(
            "process-user.unknown",
            f"process_user is {process_user!r}, but this host has no such user",
            f"create the user with `useradd --system {shlex.quote(process_user)}`, or choose another",
        ) from None
    if entry.pw_uid == 0:
        text = f"process_user is {process_user!r}, but machines must not run as root (uid 0)"
        raise UnavailableError("process-user.root", text, "choose an unprivileged user")
    groups = [group for group in os.getgrouplist(entry.pw_name, entry.pw_gid) if group != 0]
    return {"uid": entry.pw_uid, "gid": entry.pw_gid, "groups": groups}


def check_reach(user: User | None, directory: Path) -> None:
    """Check that the payload's user can enter every folder on the path to a machine's directory.

    Raises:
        UnavailableError: it cannot. The message names the first such folder.
    """
    if user is None:
        return
    for folder in (*reversed(directory.parents), directory):
        if not permits(folder.stat(), user["uid"], (user["gid"], *user["groups"]), os.X_OK):
            name = look_up(user).name
            raise UnavailableError(
                "process-user.cannot-enter",
                f"the user {name} (process_user) cannot enter {folder}, which is a parent directory of "
                f"{directory}",
                f"run `chmod a+x {shlex.quote(str(folder))}`",
            )


async def _try_sandbox(user: User | None) -> str:
    """Try bwrap as the payload's user. Return an empty string, or why it cannot be used."""
    bwrap = shutil.which("bwrap")
    if bwrap is None:
        return NOT_INSTALLED
    arguments = [*NAME_SPACES, "--ro-bind", "/", "/", "--dev", "/dev", "--proc", "/proc", "--tmpfs", "/tmp"]  # noqa: S108 (the sandbox's own)
    trial = partial(try_command, [bwrap, *arguments, "--", _true()], user)
    reason = await trial()
    # bwrap fails if the host unmounts something at that moment, and this answer is kept until a restart.
    return await trial() if "remount" in reason else reason


async def try_command(command: list[str], user: User | None) -> str:
    """Run a command as the payload's user. Return an empty string, or why it failed."""
    running = await asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.PIPE,
        user=user["uid"] if user else None,
        group=user["gid"] if user else None,
        extra_groups=user["groups"] if user else None,
        # Workers of that user can trace it, and in `vacnet exec` we have an admin's terminal and variables.
        start_new_session=True,
        env={"PATH": os.environ.get("PATH", os.defpath)},
    )
    try:
        async with asyncio.timeout(PROBE_SECONDS):
            _, stderr = await running.communicate()
    except TimeoutError:
        running.kill()
        await running.wait()
        return f"{command[0]} took more than {PROBE_SECONDS:.0f} s; the host may be overloaded"
    # Programs start their error messages with their own name, so we do not add it.
    why = stderr.decode(errors="replace").strip() or f"{command[0]} ended with exit code {running.returncode}"
    return "" if running.returncode == 0 else why


# --- one machine ----------------------------------------------------------------------------------

NICENESS = 10
"""The priority (nice(2)) of payloads without a CPU limit, so that the host's own work goes first."""


class Command(msgspec.Struct, frozen=True, kw_only=True):
    """What a supervisor runs for a machine."""

    engine: str = "process"
    arguments: list[str]
    environment: dict[str, str]
    sandboxed: bool = False
    forwards: bool = False
    folders: list[Path] = msgspec.field(default_factory=list)
    """Folders to create in addition to `WRITABLE`."""
    layer: Layer = Layer()
    services: ServicesPlan | None = None
    private: PrivatePlan | None = None
    stop_signal: str = ""
    """That of the image."""


def prepare(spec: Spec, capabilities: Capabilities, command: Command) -> Plan:
    """Create everything that the machine's supervisor needs, and return its plan.

    Raises:
        OSError: a file, folder or cgroup could not be created. The error names the path.
    """
    paths = limits.cgroup_folders(capabilities.trees, spec.owner, capabilities.state_directory, spec.id)
    user = capabilities.user and _restrict_access(capabilities.user, spec.directory)
    plan = plan_of(spec, replace(capabilities, user=user), command, paths)
    _write_plan(spec.directory, plan, command.private)
    _make_folders(spec.directory, user, command.folders)
    command.layer.create(user)
    limits.make_cgroups(capabilities.trees, paths, spec.processors, spec.memory_bytes)
    return plan


def build_command(
    spec: Spec,
    capabilities: Capabilities,
    launch: Launch = NO_LAUNCH,
    *,
    offers_gpus: bool = False,
    keeps_home: bool = False,
    kept: KeptFiles = NOTHING_KEPT,
) -> Command:
    """Return the command of a plain process. If the factory `offers_gpus`, only their machines may use them.

    Raises:
        StartFailedError: its program cannot be executed.
    """
    # The sandbox has the machine's folders at their real paths, and may hide a symbolic link to them.
    spec = replace(spec, directory=spec.directory.resolve())
    target = spec.target
    bwrap = capabilities.bwrap
    check_mounts(target, capabilities.no_sandbox_reason)
    check_own_token(spec, capabilities.no_sandbox_reason)
    view = capabilities.view_of(target)
    state = capabilities.state_directory
    program = view.find_command(launch) or [
        str(find_program(target.container_command, spec.directory / USER_DATA))
    ]
    home = launch.variables.get("HOME", str(spec.directory / SCRATCH))
    on_host = capabilities.account
    account = account_inside(on_host, on_host.home if keeps_home else home) if bwrap else on_host
    devices, own_gpus = gpu_access(spec.gpus, capabilities.user, sandboxed=bool(bwrap))
    gpu_variables = own_gpus or (NONE_VISIBLE if offers_gpus and not bwrap else {})
    used = program[0], launch.directory, kept.settings_directory
    layer = devices + ordinary_layer(spec, view, account, used) + kept.layer if bwrap else Layer()
    layer = services_layer(spec) + layer
    inside = with_copies(spec, kept.copies)

    def in_sandbox(directory: str, *more: str) -> list[str]:
        return sandbox_arguments(bwrap, inside, state, directory, [*more, *layer.arguments]) if bwrap else []

    command = Command(
        arguments=[*in_sandbox(target.working_directory), *(public_command(target) or program)],
        environment=environment(spec, account.name, sandboxed=bool(bwrap)) | gpu_variables,
        sandboxed=bool(bwrap),
        layer=layer,
        services=plan_services(spec, view.user, capabilities.no_sandbox_reason, partial(in_sandbox, "")),
    )
    if launch is NO_LAUNCH:
        return command
    private: PrivatePlan = {
        "arguments": [*in_sandbox(launch.directory), *program],
        "environment": {
            **command.environment,
            **launch.variables,
            **payload_variables(spec, Model.PROCESS),
            **own_gpus,
        },
        "directory": "" if bwrap else launch.directory,
    }
    return replace(command, private=private)


def plan_of(spec: Spec, capabilities: Capabilities, command: Command, paths: list[str]) -> Plan:
    """Return the plan of a machine. `paths` are its cgroup paths."""
    directory = spec.directory
    plan: Plan = {
        "machine": spec.id,
        "engine": command.engine,
        "labels": spec.labels(),
        "directory": str(directory),
        "arguments": command.arguments,
        "environment": command.environment,
        "scratch": str(directory / SCRATCH),
        "console": str(directory / CONSOLE),
        "user": capabilities.user,
        "cgroups": paths,
        "sandboxed": command.sandboxed,
        "forwards": command.forwards,
        "disk_bytes": spec.disk_bytes,
        "memory_bytes": spec.memory_bytes,
        "niceness": 0 if "cpu" in capabilities.controllers else NICENESS,
        "cpus": list(spec.cpus),
        "stop_signal": signal_number(spec.target.stop_signal or command.stop_signal),
        "one_signal": spec.target.gets_one_signal,
        "safe_moment": needs_safe_moment(spec.target),
    }
    if command.services:
        plan["services"] = command.services
    return plan


def environment(spec: Spec, user_name: str, *, sandboxed: bool) -> dict[str, str]:
    """Return the complete environment of a payload. It contains nothing from the factory's environment."""
    directory = spec.directory
    return {
        "PATH": SYSTEM_PATH,
        "HOME": str(directory / SCRATCH),
        "TMPDIR": "/tmp" if sandboxed else str(directory / TMP),  # noqa: S108 (the sandbox's own)
        **payload_variables(spec, Model.PROCESS),
        "HOSTNAME": spec.name,
        "SHELL": find_shell(),
        "LANG": LOCALE,
        **user_variables(user_name),
    }


def user_variables(user_name: str) -> dict[str, str]:
    return {"USER": user_name, "LOGNAME": user_name} if user_name else {}


def marker(directory: Path) -> tuple[str, str]:
    """Return the name and value of a variable that identifies the processes of a machine.

    Processes inherit it unless they remove it. It contains the machine's directory and not its id, because
    factories on the same host may assign the same id in the same second.
    """
    return MACHINEFEATURES.upper(), f"{directory}/{MACHINEFEATURES}"


def marker_inside(directory: Path) -> tuple[str, str]:
    """Return such a variable for processes in a container, which do not get to see paths of the host."""
    return "VACNET_MARK", hashlib.blake2b(bytes(directory), digest_size=8).hexdigest()


GROUP_MIN = 0x7F000000
"""The lowest group id for machines, so high that the host does not use these ids."""


def _restrict_access(user: User, directory: Path) -> User:
    """Let only root and the machine's own payload enter its directory, and return the payload's user.

    The payload gets access through a group of its own, which is added to its user. The user alone is not
    enough: other factories on this host may run machines as the same user, and a sandbox cannot hide
    directories that are created after its start.
    """
    group = GROUP_MIN + int.from_bytes(hashlib.blake2b(bytes(directory), digest_size=3).digest())
    try:
        os.chown(directory, -1, group)
    except OSError:  # in a container, root may not be allowed to use this group id
        group = user["gid"]
        os.chown(directory, -1, group)
    directory.chmod(0o710)
    return {**user, "groups": [*user["groups"], group]}


def _write_plan(directory: Path, plan: Plan, private: PrivatePlan | None) -> None:
    """Create the engine folder with its lock and plan. Without a plan, the folder is ignored."""
    folder = directory / processes.FOLDER
    folder.mkdir(mode=0o700, exist_ok=True)
    (folder / processes.LOCK).touch(mode=0o600)
    handle = processes.open_folder(str(directory))
    try:
        # Otherwise, if a machine fills the disk, we could not record why it is stopped or how it ended.
        for name in (processes.OVER, processes.ENDED):
            processes.reserve(handle, name)
        processes.write(handle, processes.PLAN, dict(plan))
        if private:
            write_atomically(folder / processes.PRIVATE, msgspec.json.encode(private), 0o600)
    finally:
        os.close(handle)


def _make_folders(directory: Path, user: User | None, more: list[Path]) -> None:
    """Create the payload's writable folders, and make it the owner of these, user_data and token."""
    folders = [*(directory / name for name in WRITABLE), *more]
    for folder in folders:
        folder.mkdir(mode=0o755, exist_ok=True)
    user_data = directory / USER_DATA
    if exists(user_data):
        user_data.chmod(0o500)
    if user is not None:
        for path in filter(Path.exists, (*folders, user_data, directory / CREDENTIALS / TOKEN)):
            os.chown(path, user["uid"], user["gid"], follow_symlinks=False)


def remove_leftovers(directory: Path) -> None:
    """Remove what nobody needs after the end of a payload: its own folders, copies and unpacked image."""
    for name in (SCRATCH, TMP, SYSTEM, UNPACKED, COPIES):
        with contextlib.suppress(OSError):
            remove(directory / name)
