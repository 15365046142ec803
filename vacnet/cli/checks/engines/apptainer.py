"""Checks of a host that runs containers with Apptainer."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path

from vacnet.cli.checks.capabilities import check_user
from vacnet.cli.checks.places import at_target
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.drivers.apptainer.driver import PROGRAMS, can_set, find_program
from vacnet.drivers.apptainer.image_config import read_image_config
from vacnet.drivers.apptainer.images import pulled_file, remote_image
from vacnet.drivers.apptainer.registry import why_not_pullable
from vacnet.drivers.process import prepare
from vacnet.fetch.user_data import local_path
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import Launch
from vacnet.paths import is_file
from vacnet.problems import Problem


def check_engine(settings: Settings, targets: Sequence[Target]) -> Iterator[FileProblem]:
    first_by_user = {one.process_settings(settings.process).process_user: one for one in reversed(targets)}
    for name, target in first_by_user.items():
        if name and check_user(name):  # reported with the user
            continue
        try:
            asyncio.run(find_program(prepare.choose_user(name)))
        except UnavailableError as error:
            yield at_target(target, "machine_model", error.problem)


def check_launch(target: Target, launch: Launch, state: Path) -> Iterator[tuple[str, Problem]]:
    if names := [name for name in launch.variables if not can_set(name)]:
        text = f"Apptainer cannot set {', '.join(names)}"
        yield (
            "machine_model",
            Problem("apptainer.cannot-set", text, "remove those variables, or use Docker or Podman"),
        )
    if not (target.runs_as_is and target.root_image):
        return
    remote = remote_image(target)
    image = pulled_file(state / "apptainer", remote) if remote else local_path(target, target.root_image)
    if (user := read_image_config(image).user) and not target.process_user:
        text = f"the image has USER {user!r}, but Apptainer runs it as process_user"
        remedy = "set process_user in this target to accept that, or use Docker or Podman"
        yield "root_image", Problem("apptainer.no-user", text, remedy)


def check_first_start(settings: Settings, target: Target) -> Problem | None:
    image = remote_image(target)
    program = next(filter(None, map(shutil.which, PROGRAMS)), None)
    copy = pulled_file(Path(settings.state_directory, "apptainer"), image)
    if program and image.startswith("docker://") and not is_file(copy):
        return asyncio.run(why_not_pullable(settings.apptainer, image, program))
    return None
