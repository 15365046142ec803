"""`vacnet exec`. It asks no factory: it reads the settings, and runs with the caller's own rights."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from vacnet.cli.app import TARGET
from vacnet.command_errors import UsageError
from vacnet.host.settings import CONFIG_DIRECTORY, RunOptions


def execute(
    target: Annotated[str, TARGET],
    /,
    *command: str,
    no_entrypoint: bool = False,
    config: Path = CONFIG_DIRECTORY,
    state_directory: Path | None = None,
) -> int:
    """Run a command or a shell as a worker would run, for migrations and debugging.

    The command runs on this host, in a new container or sandbox with the target's
    image, user, variables, working directory, mounts and limits. No worker has to
    be running. Run it as the factory's user, which is usually root.

    Example: vacnet exec shop -- python manage.py migrate

    Example: vacnet exec shop

    Args:
        target: Name of the target.
        command: Program and arguments, after `--`; default: a shell.
        no_entrypoint: Run the command directly, and not through the image's ENTRYPOINT.
        config: Directory that contains vacnet.toml and conf.d/, or a single file; default: /etc/vacnet.
        state_directory: Needed only if `vacnet run` has this option.
    """
    from vacnet.one_off.machine import Request  # late: completion and help do without the drivers
    from vacnet.one_off.run import run
    from vacnet.one_off.settings import load_settings
    from vacnet.one_off.terminal import is_interactive

    _check_words(command)
    settings = load_settings(RunOptions(config=config, state_directory=state_directory))
    request = Request(
        target=target, command=command, uses_entrypoint=not no_entrypoint, has_terminal=is_interactive()
    )
    return run(settings, request)


def _check_words(command: tuple[str, ...]) -> None:
    if command[:1] == ("",):
        raise UsageError("exec.no-program", "the name of the program is empty", "leave it out to get a shell")
    try:
        "".join(command).encode()
    except UnicodeEncodeError:
        raise UsageError("exec.not-text", "the command is not valid UTF-8", "put it in a script") from None
