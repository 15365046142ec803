"""Which columns are drawn at which size, and how long lines are broken."""

import io

import msgspec
import pytest
from rich.console import Console

from tests.support import scenes
from tests.support.answer_builders import drawn, make_factory, make_machine, make_target
from vacnet.console.machines import machines_view
from vacnet.console.model import Column, Row, Table, View, cell
from vacnet.console.space import space_view
from vacnet.console.table import draw, fit_columns, knows_unicode, log_lines, print_view
from vacnet.console.targets import targets_view

COLUMNS = (
    Column(key="name", title="NAME"),
    Column(key="bar", width=4, width_max=10, drop=1),
    Column(key="extra", title="extra", drop=2),
    Column(key="note", title="note", drop=9, below=True, width=8),
)


def table(note="a rather long note", extra="12345"):
    row = Row(cells={"name": cell("vac01"), "bar": cell("#"), "extra": cell(extra), "note": cell(note)})
    return Table(columns=COLUMNS, rows=(row,))


def keys(width, **words):
    return [column.key for column, _ in fit_columns(table(**words), width).columns]


def test_a_wide_terminal_shows_all_columns_and_a_wide_bar():
    layout = fit_columns(table(), 80)
    assert [(column.key, width) for column, width in layout.columns] == [
        ("name", 5),
        ("bar", 10),
        ("extra", 5),
        ("note", 18),
    ]


def test_the_note_moves_below_before_anything_is_lost():
    layout = fit_columns(table(), 22)
    assert [column.key for column, _ in layout.columns] == ["name", "bar", "extra"]
    assert layout.below == (COLUMNS[3],)


def test_columns_leave_by_their_number():
    assert [keys(width) for width in (18, 17, 11, 5)] == [
        ["name", "bar", "extra"],
        ["name", "bar"],
        ["name", "bar"],
        ["name"],
    ]


def test_a_column_with_nothing_in_it_is_not_shown():
    assert keys(80, extra="") == ["name", "bar", "note"]


def test_a_line_never_gets_longer_than_the_terminal_while_something_can_give():
    for width in range(8, 60):
        columns = fit_columns(table(), width).columns
        assert sum(room for _, room in columns) + 2 * (len(columns) - 1) <= width


def big_space(factories, targets):
    state = scenes.space(
        tuple(make_factory(f"vac{n:03d}", state="silent" if n == 77 else "live") for n in range(factories)),
        tuple(
            make_target(f"target-{n:02d}", "open", "at its share", share=1 / targets) for n in range(targets)
        ),
    )
    return space_view(state, scenes.NOW)


@pytest.mark.parametrize("scene", scenes.SPACES)
def test_three_targets_and_five_factories_need_no_more_than_80_by_24(scene):
    lines = drawn(space_view(scenes.SPACES[scene], scenes.NOW), 80).splitlines()
    assert len(lines) <= 24
    assert max(len(line) for line in lines) <= 80


@pytest.mark.parametrize("width", range(20, 201, 9))
def test_no_line_is_longer_than_the_terminal(width):
    for state in scenes.SPACES.values():
        assert max(line.cell_len for line in draw(space_view(state, scenes.NOW), width)) <= width


@pytest.mark.medium
def test_without_a_terminal_nothing_is_cut_and_there_are_no_escape_sequences():
    out = io.StringIO()
    print_view(big_space(1000, 20), Console(file=out, width=80, highlight=False, soft_wrap=True))
    assert "vac999" in out.getvalue()
    assert "\x1b" not in out.getvalue()


def test_without_colours_nothing_but_colours_is_missing(monkeypatch):
    view = space_view(scenes.ONE_SILENT, scenes.NOW)
    monkeypatch.setenv("NO_COLOR", "1")
    out = io.StringIO()
    console = Console(file=out, force_terminal=True, width=80, highlight=False, soft_wrap=True)
    print_view(view, console)
    assert not any(f"\x1b[{code}m" in out.getvalue() for code in (31, 32, 33, 36))


def test_markup_in_words_from_outside_is_shown_as_it_is():
    state = msgspec.structs.replace(scenes.HEALTHY, warnings=("[red]no[/red] \x1b[2J",))
    assert "[red]no[/red] \\x1b[2J" in drawn(space_view(state, scenes.NOW), 80)


def test_a_long_message_is_cut_on_a_terminal_and_nowhere_else():
    long = make_machine(7, "atlas", "ended", ended=scenes.NOW - 9, message="600 " + "very long words " * 40)
    state = msgspec.structs.replace(scenes.MACHINES["ended"], machines=(long,))
    view = machines_view(state, scenes.NOW)
    narrow = drawn(view, 80).splitlines()
    assert len(narrow) == 6
    assert narrow[-1].endswith("\u2026")
    assert max(map(len, narrow)) <= 80
    out = io.StringIO()
    print_view(view, Console(file=out, width=80, highlight=False, soft_wrap=True))
    assert "very long words " * 39 in out.getvalue()


def test_a_veto_of_the_host_is_shown_once():
    words = "draining since 11:40: new DIMMs (root)"
    targets = tuple(
        make_target(f"target-{n}", "probing", f"nobody; here: {words}", detail="nobody", here=words)
        for n in range(4)
    )
    host = make_factory("vac01.example.org", itself=True, flags=("draining",), note=words)
    state = scenes.space((host,), targets)
    assert drawn(targets_view(state, scenes.NOW), 160).count("new DIMMs") == 1
    assert drawn(space_view(state, scenes.NOW), 160).count("new DIMMs") == 1


def test_the_reason_of_one_target_is_shown_in_its_row():
    words = "this version of vacnet does not support machine_model vm"
    state = scenes.space((scenes.VAC01,), (scenes.LHCB, make_target("cern", "probing", "", here=words)))
    assert f"here: {words}" in " ".join(drawn(targets_view(state, scenes.NOW), 80).split())


@pytest.mark.parametrize("width", [40, 80, 160])
def test_a_line_of_a_log_is_broken_between_words_and_cut_unless_it_is_to_be_full(width):
    words = " ".join(f"key{n}=value{n}" for n in range(60))
    few, all_of_it = log_lines(cell(words), width), log_lines(cell(words), width, full=True)
    assert max(line.cell_len for line in (*few, *all_of_it)) <= width
    assert (len(few), few[-1].plain[-1]) == (3, "\u2026")
    assert " ".join(line.plain.strip() for line in all_of_it) == words


@pytest.mark.parametrize(
    ("locale", "unicode"),
    [
        ({"LC_ALL": "C"}, False),
        ({"LC_ALL": "POSIX", "LANG": "de_DE.UTF-8"}, False),
        ({"LANG": "C"}, False),
        ({"LC_ALL": "C.UTF-8"}, True),
        ({"LC_CTYPE": "C.UTF-8", "LANG": "C"}, True),
        ({}, True),
    ],
)
def test_the_c_locale_gets_ascii(monkeypatch, locale, *, unicode):
    for name in ("LC_ALL", "LC_CTYPE", "LANG"):
        monkeypatch.delenv(name, raising=False)
    for name, value in locale.items():
        monkeypatch.setenv(name, value)
    assert knows_unicode(io.TextIOWrapper(io.BytesIO(), encoding="utf-8")) is unicode
    assert not knows_unicode(io.TextIOWrapper(io.BytesIO(), encoding="latin-1"))


def test_a_fact_that_is_longer_than_a_line_is_broken_between_words_and_not_cut():
    long = "useless: ended without work, and so for nobody"
    text = drawn(View(facts=(cell("a fact"), cell(long), cell("another")), tables=()), 30)
    assert [line.strip() for line in text.splitlines()] == [
        "a fact",
        "useless: ended without work,",
        "and so for nobody   another",
    ]
