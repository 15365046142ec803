"""`vacnet config check` names the lines of an environment file that other programs read differently."""

import json

import pytest

from tests import wording
from tests.unit.cli.test_settings_checks import PROCESS, check
from vacnet.cli.checks.environment_files import LINES_MAX
from vacnet.config.other_readers import find_differences

__all__ = ["check"]

DISPUTED = [
    ("A=a$$b", "variable.two-dollars", "A='a$$b'"),
    ('A="a$$b"', "variable.two-dollars", "A='a$b'"),
    ("A=a$x9", "variable.dollar-kept", "A='a$x9'"),
    (r'A="a\\$x9"', "variable.dollar-kept", r"A='a\$x9'"),
    ("A=$HOME/models", "variable.dollar-kept", "HOME=/srv\nA=$HOME/models"),
    ("A=a$HOST", "variable.dollar-inserts", "A=a${HOST}"),
    ("PASSWORD=a!$HOST", "variable.dollar-inserts", "PASSWORD='a!$HOST'"),
    ("A=a #b", "variable.cut-at-comment", "A='a #b'"),
    ("PASSWORD=a # b", "variable.cut-at-comment", "PASSWORD='a # b'"),
    (r"A=a\b", "variable.backslash", r'A="a\\b"'),
    ("A=a\\", "variable.backslash", r'A="a\\"'),
    (r'A="C:\temp"', "variable.escape", r'A="C:\\temp"'),
    ('A="a\\\nb"', "variable.escape", 'A="ab"'),
    ("A", "variable.no-value", "A=a"),
]
"""A line, its warning, and the line after following the remedy."""
ORDINARY = r"""
# costs $5, or $$ and $MORE
export DEBUG=false
EMPTY=
TOKEN=  # ask for one
WORKERS = 4  # for each host
TITLE="My \"shop\" #1"
COLOUR=#ff0000
PRICE=$5
PATTERN=^a.*$
OPTIONS={"a": "b"}
SECRET_KEY=aGk+/x#9==
OTHER_KEY=$SECRET_KEY
PATH=$PATH:/opt/bin
URL=redis://:${SECRET_KEY}@$HOST:${PORT:-6379}/0
TLS_KEY="BEGIN\nEND"
ESCAPED="a\$b"
"""


def differences(text):
    return list(find_differences(f"HOST=h\n{text}".encode(), ["PATH"]))


@pytest.mark.parametrize(("line", "code", "remedied"), DISPUTED)
def test_a_disputed_line_is_reported_until_the_remedy_is_followed(line, code, remedied):
    assert [(number, problem.code) for number, problem in differences(line)] == [(2, code)]
    assert differences(remedied) == []


def test_a_warning_says_who_differs_and_what_to_write():
    found = differences("\n".join(line for line, _, _ in DISPUTED))
    wording.check(list(dict.fromkeys(problem for _, problem in found)))


def test_an_ordinary_file_is_not_reported():
    assert differences(ORDINARY) == []


@pytest.fixture
def check_file(check, tmp_path):
    """Return a function that checks two targets that share a file with some text."""

    def run(text):
        (tmp_path / "etc/shop.env").touch(0o600)
        (tmp_path / "etc/shop.env").write_text(text)
        return check(
            f"{PROCESS}[defaults]\ncommand = 'true'\nenvironment_file = 'shop.env'\n[targets.a]\n[targets.b]"
        )

    return run


def test_config_check_names_the_line_once_and_hides_its_value(check_file, tmp_path):
    found = check_file("A='two\nlines'\nB=$VACNET_PROCESSORS\nKEY=hunter2$hunter2")
    assert [one["place"] for one in found] == [{"file": str(tmp_path / "etc/shop.env"), "line": 4}]
    assert "hunter2" not in json.dumps(found)


def test_only_the_first_of_many_disputed_lines_are_reported(check_file):
    assert len(check_file("A=$$\n" * 100)) == LINES_MAX


def test_each_of_several_files_is_checked_with_the_variables_of_those_before_it(check, tmp_path):
    (tmp_path / "etc/a.env").write_text("HOST=db\n")
    (tmp_path / "etc/b.env").write_text("URL=$HOST\nOTHER=$GONE\nPASSWORD=a\n")
    (tmp_path / "etc/b.env").chmod(0o644)
    found = check(f"{PROCESS}[targets.a]\ncommand = 'true'\nenvironment_file = ['a.env', 'b.env']")
    assert [(one["place"]["line"], one["code"]) for one in found if "b.env" in one["place"]["file"]] == [
        (2, "variable.dollar-kept")
    ]
    assert not any("a.env" in one["message"] for one in found)
