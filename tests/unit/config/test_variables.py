"""Files of variables, and references to them. The cases follow the manual of Docker Compose."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import codes, wording
from vacnet.config.variables import TOTAL_MAX, VALUE_MAX, VariableError, expand, parse_variables, references

KNOWN = {"SET": "value", "EMPTY": "", "DOLLAR": "${SET}"}


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("A=one two ", "one two"),
        ("  export A = one", "one"),
        ("A: one", "one"),
        ("A=", ""),
        ("A= # comment", ""),
        ("A=one # comment", "one"),
        ("A=one#two=three", "one#two=three"),
        ('A="one # two" # comment', "one # two"),
        (r"A=one\ttwo", r"one\ttwo"),
        (r"A='one\ttwo'", r"one\ttwo"),
        (r'A="one\ttwo\n\\\d"', "one\ttwo\n\\\\d"),
        (r"A='Let\'s go'", "Let's go"),
        (r'A="{\"a\": 1}"', '{"a": 1}'),
        ('A={"a": 1}', '{"a": 1}'),
        ("A='one\n# two'", "one\n# two"),
        ("A=${SET}/$SET", "value/value"),
        (r'A="${SET} \${SET} $$SET"', "value ${SET} $SET"),
        ("A='${SET} $$'", "${SET} $$"),
        ("A=pa$word$", "pa$word$"),
        ("A=one\nA=${A} two", "one two"),
        ("# A=two\n\nONLY_A_NAME\nA=one", "one"),
        ("A=\u00a0one\u200b", "one"),
    ],
)
def test_a_line_gives_the_value_that_compose_gives(line, value):
    assert parse_variables(line.encode(), KNOWN) == {"A": value}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\r\n", "\r"])
def test_a_file_from_another_system_gives_the_same_values(encoding, end):
    data = 'A=Zürich\nB="one\ntwo"\n'.replace("\n", end).encode(encoding)
    assert parse_variables(data, {}) == {"A": "Zürich", "B": "one\ntwo"}


BAD_LINES = {
    "variable.bad-line": b"redis://:hunter2@host",
    "variable.open-quote": b'B="hunter2\nC=1',
    "variable.curly-quote": "B=\u201chunter2\u201d".encode(),
    "variable.zero-byte": b"B=hunter2\0",
    "variable.not-set": b"B=hunter2${LATER}\nLATER=1",
    "variable.bad-reference": b"B=hunter2${",
    "variable.too-long": b"B=" + b"x" * (VALUE_MAX + 1),
    "file.not_utf8": b"B=hunter2\xfc",
}


@pytest.mark.parametrize("code", BAD_LINES)
def test_a_bad_line_is_reported_by_its_number_and_never_quoted(code):
    with wording.raises(VariableError, code) as caught:
        parse_variables(b"A='one\ntwo'\n" + BAD_LINES[code], {})
    assert "hunter2" not in str(caught.value)


def test_a_small_file_cannot_grow_beyond_the_limit():
    lines = ["A=" + "x" * VALUE_MAX, *["B=$A"] * (TOTAL_MAX // VALUE_MAX)]
    with wording.raises(VariableError, "variable.too-many"):
        parse_variables("\n".join(lines).encode(), {})


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("${SET}s $SET-s $UNSET $1 $", "values value-s $UNSET $1 $"),
        ("$${SET} $$$SET", "${SET} $value"),
        ("${DOLLAR}", "${SET}"),
        ("${SET:-a} ${EMPTY:-b} ${UNSET:-c}", "value b c"),
        ("${SET-a} ${EMPTY-b} ${UNSET-c}", "value  c"),
        ("${SET:+a},${EMPTY:+b},${EMPTY+c},${UNSET+d}", "a,,c,"),
        ("${UNSET:-${EMPTY:-{a}}}", "{a}"),
        ("${SET:?} ${SET:-${UNSET}}", "value value"),
    ],
)
def test_references_are_replaced_once(text, expected):
    assert expand(text, KNOWN) == expected


@pytest.mark.parametrize("text", ["${UNSET}", "${EMPTY:?say why}"])
def test_a_required_variable_without_a_value_is_an_error(text):
    with codes.raises(VariableError, "variable.not-set"):
        expand(text, KNOWN)


@pytest.mark.parametrize("text", ["${}", "${SET", "${SET/a/b}", "${U:-" * 2000 + "}" * 2000], ids=range(4))
def test_a_malformed_reference_is_an_error(text):
    with codes.raises(VariableError, "variable.bad-reference"):
        expand(text, KNOWN)


def test_references_are_found_also_in_defaults_but_not_after_two_dollars():
    assert references("$A ${B:-${C}} $$D $$$E $F$$G") == {"A", "B", "C", "E", "F"}


@given(st.text("AB=:$-{}'\"\\# \n\r\0"))
def test_any_file_gives_variables_or_a_message(text):
    try:
        variables = parse_variables(text.encode(), {})
    except VariableError:
        return
    assert "\0" not in "".join(variables.values())
