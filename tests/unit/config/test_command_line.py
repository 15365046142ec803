"""Which commands a command line runs, and with which flags."""

import pytest

from vacnet.config.command_line import Command, Syntax, find_commands

VARIABLES = {"TWO": "a b", "URL": "redis://a;redis://b", "LONG": "x" * 60_000}


def script(text, **options):
    """Return the words of each command in a script, with | between them."""
    _, *commands = find_commands(["sh", "-c", text], VARIABLES, **options)
    return ["|".join(command.words) for command in commands]


@pytest.mark.parametrize(
    ("text", "commands"),
    [
        pytest.param("a 1; b && c || d | e & (f)\ng", ["a|1", *"bcdefg"], id="operators"),
        pytest.param("""a "b" 'c;'d \\& "\\"" """, ['a|b|c;d|&|"'], id="quotes"),
        pytest.param("a \\\n b", ["a|b"], id="a line that goes on"),
        pytest.param("a >> log b 2>&1 <in", ["a|b"], id="redirections"),
        pytest.param("a b#c # it's not run\nd", ["a|b#c", "d"], id="a comment"),
        pytest.param("a -n w@$(hostname) ${B}", ["a|-n|w@$(hostname)|${B}"], id="substitutions"),
        pytest.param("a $((2*2)) -E", ["a|$((2*2))|-E"], id="arithmetic"),
        pytest.param("a $(($(nproc)*2)) -E", ["a|$(($(nproc)*2))|-E"], id="a substitution in arithmetic"),
        pytest.param("su -c 'a b'", ["su|-c|a b", "a|b"], id="a script in a script"),
        pytest.param("echo 'starting celery worker'; a", ["a"], id="a message"),
        pytest.param("a 'b", ["a|b"], id="an open quote"),
    ],
)
def test_a_script_is_split_as_by_a_shell(text, commands):
    assert script(text) == commands


@pytest.mark.parametrize(
    ("text", "words"),
    [
        pytest.param("x $TWO", "x|a|b", id="two words"),
        pytest.param('x "$TWO"', "x|a b", id="double quotes"),
        pytest.param("x '$TWO'", "x|$TWO", id="single quotes"),
        pytest.param("x ${URL}", "x|redis://a;redis://b", id="a value is no script"),
        pytest.param("x $OTHER ${OTHER:-c}", "x|$OTHER|c", id="not set"),
        pytest.param("x $LONG $LONG", "x|$LONG|$LONG", id="too long"),
    ],
)
def test_variables_are_filled_in_as_by_a_shell(text, words):
    assert script(text, fills_in=True)[0] == words


def test_variables_are_not_filled_in_unasked():
    assert script("x $URL") == ["x|$URL"]


@pytest.mark.parametrize(
    ("line", "rest"),
    [
        ("rq cron a", ("a",)),
        ("nice /usr/bin/rq cron", ()),
        ("gosu rq rq cron a", ("a",)),
        ("rq worker cron", None),
        ("arq cron", None),
    ],
)
def test_a_program_counts_wherever_its_name_stands(line, rest):
    assert Command(tuple(line.split())).after("rq cron") == rest


SYNTAX = {"switches": "-a/--all -b", "options": "-n/--name -xy/--long", "lists": "-L/--list"}


@pytest.mark.parametrize(
    ("line", "given", "arguments"),
    [
        pytest.param("-n 1 -n2 --name 3 --name=4", {"--name": list("1234")}, "", id="all forms"),
        pytest.param("-abn 1 x", {"--all": [], "-b": [], "--name": ["1"]}, "x", id="joined"),
        pytest.param("-nab", {"--name": ["ab"]}, "", id="a value is no flags"),
        pytest.param("-n -a", {"--name": ["-a"]}, "", id="nor is the next word"),
        pytest.param("-xy 1", {"--long": ["1"]}, "", id="one dash and two letters"),
        pytest.param("--other 1 -zab x", {"--other": ["1"], "-z": ["ab"]}, "x", id="unknown flags"),
        pytest.param("--other -a", {"--other": [], "--all": []}, "", id="one without a value"),
        pytest.param("-L 1 -L 2 3 -b x", {"--list": ["2", "3"], "-b": []}, "x", id="a list"),
        pytest.param("x - -- -a", {}, "x - -a", id="the end of the flags"),
        pytest.param("-n", {"--name": []}, "", id="a missing value"),
    ],
)
def test_flags_are_told_from_values_and_arguments(line, given, arguments):
    flags = Syntax(**SYNTAX).parse(line.split())
    assert flags.given == given
    assert flags.arguments == tuple(arguments.split())


def test_the_last_value_counts():
    assert Syntax(**SYNTAX).parse(["-n", "one", "-n", "two"]).value("--name") == "two"


@pytest.mark.parametrize("abbreviates", [True, False])
def test_only_some_programs_take_the_beginning_of_a_flag(abbreviates):
    assert Syntax(**SYNTAX, abbreviates=abbreviates).parse(["--na", "1"]).has("--name") is abbreviates
