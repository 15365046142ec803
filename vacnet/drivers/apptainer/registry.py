"""Asks whether Apptainer could pull an image.

Apptainer has no command for that, and only it knows its mirrors, certificates and credentials. So a pull is
started, and ended at the first sign of progress, which comes after the registry has confirmed the tag.
"""

from __future__ import annotations

import asyncio
import os
import signal
import tempfile
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from vacnet.config.sections import ApptainerSettings
from vacnet.drivers.apptainer.images import pull_command, pull_problem
from vacnet.drivers.docker.pull import REGISTRY_SECONDS, WITHDRAWN, is_withdrawn
from vacnet.problems import Problem

_PROGRESS = "Starting build"
_FATAL = "FATAL:"


async def why_not_pullable(settings: ApptainerSettings, image: str, program: str) -> Problem | None:
    """Return why an image of a registry could not be pulled now."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        arguments, variables = await pull_command(settings, image, Path(name), program)
        pulling = await asyncio.create_subprocess_exec(
            *(program, *arguments, f"{name}/image.sif", image),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
            env={**os.environ, **variables},
            start_new_session=True,
        )
        try:
            message = await asyncio.wait_for(_first_error(pulling), REGISTRY_SECONDS)
        except TimeoutError:
            message = f"timeout after {REGISTRY_SECONDS:g} s"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(pulling.pid, signal.SIGKILL)
            await pulling.communicate()
    if not message:
        return None
    problem = pull_problem(image, message, [program, *arguments])
    return replace(problem, code=WITHDRAWN) if is_withdrawn(message) else problem


async def _first_error(pulling: asyncio.subprocess.Process) -> str:
    """Return nothing if the pull gets under way."""
    while pulling.stderr and (line := (await pulling.stderr.readline()).decode(errors="replace")):
        if _PROGRESS in line:
            break
        if _FATAL in line:
            return " ".join(line.partition(_FATAL)[2].split())
    return ""
