"""Builds a container's launch: shell code with its command and variables, which may be secret.

It is not in the server's user_data. The server fetches it from the factory (`machines.server_pages`), and
`container.sh` reads it. Only the shell's own commands get a variable's value, so `ps` shows none.
"""

from __future__ import annotations

import base64
import io
import re
import shlex
import zipfile
from functools import cache
from pathlib import Path

from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.drivers.base import payload_variables
from vacnet.drivers.docker.create import USER_DATA_INSIDE, entrypoint_words
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import Launch, has_launch
from vacnet.machines.spec import Spec

PACKED = tuple(
    f"vacnet/drivers/process/{name}.py" for name in ("leaving", "processes", "safe_moment", "system_calls")
)
"""What `in_server.py` imports."""
_LINE_BYTES_MAX = 60_000
"""Engines read no line of more than 64 KiB from a file of variables."""
_SHELL_NAME = re.compile(r"[A-Za-z_]\w*", re.ASCII)


def needs_launch(target: Target) -> bool:
    """Whether a target's servers fetch a launch."""
    return has_launch(target) or target.gets_one_signal


def launch_script(spec: Spec, launch: Launch) -> bytes:
    """Return a machine's launch. Blocks.

    It defines `with_launch`, which adds the variables, the directory, the image and the command to the
    engine's `create` and its options.

    Raises:
        UnavailableError: a variable cannot be passed on.
    """
    check_variables(launch)
    target = spec.target
    ours = payload_variables(spec, Model.DOCKER)
    variables = {name: value for name, value in launch.variables.items() if name not in ours}
    exported = {name: value for name, value in variables.items() if not _fits_a_line(value)}
    lines = "".join(f"{name}={value}\n" for name, value in variables.items() if name not in exported)
    options = [word for name in exported for word in ("--env", name)]
    options += ["--workdir", launch.directory] if launch.directory else []
    at = entrypoint_words(target)
    options += ["--entrypoint", launch.command[0]] if at else []
    entry = [] if target.container_command == USER_DATA_INSIDE else [target.container_command]
    is_filled = (launch.command[:1], launch.directory) != (target.command_line[:1], target.working_directory)
    script = (
        f"hides_errors={'yes' if is_filled else ''}",
        f'printf %s {_leaving_program()} | base64 -d >"$home/leave.pyz"' if target.gets_one_signal else "",
        "with_launch() (",
        f'printf %s {shlex.quote(lines)} >"$private/variables" || exit',
        # As arguments first: a variable may have the name of one of the script's.
        f'set -- "$@" --env-file "$private/variables" {shlex.join(options)} "$image"',
        *(f"export {name}={shlex.quote(value)}" for name, value in exported.items()),
        f'exec "$@" {shlex.join(launch.command[at:] or entry)}',
        ")\n",
    )
    return "\n".join(script).encode()


def check_variables(launch: Launch) -> None:
    """Raise `UnavailableError` for a variable that neither a file nor a shell can give to an engine."""
    for name, value in launch.variables.items():
        if not _fits_a_line(value) and not _SHELL_NAME.fullmatch(name):
            text = f"a server cannot set {name}, because its value has several lines or is very long"
            remedy = "give it a name of letters, digits and _ that does not begin with a digit"
            raise UnavailableError("openstack.cannot-set", text, remedy)


def _fits_a_line(value: str) -> bool:
    return "\n" not in value and "\r" not in value and len(value.encode()) <= _LINE_BYTES_MAX


@cache
def _leaving_program() -> str:
    """Return `in_server.py` and its modules in base64, as an archive that Python runs. Blocks."""
    here = Path(__file__).parent
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("__main__.py", (here / "in_server.py").read_bytes())
        for package in Path(PACKED[0]).parents[:-1]:
            archive.writestr(f"{package}/__init__.py", "")
        for name in PACKED:
            archive.writestr(name, (here.parents[2] / name).read_bytes())
    return base64.b64encode(packed.getvalue()).decode()
