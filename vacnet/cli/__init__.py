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
from typing import TYPE_CHECKING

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
from vacnet.paths import is_file

if TYPE_CHECKING:
    from vacnet.command_errors import CommandError
    from vacnet.problems import Problem

MONITORING_COMMAND = "health"
RELAY_COMMAND = "relay"
"""What `--factory` runs through ssh. It is not for people, so no help lists it."""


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
        _check_reason_is_one_word(words)
        command = _relay if list(words) == [RELAY_COMMAND] else build(overview=overview)
        result = command(words, exit_on_error=False, print_error=False)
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


def _check_reason_is_one_word(arguments: Sequence[str]) -> None:
    """Refuse `drain --reason replacing wn02`, which would drain wn02 for want of quotes."""
    if "--reason" not in arguments or arguments[0] != "drain":
        return
    after = arguments[arguments.index("--reason") + 2 :]
    if after and not after[0].startswith("-"):
        from vacnet.command_errors import UsageError  # late: only failures need it

        remedy = "put a multi-word reason in quotes, and hosts before --reason"
        raise UsageError("usage.invalid", f"unexpected argument {after[0]!r}", remedy)


def _relay(*_: object, **__: object) -> int:
    from vacnet.cli.relay import relay  # late: only this command needs it

    return relay()


def _report(error: Exception, words: Sequence[str]) -> int:
    """Print what went wrong and return the exit code. A bug in vacnet is raised again."""
    failure = _as_command_error(error)
    if words and words[0] == MONITORING_COMMAND:
        from vacnet.cli.health import report_unknown  # late: only this command needs it

        code = report_unknown(error, failure.problem if failure else None, words)
    else:
        if failure is None:
            raise error
        print(f"vacnet: {failure}", file=sys.stderr)
        code = failure.exit_code
    try:
        sys.stdout.flush()
    except OSError:  # the interpreter would try again at exit
        _discard_stdout()
    return code


def _discard_stdout() -> None:
    """Point stdout at /dev/null, so that the interpreter's last flush does not fail again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _as_command_error(error: BaseException) -> CommandError | None:
    """Return any error as the problem to print with its exit code, or None if it is a bug in vacnet."""
    from vacnet.api.client import ClientError
    from vacnet.command_errors import CommandError, UsageError  # late: only failures need them

    match error:
        case CommandError() | ClientError():
            return CommandError(error.problem, exit_code=error.exit_code)
        case CycloptsError():
            command = " ".join(("vacnet", *(error.command_chain or ())))
            message = _explain_wrong_use(error)
            if message.endswith("?"):
                return UsageError("usage.misspelt", f"{message} See `{command} --help`")
            return UsageError("usage.invalid", message.rstrip("."), f"see `{command} --help`")
        case OSError():
            problem = _explain_os_error(error)
            codes = {PermissionError: Exit.NO_PERMISSION, FileNotFoundError: Exit.NO_INPUT}
            return CommandError(problem, exit_code=codes.get(type(error), Exit.FAILED))
    return None


def _explain_os_error(error: OSError) -> Problem:
    from vacnet.host.load_config import missing_file, or_sudo  # late: only failures need them
    from vacnet.problems import Problem

    name = str(error.filename or error)
    match error:
        case PermissionError():
            return Problem("file.no-permission", f"{name}: {error.strerror}", or_sudo("choose another path"))
        case FileNotFoundError():
            return missing_file(name)
        case NotADirectoryError():
            file = next((one for one in (Path(name), *Path(name).parents) if is_file(one)), name)
            return Problem("file.not-a-directory", f"{file} is a file, not a directory")
        case IsADirectoryError():
            return Problem("file.is-directory", f"{name} is a directory, not a file")
        case FileExistsError():
            text = f"{name} already exists and will not be overwritten"
            return Problem("file.exists", text, "choose another name")
    return Problem("file.failed", f"{error.filename or 'output'}: {error.strerror or error}")


# --- incorrect usage: the message of cyclopts, and what to type instead ----------------------------

_NUMBERS: dict[object, str] = {int: "a whole number", float: "a number"}
_OPTION_HINTS = {
    "--peer": (
        "only `space`, `machines`, `factories`, `targets` and `peers check` can query another host, so run "
        "your command on that host"
    ),
    "--factory": (
        "only `machines`, `why`, `logs`, `events`, `stop`, `drain`, `undrain` and `doctor` have this option, "
        "so run your command on the other factory's host"
    ),
}
"""Options that only some commands have, but that people try with others."""
_HINTS = {
    "config": "; to use other settings, pass their path with --config",
    "config show": "; to use other settings, pass their path with --config; to find a value, use grep",
    "stop": "; put a multi-word reason in quotes, and give only one machine",
    "target": "; put a multi-word reason in quotes, and give only one target",
    "health": "; to check all hosts, use --space",
    "doctor": "; to check another host, use --factory",
}
"""What to do after an unexpected argument, by command."""
_COMMAND_HINTS = {
    **dict.fromkeys(("deploy", "push"), "to deploy your settings to all hosts, run `vacnet config push`"),
    **dict.fromkeys(("rollback", "undo"), "to roll back the last push, run `vacnet config push --undo`"),
}
"""Commands that people expect, but that have another name."""


def _explain_wrong_use(error: CycloptsError) -> str:
    error.verbose = False
    message = " ".join(str(error).split())
    message = message[:1].lower() + message[1:]
    unused = next(iter(error.unused_tokens or ()), "")
    match error:
        case UnusedCliTokensError():
            chain = error.command_chain or ("",)
            return f"unexpected argument {unused!r}{_HINTS.get(' '.join(chain)) or _HINTS.get(chain[0], '')}"
        case UnknownCommandError() if unused.startswith("-"):
            return f"expected a command before the option {unused}"
        case UnknownCommandError() if unused in _COMMAND_HINTS:
            return f'unknown command "{unused}"; {_COMMAND_HINTS[unused]}'
        case UnknownCommandError():
            return message.partition(" Available commands")[0]
        case UnknownOptionError() if error.command_chain == ("exec",):
            message = f"{message.partition('. ')[0].rstrip('.')}; put -- before the command to run"
        case UnknownOptionError(token=token) if (option := token.keyword or token.value) in _OPTION_HINTS:
            return f"unknown option {option}; {_OPTION_HINTS[option]}"
        case MissingArgumentError():
            message = _explain_missing(error) or message
        case CoercionError(token=given, target_type=wanted) if given is not None and wanted in _NUMBERS:
            message = f'{given.keyword or "the value"} "{given.value}" is not {_NUMBERS[wanted]}'
    return message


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
    meaning = help_text.rstrip(".")
    return f"{argument.name} is required" + (f" ({meaning[:1].lower()}{meaning[1:]})" if meaning else "")
