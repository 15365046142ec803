"""Finds the options of a target that are valid one by one, but not together."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.config.model import Metadata, Proof, Target
from vacnet.config.mounts import parse_mount
from vacnet.config.network import Network
from vacnet.config.reader import show_value
from vacnet.config.text import is_loopback, parse_address
from vacnet.problems import Problem

MIN_AND_MAX = (
    ("min_processors", "max_processors"),
    ("min_wallclock_seconds", "max_wallclock_seconds"),
    ("backoff_seconds", "backoff_max_seconds"),
)

PROGRAM_OPTIONS = (
    "command",
    "entrypoint",
    "environment",
    "environment_file",
    "working_directory",
    "stop_signal",
)

_Found = tuple[tuple[str, ...], Problem]
"""The options involved, and the problem, which is reported at the first of them."""

_MOUNT_NAME_MAX = 36
"""QEMU's limit for the name under which a guest mounts a directory of the host."""


def find_contradictions(target: Target, *, may_run_processes: bool, from_pipe: bool) -> Iterator[_Found]:
    """Yield all contradictions. `may_run_processes` is False if `machine_model` process would run as root."""
    yield from _check_ranges(target)
    yield from _check_payload(target)
    yield from _check_program(target, from_pipe=from_pipe)
    yield from _check_long_running(target)
    yield from _check_worker_health(target)
    yield from _check_find_work(target)
    yield from _check_spares(target)
    yield from _check_minimum(target)
    yield from _check_virtual_machine(target)
    yield from _check_network(target)
    yield from _check_private(target)
    yield from _check_engine_objects(target)
    yield from _check_tokens(target)
    if target.traits.uses_sandbox and not (may_run_processes or target.process_user):
        text = (
            "machine_model is process, but this factory runs as root and process_user is not set, so its "
            "machines would run as root"
        )
        yield (
            ("machine_model", "process_user"),
            Problem("target.runs-as-root", text, "set process_user in [runtimes.process]"),
        )


def _check_ranges(target: Target) -> Iterator[_Found]:
    for least, most in MIN_AND_MAX:
        low = getattr(target, least)
        high = getattr(target, most)
        if high < low and least == "min_wallclock_seconds":  # the maximum is the one that people mean
            text = f"{least} ({low}) is greater than {most} ({high})"
            yield (least, most), Problem("target.min-above-max", text, f"lower {least} or raise {most}")
        elif high < low:
            text = f"{most} ({high}) is less than {least} ({low})"
            yield (most, least), Problem("target.max-below-min", text, f"raise {most} or lower {least}")


def _check_payload(target: Target) -> Iterator[_Found]:
    model = target.machine_model
    if target.traits.has_image and not target.root_image:
        text = f"{model} machines need an image, but root_image is not set"
        yield ("root_image", "machine_model", "command"), Problem("target.no-image", text, "set root_image")
    if target.root_image.startswith("docker://") and not target.traits.has_container_image:
        text = (
            f"root_image {show_value(target.root_image)} is a container image, but machine_model is {model}"
        )
        other = "choose another image" if target.traits.has_image else 'set root_image to ""'
        remedy = f"set machine_model to docker or apptainer, or {other}"
        yield ("root_image", "machine_model"), Problem("target.container-image", text, remedy)
    if target.proof is Proof.HEARTBEAT and not target.heartbeat_file:
        text = "proof is heartbeat, but heartbeat_file is not set"
        remedy = "set heartbeat_file, or choose another proof"
        yield ("proof", "heartbeat_file"), Problem("target.no-heartbeat-file", text, remedy)


def _check_program(target: Target, *, from_pipe: bool) -> Iterator[_Found]:
    model = target.machine_model
    if not target.traits.runs_program:
        for option in PROGRAM_OPTIONS:
            if getattr(target, option):
                text = f"{option} applies only to processes and containers, but machine_model is {model}"
                remedy = "remove it, and configure the virtual machine with user_data"
                yield (option, "machine_model"), Problem("target.not-for-vm", text, remedy)
        return
    has_entry = target.container_command != "/user_data"
    # A pipe that names no program has forgotten it: Vac never ran an image's own.
    needs_program = not target.traits.has_image or (from_pipe and not has_entry)
    if needs_program and not (target.user_data or target.command_line):
        text = f"user_data is not set, so {model} machines have nothing to run"
        other = "container_command to a program in the image" if target.traits.has_image else "command"
        problem = Problem("target.no-user-data", text, f"set user_data, or set {other}")
        yield ("user_data", "machine_model", "container_command", "command"), problem
    if target.command_line and has_entry:
        option = "command" if target.command else "entrypoint"
        text = f"{option} and container_command cannot both be set"
        yield (option, "container_command"), Problem("target.two-commands", text, "remove one of them")
    if target.entrypoint == () and not target.command:
        text = "entrypoint is empty and command is not set, so machines have nothing to run"
        remedy = "set command, or remove entrypoint"
        yield ("entrypoint", "command"), Problem("target.empty-entrypoint", text, remedy)
    if from_pipe and target.environment_file:
        text = "environment_file is set, but its values are never passed to machines of a pipe"
        remedy = "remove it, and use environment for values that the pipe's publisher is allowed to see"
        yield ("environment_file",), Problem("target.file-for-pipe", text, remedy)


def _check_long_running(target: Target) -> Iterator[_Found]:
    if target.queue and target.work_command:
        text = "queue and work_command cannot both be set"
        yield ("queue", "work_command"), Problem("target.two-counts", text, "remove one of them")
    if not target.is_long_running:
        return
    if not (target.has_count or target.min_machines_running):
        text = (
            "idle_seconds is set, but without a queue or work_command vacnet cannot tell when workers are "
            "needed"
        )
        remedy = "set queue, work_command or min_machines_running, or set idle_seconds to 0"
        yield ("idle_seconds", "queue", "work_command"), Problem("target.idle-needs-count", text, remedy)
    if not target.traits.runs_program and not target.command_line:
        text = "idle_seconds is set, but vacnet cannot send a signal to a worker in a virtual machine"
        remedy = "set idle_seconds to 0, or run the worker as a process or container"
        yield ("idle_seconds", "machine_model"), Problem("target.idle-on-vm", text, remedy)
    if target.find_work_seconds:
        text = (
            "find_work_seconds cannot be used with long-running workers (idle_seconds), because it would "
            "stop busy workers too"
        )
        remedy = "set find_work_seconds or idle_seconds to 0"
        yield ("find_work_seconds", "idle_seconds"), Problem("target.idle-and-find-work", text, remedy)


def _check_worker_health(target: Target) -> Iterator[_Found]:
    if not target.worker_health_command:
        return
    if not target.traits.runs_program:
        text = "worker_health_command is set, but vacnet cannot run a command inside a virtual machine"
        remedy = "remove it; heartbeat_file detects a virtual machine that hangs"
        yield ("worker_health_command", "machine_model"), Problem("target.check-on-vm", text, remedy)
    elif not target.is_long_running:
        text = "worker_health_command is set, but it applies only to long-running workers"
        remedy = (
            "if the workers run until they get a signal, set idle_seconds and a queue or "
            "min_machines_running; otherwise use heartbeat_file"
        )
        options = ("worker_health_command", "idle_seconds")
        yield options, Problem("target.check-not-long-running", text, remedy)


def _check_find_work(target: Target) -> Iterator[_Found]:
    seconds = target.find_work_seconds
    if not seconds or target.is_long_running:
        return
    if target.proof is Proof.FIZZLE:
        text = "find_work_seconds is set, but proof is fizzle, so busy machines would be stopped too"
        remedy = (
            "set proof to job_started and make the payload write that file, or set find_work_seconds to 0"
        )
        yield ("find_work_seconds", "proof"), Problem("target.find-work-needs-proof", text, remedy)
    # A machine without its heartbeat file is stopped after `fizzle_seconds`.
    limits = ("max_wallclock_seconds", *(("fizzle_seconds",) if target.proof is Proof.HEARTBEAT else ()))
    for option in limits:
        if seconds >= (limit := getattr(target, option)):
            text = f"find_work_seconds ({seconds}) never applies: {option} ({limit}) ends the machine first"
            remedy = f"lower find_work_seconds or raise {option}"
            yield ("find_work_seconds", option), Problem("target.find-work-too-late", text, remedy)


def _check_spares(target: Target) -> Iterator[_Found]:
    if target.spare_machines and not target.has_count:
        text = (
            "spare_machines is set, but without a queue or work_command vacnet cannot tell when spare "
            "machines are needed"
        )
        remedy = "set queue or work_command, or set spare_machines to 0"
        yield ("spare_machines", "work_command", "queue"), Problem("target.spares-need-queue", text, remedy)
    if target.spare_machines and target.proof is not Proof.JOB_STARTED and not target.is_long_running:
        text = (
            f"spare_machines is set, but proof is {target.proof}, so busy machines would be stopped as spare"
        )
        remedy = "set proof to job_started and make the worker write that file, or set spare_machines to 0"
        yield ("spare_machines", "proof"), Problem("target.spares-need-proof", text, remedy)


def _check_minimum(target: Target) -> Iterator[_Found]:
    if not (minimum := target.min_machines_running):
        return
    if not target.is_long_running:
        text = "min_machines_running is set, but it applies only to long-running workers"
        remedy = "set idle_seconds if the workers run until they get a signal; otherwise use spare_machines"
        if not target.traits.runs_program:
            remedy = "use spare_machines for virtual machines"
        yield (
            ("min_machines_running", "idle_seconds"),
            Problem("target.minimum-not-long-running", text, remedy),
        )
    needed = {"max_machines_running": minimum, "max_processors_running": minimum * target.min_processors}
    for option, least in needed.items():
        if 0 < (cap := getattr(target, option)) < least:
            text = f"{option} ({cap}) is too low for min_machines_running ({minimum})"
            remedy = f"raise {option} to {least}, or lower min_machines_running"
            yield (option, "min_machines_running"), Problem("target.max-below-min", text, remedy)


def _check_virtual_machine(target: Target) -> Iterator[_Found]:
    model = target.machine_model
    if not target.traits.has_own_kernel:
        return
    for mount in target.mounts:
        name = parse_mount(mount).inside
        if len(name) > _MOUNT_NAME_MAX:
            text = f"the mount path {name} in the virtual machine is longer than {_MOUNT_NAME_MAX} characters"
            remedy = "write SOURCE:PATH with a shorter PATH"
            yield ("mounts", "machine_model"), Problem("target.mount-too-long", text, remedy)
    if target.metadata is Metadata.SEED and not target.traits.runs_cloud_init:
        text = f"metadata is seed, but {model} machines boot from their own CD-ROM and get metadata over HTTP"
        remedy = "set metadata to http, or set machine_model to vm or vm-raw"
        yield ("metadata", "machine_model"), Problem("target.seed-unsupported", text, remedy)


def _check_network(target: Target) -> Iterator[_Found]:
    if target.network != Network.NONE:
        return
    if not target.traits.runs_cloud_init:
        text = "network is none, but only vm and vm-raw machines can run without a network"
        remedy = "set network to nat, or set machine_model to vm or vm-raw"
        yield ("network", "machine_model"), Problem("target.model-needs-network", text, remedy)
    if target.heartbeat_file:
        text = (
            "heartbeat_file is set, but network is none: without a network a machine cannot update the file "
            "and would be stopped"
        )
        remedy = 'set network to nat, or set heartbeat_file to ""'
        yield ("heartbeat_file", "network"), Problem("target.heartbeat-needs-network", text, remedy)
    if target.proof is not Proof.FIZZLE:
        text = (
            f"proof is {target.proof}, but network is none: without a network a machine cannot report that "
            "it has found work"
        )
        remedy = "set network to nat, or set proof to fizzle"
        yield ("proof", "network"), Problem("target.proof-needs-network", text, remedy)


def _check_private(target: Target) -> Iterator[_Found]:
    model = target.machine_model
    if target.network == Network.PRIVATE and not target.traits.uses_sandbox:
        text = f"network is private, which is only for processes, but machine_model is {model}"
        has = (
            "share the host's network" if target.traits.shares_host_network else "have their own ports anyway"
        )
        remedy = f"set machine_model to process, or set network to nat: {model} machines {has}"
        yield ("network", "machine_model"), Problem("target.private-network-model", text, remedy)
    if target.private_docker and not target.traits.uses_sandbox:
        text = f"private_docker is only for processes, but machine_model is {model}"
        remedy = "set machine_model to process, or set private_docker to false"
        yield ("private_docker", "machine_model"), Problem("target.private-docker-model", text, remedy)
    address = target.registry_mirror.partition("//")[2].rstrip("/")
    host = (parse_address(address) or ("", 0))[0]
    if target.private_docker and (host == "localhost" or is_loopback(host)):
        text = (
            f"registry_mirror is on {host}, but a machine with private_docker has its own loopback interface"
        )
        remedy = "make the mirror listen on a network address of its host, and use that address"
        yield ("registry_mirror", "private_docker"), Problem("target.mirror-on-loopback", text, remedy)


def _check_engine_objects(target: Target) -> Iterator[_Found]:
    if target.traits.has_named_objects:
        return
    model = target.machine_model
    if target.docker_network:
        text = f"network names a Docker network, but machine_model is {model}"
        remedy = "set machine_model to docker, or set network to nat"
        yield ("network", "machine_model"), Problem("target.docker-network-model", text, remedy)
    for mount in map(parse_mount, target.mounts):
        if mount.is_volume:
            text = f"{mount.source} in mounts names a Docker volume, but machine_model is {model}"
            remedy = "mount a directory by its absolute path, or set machine_model to docker"
            yield ("mounts", "machine_model"), Problem("target.volume-model", text, remedy)


def _check_tokens(target: Target) -> Iterator[_Found]:
    if target.token_file and target.token_command:
        text = "token_command and token_file cannot both be set"
        yield ("token_command", "token_file"), Problem("target.two-tokens", text, "remove one of them")
    if target.has_token and target.network == Network.NONE:
        option = "token_file" if target.token_file else "token_command"
        text = (
            f"{option} is set, but network is none, and a virtual machine needs the network to get its tokens"
        )
        remedy = f'set network to nat, or set {option} to ""'
        yield (option, "network"), Problem("target.token-needs-network", text, remedy)
