"""Completion and manual pages have every command and option, and names that the factory knows."""

import os
import pty
import re
import select
import shutil
import socket
import subprocess
import sys
import time
from functools import cache

import pytest
from cyclopts import App, Parameter

from tests import wording
from tests.unit.cli.conftest import PROGRAM, ROOT
from vacnet.cli.app import build
from vacnet.cli.completion import ManualPage, arguments, completion_script, pages
from vacnet.cli.connect import TIMEOUT_SECONDS

pytestmark = pytest.mark.medium

SHELLS = ("bash", "zsh", "fish")
REAL_SHELLS = [
    "bash",
    *(pytest.param(one, marks=[pytest.mark.slow, pytest.mark.engine("shells")]) for one in ("zsh", "fish")),
]
APP = build()
PAGES = pages(APP)
CHECKS = {"bash": ["bash", "-n"], "zsh": ["zsh", "-n"], "fish": ["fish", "-n"]}


def _leaves(app, words=()):
    """Return every command with its words, found without the code under test."""
    names = [name for name in app if not name.startswith("-")]
    found = {words: app} if not names else {}
    for name in names:
        found |= _leaves(app[name], (*words, name))
    return found


LEAVES = _leaves(APP)


def _options(app):
    found = app.assemble_argument_collection(default_parameter=Parameter(negative=""))
    return {name for one in found if one.show for name in one.names if name.startswith("--")}


@pytest.fixture(scope="module", params=SHELLS)
def script(request):
    return request.param, _script(request.param)


def test_every_command_and_option_is_completed(script):
    _, text = script
    assert len(LEAVES) > 25
    for words, app in LEAVES.items():
        for word in words:
            assert re.search(rf"\b{re.escape(word)}\b", text), words
        for option in _options(app):
            assert re.search(rf"{re.escape(option.removeprefix('--'))}\b", text), (words, option)
    assert "--no-json" not in text


@pytest.mark.parametrize("shell", REAL_SHELLS)
def test_the_shell_itself_finds_no_fault_in_it(shell, vacnet, tmp_path):
    done = vacnet("completion", shell)
    assert (done.returncode, done.stderr) == (0, "")
    (tmp_path / "script").write_text(done.stdout)
    checked = subprocess.run(
        [*CHECKS[shell], tmp_path / "script"], capture_output=True, text=True, check=False
    )
    assert (checked.returncode, checked.stderr) == (0, "")


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        (["mach"], {"machines"}),
        (["key", ""], {"new", "list", "add", "use", "drop", "rotate"}),
        (["machines", "--js"], {"--json"}),
        (["completion", ""], set(SHELLS)),
    ],
)
def test_bash_completes_what_is_typed(typed, expected, vacnet, tmp_path):
    (tmp_path / "script").write_text(vacnet("completion", "bash").stdout)
    words = " ".join(f"'{word}'" for word in ["vacnet", *typed])
    program = f"""
source {tmp_path / "script"}
COMP_WORDS=({words}); COMP_CWORD={len(typed)}
_vacnet; printf '%s\\n' "${{COMPREPLY[@]}}"
"""
    done = subprocess.run(["bash", "-c", program], capture_output=True, text=True, check=True)
    assert {line.strip() for line in done.stdout.split()} == expected


# --- manual pages ---------------------------------------------------------------------------------


def test_every_command_has_a_page_with_all_its_options_and_examples():
    by_words = {page.words: page for page in PAGES}
    assert set(by_words) >= {(), *LEAVES}
    for words, app in LEAVES.items():
        text = by_words[words].roff(PAGES).replace("\\-", "-")
        assert _options(app) <= set(re.findall(r"--[a-z-]+", text)), words
        assert ".SH EXAMPLES" in text, words


def test_an_option_is_shown_with_its_placeholder():
    by_words = {page.words: page.roff(PAGES).replace("\\-", "-") for page in PAGES}
    assert ".B --reason STR\n" in by_words["drain",]
    assert ".B --timeout FLOAT\n" in by_words["drain",]
    assert ".B --wait\n" in by_words["drain",]
    assert ".B --config PATH\n" in by_words["config", "show"]
    assert ".B --by CHOICE\n" in by_words["history",]
    assert ".B --ended INT\n" in by_words["machines",]


def test_the_programs_page_leads_to_all_commands():
    text = PAGES[0].roff(PAGES).replace("\\-", "-")
    assert {words[0] for words in LEAVES} <= set(re.findall(r"^\.B (\S+)$", text, re.MULTILINE))


# Only groff can find fault with its own macros, and vacnet does not need it: pages are shown by whatever a
# host has. That each command has a page with all that its help says is held above, with or without it.
@pytest.mark.skipif(shutil.which("groff") is None, reason="needs groff")
def test_groff_finds_no_fault_in_any_page():
    text = "".join(page.roff(PAGES) for page in PAGES)
    words = ["groff", "-man", "-Tutf8", "-ww", "-z"]
    done = subprocess.run(words, input=text, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_pages_are_printed_and_written(vacnet, tmp_path):
    assert vacnet("man", "key", "list").stdout.startswith('.TH "VACNET-KEY-LIST" "1"')
    assert vacnet("man", "--directory", str(tmp_path)).returncode == 0
    assert {path.name for path in tmp_path.glob("*.1")} == {f"{page.name}.1" for page in PAGES}


def test_a_command_with_exit_codes_of_its_own_says_so(vacnet):
    assert ".B 69" not in vacnet("man", "health").stdout
    assert "CRITICAL" in vacnet("man", "health").stdout.partition(".SH EXIT STATUS")[2]
    assert ".B 69" in vacnet("man", "machines").stdout.partition(".SH EXIT STATUS")[2]


def test_a_page_of_no_command_is_wrong_use(vacnet):
    done = vacnet("man", "no", "such")
    assert (done.returncode, done.stdout) == (2, "")
    assert "no such" in done.stderr


def test_a_line_that_looks_like_a_request_is_text():
    app = App(name="x", help=".Dd is no request\n\n'nor is this \\ one")
    text = ManualPage(("x",), app).roff(())
    assert "\\&.Dd is no request" in text
    assert "\\&'nor is this \\e one" in text


@cache
def _script(shell):
    return completion_script(APP, shell)


PATIENCE = 20.0
POLL = 0.02
TYPED = (
    ("vacnet why lh", "lhcb-prod"),
    ("vacnet target hold sk", "ska-sim"),
    ("vacnet target wake sk", "ska-sim"),
    ("vacnet history lhcb-prod atl", "atlas-mcore"),
    ("vacnet events --target at", "atlas-mcore"),
    ("vacnet machines --factory vac03", "vac03.example.org"),
    ("vacnet peers remove vac09", "vac09.example.org"),
    ("vacnet stop --reason x vac01-04", "vac01-04.example.org"),
)
"""What is typed before Tab, and the whole last word after it."""


@pytest.fixture
def home(tmp_path, daemon, monkeypatch):
    """Return a directory with a `vacnet` to run, which asks the factory with canned answers."""
    program = tmp_path / "bin" / "vacnet"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\nPYTHONPATH={ROOT} exec {sys.executable} -c "{PROGRAM}" "$@"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("VACNET_SOCKET", str(daemon))
    return tmp_path


def _bash(home, line):
    (home / "script").write_text(_script("bash"))
    words = line.split(" ")
    program = f"""
source {home / "script"}
COMP_WORDS=({" ".join(f"'{word}'" for word in words)}); COMP_CWORD={len(words) - 1}
_vacnet; printf '%s\\n' "${{COMPREPLY[@]}}"
"""
    return _output(["bash", "--norc", "-c", program])


def _fish(home, line):
    (home / "script").write_text(_script("fish"))
    told = _output(["fish", "--no-config", "-c", f"source {home / 'script'}; complete -C {line!r}"])
    return "\n".join(word.partition("\t")[0] for word in told.splitlines())


def _output(words):
    return subprocess.run(words, capture_output=True, text=True, timeout=30, check=True).stdout.strip()


def _zsh(home, line, more_setup=""):
    """Return the last word on the command line after Tab, from a terminal on which it was typed."""
    functions, told = home / "functions", home / "told"
    functions.mkdir(exist_ok=True)
    (functions / "_vacnet").write_text(_script("zsh"))
    terminal, its_end = pty.openpty()
    child = subprocess.Popen(
        ["setsid", "--ctty", "zsh", "-f", "-i"], stdin=its_end, stdout=its_end, stderr=its_end
    )
    os.close(its_end)
    try:
        setup = (
            f"fpath=({functions} $fpath); autoload -Uz compinit && compinit -D",
            more_setup,
            f"show() {{ print -r -- $BUFFER > {told}.new; mv {told}.new {told} }}",
            "zle -N show; bindkey '^X' show",
        )
        os.write(terminal, "\n".join((*setup, f"{line}\t\x18")).encode())
        _until(told.exists, terminal)
        return told.read_text().split()[-1]
    finally:
        os.close(terminal)
        child.wait()


def _until(done, terminal):
    """Read what a terminal shows until it is so."""
    shown, end = b"", time.monotonic() + PATIENCE
    while not done():
        assert time.monotonic() < end, f"it showed {shown!r}"
        if select.select([terminal], [], [], POLL)[0]:
            shown += os.read(terminal, 4096)


TYPE_IN = {"bash": _bash, "zsh": _zsh, "fish": _fish}


@pytest.mark.parametrize("shell", REAL_SHELLS)
@pytest.mark.parametrize(("line", "word"), TYPED)
def test_a_shell_completes_names_that_the_factory_knows(home, shell, line, word):
    assert TYPE_IN[shell](home, line) == word


@pytest.mark.slow
@pytest.mark.engine("shells")
def test_zsh_completes_after_the_script_was_sourced(home):
    setup = f"compdef -d vacnet; cd {home}/functions; source _vacnet"
    assert _zsh(home, "vacnet why lh", setup) == "lhcb-prod"


@pytest.mark.parametrize(
    "line", ["vacnet why --at ", "vacnet why --js", "vacnet why", "vacnet peers add vac", "vacnet space "]
)
def test_names_are_not_offered_in_other_places(home, line):
    assert not {"lhcb-prod", "vac02.example.org"} & set(_bash(home, line).split())


def test_the_factory_that_the_line_names_is_asked(home, monkeypatch):
    there = os.environ["VACNET_SOCKET"]
    monkeypatch.setenv("VACNET_SOCKET", str(home / "none.sock"))
    assert _bash(home, "vacnet why lh") == ""
    assert _bash(home, f"vacnet why --socket {there} lh") == "lhcb-prod"


KINDS = {
    "TARGET": "targets",
    "--target": "targets",
    "MACHINE": "machines",
    "--machine": "machines",
    "--factory": "factories",
    "HOSTS": "factories",
    "PEER": "peers",
    "--peer": "peers",
}
NEW_NAMES = {("peers", "add")}
"""Commands that take a name which is not there yet."""


def test_every_argument_that_takes_a_name_is_completed(vacnet, daemon):
    completed = {
        (page.words, name): argument.parameter.completer is not None
        for page in pages(APP)
        for argument in arguments(page.app)
        for name in argument.names
    }
    assert {place for place, is_completed in completed.items() if is_completed} == {
        (words, name) for words, name in completed if name in KINDS and words not in NEW_NAMES
    }
    for (words, name), is_completed in completed.items():
        if is_completed:
            typed = [*words, *([name] if name.startswith("-") else []), ""]
            known = vacnet("completion", "--names", KINDS[name], socket=daemon).stdout.splitlines()
            told = vacnet("__complete", *typed, socket=daemon).stdout.splitlines()
            assert {line.partition("\t")[0] for line in told} >= set(known) > set(), (words, name)


def test_names_are_printed_one_per_line(vacnet, daemon):
    done = vacnet("completion", "--names", "targets", "--socket", daemon)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines() == ["atlas-mcore", "lhcb-prod", "ska-sim"]


def test_a_slow_factory_gives_no_names_and_no_message(vacnet, short_path):
    with socket.socket(socket.AF_UNIX) as mute:
        mute.bind(str(short_path / "mute.sock"))
        mute.listen()
        began = time.monotonic()
        done = vacnet("completion", "--names", "machines", socket=short_path / "mute.sock")
        assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
        assert time.monotonic() - began >= TIMEOUT_SECONDS
    assert vacnet("completion", "--names", "peers").stdout == ""


def test_neither_shell_nor_kind_is_wrong_use(vacnet):
    done = vacnet("completion")
    assert (done.returncode, done.stdout) == (2, "")
    wording.check(done.stderr)
