"""Files of Vac are read as Vac read them, and each option knows its line."""

import codecs

import pytest

from tests import wording
from vacnet.config.toml import SourceFile
from vacnet.config.vac.files import read_vac_files


def read(*texts):
    files = [
        SourceFile(f"{number}.conf", text if isinstance(text, bytes) else text.encode())
        for number, text in enumerate(texts, 1)
    ]
    return read_vac_files(files)


def values(*texts):
    found = read(*texts)
    assert found.problems == []
    return {name: {key: one.text for key, one in held.items()} for name, held in found.sections.items()}


RULES = [
    ("names are folded", "[Settings]\nVac_Space = A", {"vac_space": "A"}),
    ("a colon assigns too", "[settings]\nuser_data: http://a:80/b=c", {"user_data": "http://a:80/b=c"}),
    (
        "indented lines go on",
        "[settings]\nfactories = a\n  b\n\n\tc\nx = 1",
        {"factories": "a\nb\nc", "x": "1"},
    ),
    ("a comment behind a value", "[settings]\na = 1 ; one\nb = x#y", {"a": "1", "b": "x#y"}),
    ("a list of proxies", "[settings]\na = http://a:1;http://b:2 ; c", {"a": "http://a:1;http://b:2 ; c"}),
    ("comments", "# a\n; b\nREM c\n[settings]\n#d=1\nrem = 2\nremote = 3", {"remote": "3"}),
    ("an empty text", '[settings]\na =\nb = ""', {"a": "", "b": ""}),
    ("percent signs stay", "[settings]\na = %(b)s", {"a": "%(b)s"}),
    ("defaults", "[DEFAULT]\na = 1\nb = 1\n[settings]\nb = 2", {"a": "1", "b": "2"}),
]


@pytest.mark.parametrize(("text", "found"), [rule[1:] for rule in RULES], ids=[rule[0] for rule in RULES])
def test_a_file_is_read_by_the_rules_of_vac(text, found):
    assert values(text) == {"settings": found}


def test_sections_of_one_name_merge_and_the_later_value_wins():
    first = "[vmtype  LHCb]\na = 1\nb = 1"
    assert values(first, "[machinetype lhcb]\nb = 2") == {"machinetype lhcb": {"a": "1", "b": "2"}}


def test_each_option_knows_its_file_and_line():
    found = read("[a]\nx = 1\n", "\n\n[a]\nx = 2\n  3\ny = 4")
    assert {key: str(one.place) for key, one in found.sections["a"].items()} == {
        "x": "2.conf:4",
        "y": "2.conf:6",
    }
    assert str(found.places["a"]) == "1.conf:1"


TEXT = "[settings]\r\ndescription = Universität\r\n"


@pytest.mark.parametrize(
    "data", [TEXT.encode("utf-8-sig"), codecs.BOM_UTF16_LE + TEXT.encode("utf-16-le"), TEXT.encode()]
)
def test_files_may_have_marks_and_windows_line_ends(data):
    assert values(data) == {"settings": {"description": "Universität"}}


def test_latin_1_is_read_with_a_warning():
    found = read(TEXT.encode("latin-1"))
    assert found.sections["settings"]["description"].text == "Universität"
    (problem,) = found.problems
    assert (problem.code, problem.place.line, problem.fatal) == ("vac.latin_1", 2, False)
    wording.check(problem)


def test_a_stray_byte_changes_no_other_letter():
    found = read("[settings]\na = Rösö\nb = Rösö \ufffd".encode().replace("\ufffd".encode(), b"\xe9"))
    assert {key: one.text for key, one in found.sections["settings"].items()} == {"a": "Rösö", "b": "Rösö é"}
    assert [problem.place.line for problem in found.problems] == [3]


def test_lines_that_vac_refused_are_reported_and_the_others_are_used():
    found = read("early = 1\n[settings]\nnonsense\na = 1")
    assert found.sections["settings"]["a"].text == "1"
    assert [problem.place.line for problem in found.problems] == [1, 3]
    assert all(problem.fatal for problem in found.problems)
    wording.check(found.problems)
