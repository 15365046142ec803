"""`vacnet completion` and `vacnet man`, both generated from the tree of commands.

cyclopts writes the completion script. When the user presses Tab, the script runs
vacnet to get names from the running factory. A manual page has the same
texts as `--help`, in the order of man-pages(7).
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Literal, get_args

import msgspec
from cyclopts import App, Parameter

from vacnet import __version__
from vacnet.cli.app import COMMAND_EPILOGUE, EPILOGUE, HELP, build
from vacnet.cli.connect import NameKind, live_names
from vacnet.command_errors import UsageError
from vacnet.exits import Exit

if TYPE_CHECKING:
    from cyclopts.argument import Argument

Shell = Literal["bash", "zsh", "fish"]
_ZSH_ENDING = """
if (( $+compstate )); then
  _cyclopts_vacnet "$@"
else
  compdef _cyclopts_vacnet vacnet
fi
"""
"""The script of cyclopts only defines a function. This calls it if zsh runs the script for a Tab."""


def completion(
    shell: Shell | None = None,
    /,
    *,
    names: NameKind | None = None,
    socket: Path | None = None,
    config: Path | None = None,
) -> None:
    """Print a shell script that completes commands, options and names.

    When you press Tab, the script gets the names of targets, machines, factories
    and peers from the running factory.

    To install it for all users, write the bash script to
    /usr/share/bash-completion/completions/vacnet, the zsh script to
    /usr/local/share/zsh/site-functions/_vacnet, or the fish script to
    /usr/share/fish/vendor_completions.d/vacnet.fish. In zsh, completion
    needs compinit.

    Example: vacnet completion bash > /usr/share/bash-completion/completions/vacnet

    Example: source <(vacnet completion bash)

    Args:
        shell: Shell that will use the script.
        names: Print the names of this kind, one per line. The completion scripts use this option.
        socket: Control socket of the factory that provides the names.
        config: Directory or file with the settings of that factory.
    """
    if names:
        for name in live_names(names, socket, config):
            print(name)
    elif shell:
        print(completion_script(build(), shell), end="")
    else:
        raise UsageError(
            "usage.no-shell", "choose a shell: bash, zsh or fish", "see `vacnet completion --help`"
        )


def completion_script(app: App, shell: Shell) -> str:
    return app.generate_completion(shell=shell) + (_ZSH_ENDING if shell == "zsh" else "")


# --- manual pages -----------------------------------------------------------------------------------


def man(*command: str, directory: Path | None = None) -> None:
    """Print a command's manual page, or write all manual pages to a directory.

    Example: vacnet man key list | man -l -

    Example: vacnet man --directory /usr/local/share/man/man1

    Args:
        command: Command such as `key list`; default: vacnet itself.
        directory: Write all manual pages into this directory, as vacnet-COMMAND.1.
    """
    found = pages(build())
    if directory is not None:
        for page in found:
            (directory / f"{page.name}.1").write_text(page.roff(found), encoding="utf-8")
        print(f"wrote {len(found)} manual pages to {directory}")
        return
    chosen = next((page for page in found if page.words == command), None)
    if chosen is None:
        raise UsageError(
            "usage.unknown-command", f"there is no command {' '.join(command)!r}", "see `vacnet --help`"
        )
    print(chosen.roff(found), end="")


PROGRAM = "vacnet"
EXAMPLE = "Example: "
VALUES: dict[object, str] = {int: "INT", float: "FLOAT", Path: "PATH"}
"""The placeholder for the value of an option, by its type; `--help` has the same ones."""


class ManualPage(msgspec.Struct, frozen=True):
    """The manual page of one command."""

    words: tuple[str, ...]
    """The command as typed after `vacnet`; empty: `vacnet` itself."""
    app: App

    @property
    def name(self) -> str:
        """Return the name of the page: `vacnet-key-list`."""
        return "-".join((PROGRAM, *self.words))

    @property
    def summary(self) -> str:
        """Return the first paragraph of the help as one line."""
        return " ".join((_paragraphs(self.app) or [HELP])[0].split()).rstrip(".")

    def roff(self, all_pages: tuple[ManualPage, ...]) -> str:
        """Return the page in the format of man(7)."""
        depth = len(self.words)
        below = [one for one in all_pages if len(one.words) == depth + 1 and one.words[:depth] == self.words]
        others = [one.name for one in all_pages if len(one.words) <= 1 and one.name != self.name]
        lines = [
            f'.TH "{self.name.upper()}" "1" "" "{PROGRAM} {__version__}" "{PROGRAM}"',
            ".nh",  # no hyphenation and no stretched spaces, because people copy commands and paths
            ".ad l",
            ".SH NAME",
            f"{_escape(self.name)} \\- {_escape(self.summary)}",
            ".SH SYNOPSIS",
            *self._synopsis(),
            *self._description(),
            *_table(
                "OPTIONS",
                [
                    *((_argument_usage(one), _argument_help(one)) for one in arguments(self.app)),
                    ("--help, -h", "Show the help."),
                ],
            ),
            *_table("COMMANDS", [(" ".join(one.words), one.summary) for one in below]),
            *self._examples(),
            *self._exit_status(),
            ".SH SEE ALSO",
            ", ".join(f"\\fB{_escape(name)}\\fR(1)" for name in others),
        ]
        return "\n".join(lines) + "\n"

    def _synopsis(self) -> Iterator[str]:
        names = [one.names[0] for one in arguments(self.app)]
        positional = [f"[{name}]" for name in names if not name.startswith("-")]
        has_options = len(positional) < len(names)
        yield f".B {_escape(' '.join((PROGRAM, *self.words)))}"
        yield _escape(
            " ".join([*(["[OPTIONS]"] if has_options else []), *positional]) if names else "COMMAND"
        )

    def _description(self) -> Iterator[str]:
        yield ".SH DESCRIPTION"
        for text in (f"{self.summary}.", *_paragraphs(self.app)[1:]):
            if not text.startswith(EXAMPLE):
                yield from (".PP", _escape(" ".join(text.split())))

    def _examples(self) -> Iterator[str]:
        texts = [one.removeprefix(EXAMPLE) for one in _paragraphs(self.app) if one.startswith(EXAMPLE)]
        if texts:
            yield ".SH EXAMPLES"
        for text in texts:
            yield from (".PP", ".EX", _escape(text), ".EE")

    def _exit_status(self) -> Iterator[str]:
        """Yield the common exit codes or, if the command has its own, its text about them."""
        epilogue = self.app.help_epilogue or ""
        if epilogue in ("", EPILOGUE, COMMAND_EPILOGUE):
            yield from _table("EXIT STATUS", [(str(code.value), code.meaning) for code in Exit])
        else:
            yield from (".SH EXIT STATUS", _escape(" ".join(epilogue.split())))


def pages(app: App, words: tuple[str, ...] = ()) -> tuple[ManualPage, ...]:
    """Return the pages of a command and of all its subcommands."""
    below = [pages(app[name], (*words, name)) for name in app if not name.startswith("-")]
    return (ManualPage(words, app), *(page for some in below for page in some))


def arguments(app: App) -> list[Argument]:
    """Return the arguments and options that the help of a command shows."""
    if app.default_command is None:
        return []
    plain = Parameter(negative="", show_default=False)
    found = app.assemble_argument_collection(default_parameter=plain, parse_docstring=True)
    return [one for one in found if one.show]


def _argument_usage(argument: Argument) -> str:
    """Return an argument as it is typed: its names, and the placeholder for an option's value."""
    names = ", ".join(argument.names)
    if not names.startswith("-") or not argument.token_count()[0]:
        return names
    if argument.get_choices():
        return f"{names} CHOICE"
    kinds = (argument.hint, *get_args(argument.hint))
    return f"{names} {next((VALUES[kind] for kind in kinds if kind in VALUES), 'STR')}"


def _argument_help(argument: Argument) -> str:
    choices = argument.get_choices()
    text = argument.parameter.help or ""
    return f"{text} One of {', '.join(choices)}." if choices else text


def _paragraphs(app: App) -> list[str]:
    """Return the paragraphs of a command's help, without those about its arguments."""
    text = re.split(
        r"^\s*(?:Args|Returns|Raises):\s*$", inspect.cleandoc(app.help or ""), flags=re.MULTILINE
    )[0]
    return [one for one in re.split(r"\n\s*\n", text.strip()) if one]


def _table(title: str, rows: list[tuple[str, str]]) -> Iterator[str]:
    if rows:
        yield f".SH {title}"
    for term, meaning in rows:
        yield from (".TP", f".B {_escape(term)}", _escape(meaning))


def _escape(text: str) -> str:
    """Escape a text so that roff shows it unchanged, even if a line starts with a dot or a quote."""
    safe = text.replace("\\", "\\e").replace("-", "\\-").replace("`", "\\(ga").replace("~", "\\(ti")
    return "\n".join(f"\\&{line}" if line.startswith((".", "'")) else line for line in safe.splitlines())
