"""`vacnet history --plot` and `--svg`."""

import json

import pytest

from tests import wording
from tests.support.canned_factory import answering, answers
from vacnet.api.timeline import OTHERS
from vacnet.console.plot.svg import DARK


def test_the_plot_has_a_legend_and_lists_its_marks(vacnet, daemon):
    done = vacnet("history", "--plot", "--ascii", socket=daemon)
    assert (done.returncode, done.stderr, done.stdout.isascii()) == (0, "", True)
    assert "atlas 26%" in done.stdout
    assert "0.13" in done.stdout.splitlines()[-1]


def test_targets_that_are_not_named_are_added_up(vacnet, daemon):
    whole, part = (
        json.loads(vacnet("history", *named, "--plot", "--json", socket=daemon).stdout)["timeline"]["points"][
            0
        ]
        for named in ((), ("atlas",))
    )
    atlas = whole["by_target"].pop("atlas")
    assert part["by_target"] == pytest.approx({"atlas": atlas, OTHERS: sum(whole["by_target"].values())})


def test_svg_goes_to_its_file(vacnet, daemon, tmp_path):
    done = vacnet("history", "--svg", tmp_path / "plot.svg", "--dark", "--by", "kind", socket=daemon)
    assert (done.returncode, done.stdout) == (0, "")
    assert all(part in (tmp_path / "plot.svg").read_text() for part in (DARK.paper, ">docker<"))


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("--plot --by day", 2),
        ("--plot --by kind atlas", 2),
        ("--plot --since 1h --until 2h", 2),
        ("--dark", 2),
        ("--plot atls", 66),
        ("--svg /dev/null/plot.svg", 1),
    ],
)
def test_what_cannot_be_drawn_is_refused(vacnet, daemon, words, code):
    done = vacnet("history", *words.split(), socket=daemon)
    assert (done.returncode, done.stdout) == (code, "")
    wording.check(done.stderr)


def test_an_older_factory_has_no_timeline(vacnet, tmp_path):
    with answering(tmp_path / "s", answers() | {"/v1/timeline": None}) as older:
        done = vacnet("history", "--plot", socket=older)
    assert done.returncode == 1
    wording.check(done.stderr)
