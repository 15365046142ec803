"""The command line: runs one command and, if it fails, prints one line that says why.

A traceback is printed only for a bug in vacnet, so that it can go into a bug
report. Errors go to stderr, except those of `vacnet health`: a monitoring system
reads only stdout.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path

from cyclopts import (
    CoercionError,
    CycloptsError,
    MissingArgumentError,
    UnknownCommandError,
    UnknownOptionError,
    UnusedCliTokensError,
)

from vacnet.cli.app import build
from vacnet.exits import Exit

MONITORING_COMMAND = "health"


def main() -> None:
    """Run the command in `sys.argv` and end the process with its exit code."""
    for name in ("stdout", "stderr"):
        if getattr(sys, name) is None:  # the shell has closed it, as in `vacnet machines >&-`
            setattr(sys, name, Path(os.devnull).open("w", encoding="utf-8"))  # noqa: SIM115 - as long as the process
        # Characters that the locale cannot encode are printed as escapes.
        getattr(sys, name).reconfigure(errors="backslashreplace")
    sys.exit(run(sys.argv[1:]))


def run(words: Sequence[str]) -> int:
    """Run one command, flush its output and return its exit code."""
    overview = all(word.startswith("-") for word in words)  # `--help machines` is help for a command
    try:
        result = build(overview=overview)(words, exit_on_error=False, print_error=False)
        sys.stdout.flush()
    except KeyboardInterrupt:
        return Exit.INTERRUPTED
    except BrokenPipeError:
        _discard_stdout()
        return Exit.CLOSED_PIPE
    except SystemExit as ended:  # rich exits with 1 if the reader of a help text closes the pipe
        return Exit.CLOSED_PIPE if ended.code == Exit.FAILED else int(ended.code or 0)
    except Exception as error:  # noqa: BLE001 - bugs in vacnet are raised again
        return _report(error, words)
    return result if isinstance(result, int) else 0


def _report(error: Exception, words: Sequence[str]) -> int:
    """Print what went wrong and return the exit code. A bug in vacnet is raised again."""
    if words and words[0] == MONITORING_COMMAND:
        from vacnet.cli.health import report_unknown  # late: only this command needs it

        code = report_unknown(error, words)
    else:
        explained = explain_failure(error)
        if explained is None:
            raise error
        print(f"vacnet: {explained[0]}", file=sys.stderr)
        code = explained[1]
    try:
        sys.stdout.flush()
    except OSError:  # the interpreter would try again at exit
        _discard_stdout()
    return code


def _discard_stdout() -> None:
    """Point stdout at /dev/null, so that the interpreter's last flush does not fail again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


_PATH_ERRORS: dict[type[OSError], str] = {
    IsADirectoryError: "{path} is a directory, not a file",
    FileExistsError: "{path} already exists and will not be overwritten; choose another name",
}


def explain_failure(error: BaseException) -> tuple[str, int] | None:
    """Return the line for stderr and the exit code, or None if the error is a bug in vacnet."""
    from vacnet.cli.errors import CommandError  # late: only failures need them
    from vacnet.cli.files import no_such_file, or_sudo
    from vacnet.factory.api.client import ClientError

    explained: tuple[str, int]
    match error:
        case CommandError():
            explained = error.words, error.code
        case ClientError():
            explained = error.words, error.exit_code
        case CycloptsError():
            explained = _explain_wrong_use(error), Exit.WRONG_USE
        case PermissionError():
            words = f"{error.filename}: {error.strerror}; {or_sudo('choose another path')}"
            explained = words, Exit.NO_PERMISSION
        case FileNotFoundError():
            explained = no_such_file(str(error.filename)), Exit.NO_INPUT
        case NotADirectoryError():
            path = Path(str(error.filename))
            file = next((one for one in (path, *path.parents) if one.is_file()), path)
            explained = f"{file} is a file, not a directory", Exit.FAILED
        case OSError() if type(error) in _PATH_ERRORS:
            explained = _PATH_ERRORS[type(error)].format(path=error.filename or error), Exit.FAILED
        case OSError():
            explained = f"{error.filename or 'output'}: {error.strerror or error}", Exit.FAILED
        case _:
            return None
    return explained


# --- incorrect usage: the message of cyclopts, and what to type instead ----------------------------

_NUMBERS: dict[object, str] = {int: "a whole number", float: "a number"}
_OPTIONS_OF_OTHER_COMMANDS = {
    "--peer": (
        "only `space`, `machines`, `factories`, `targets` and `peers check` can ask another host, so run "
        "your command on that host"
    ),
    "--factory": ("only `vacnet machines` has this option, so run your command on the other factory's host"),
}
"""Options that only some commands have, but that people try with others."""
_HINTS = {
    "config": "; to use other settings, pass their path with --config",
    "config show": "; to use other settings, pass their path with --config; to find a value, use grep",
    "drain": "; put a multi-word reason in quotes, and run this command on the host you want to drain",
    "stop": "; put a multi-word reason in quotes, and name only one machine",
    "target": "; put a multi-word reason in quotes, and name only one target",
    "undrain": "; this command applies only to the host it runs on",
    "health": "; this command checks only the host it runs on",
    "doctor": "; this command checks only the host it runs on",
}
"""What to do after an unexpected argument, by command."""


def _explain_wrong_use(error: CycloptsError) -> str:
    error.verbose = False
    words = " ".join(str(error).split())
    words = words[:1].lower() + words[1:]
    match error:
        case UnusedCliTokensError():
            unused = next(iter(error.unused_tokens or ()), "")
            command = " ".join(error.command_chain or ())
            hint = _HINTS.get(command) or _HINTS.get(command.partition(" ")[0], "")
            words = f"unexpected argument {unused!r}{hint}"
        case UnknownCommandError():
            unused = next(iter(error.unused_tokens or ()), "")
            words = words.partition(" Available commands")[0]
            if unused.startswith("-"):
                words = f"expected a command before the option {unused}"
        case UnknownOptionError():
            for option, hint in _OPTIONS_OF_OTHER_COMMANDS.items():
                if f"option: {option}." in words:
                    words = f"unknown option {option}; {hint}"
        case MissingArgumentError():
            words = _explain_missing(error) or words
        case CoercionError(token=token, target_type=wanted) if token is not None and wanted in _NUMBERS:
            words = f'{token.keyword or "the value"} "{token.value}" is not {_NUMBERS[wanted]}'
    command = " ".join(("vacnet", *(error.command_chain or ())))
    return f"{words.rstrip('.')}{' See' if words.endswith('?') else '; see'} `{command} --help`"


def _explain_missing(error: MissingArgumentError) -> str:
    """Name the missing argument and say what it means; empty if cyclopts does not say which one it is."""
    argument = error.argument
    if argument is None:
        return ""
    option = getattr(error, "keyword", None) or (argument.name if argument.tokens else "")
    if option:
        return f"{option} needs a value (if the value begins with -, write {option}=VALUE)"
    known = error.app.assemble_argument_collection(parse_docstring=True) if error.app else ()
    help_text = next(
        (" ".join((one.parameter.help or "").split()) for one in known if one.name == argument.name), ""
    )
    meaning = help_text.partition("; ")[0].rstrip(".")
    return f"{argument.name} is required" + (f" ({meaning[:1].lower()}{meaning[1:]})" if meaning else "")
