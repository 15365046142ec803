"""`vacnet config check` warns of the pilots' wrappers from earlier releases, which misreport jobs."""

import pytest

from tests import wording
from tests.releases import export
from tests.unit.cli.test_settings_checks import check, process, where
from vacnet.cli.config.example import EXAMPLES

__all__ = ["check"]
PILOTS = ("panda", "dirac")
WARNING = (5, "targets.hello.user_data", "user-data.old-wrapper")


def old_wrapper(commit, pilot, directory):
    export(commit, directory, f"conf/examples/pilot/{pilot}")
    return directory / "conf/examples/pilot" / pilot


@pytest.mark.parametrize("pilot", PILOTS)
@pytest.mark.parametrize("commit", ["12d4026c", "81b232ff"])
def test_an_unchanged_old_wrapper_is_reported(check, tmp_path, commit, pilot):
    assert where(check(process(old_wrapper(commit, pilot, tmp_path)))) == [WARNING]


@pytest.mark.parametrize("commit", ["9405445c", "3cd21fde", "1b221d9a"])
def test_a_wrapper_that_cannot_read_todays_panda_pilot_is_reported(check, tmp_path, commit):
    problems = check(process(old_wrapper(commit, "panda", tmp_path)))
    assert where(problems) == [WARNING]
    assert "3.15" in problems[0]["text"]


def test_an_old_wrapper_that_was_saved_on_windows_is_reported(check, tmp_path):
    wrapper = old_wrapper("81b232ff", "panda", tmp_path)
    wrapper.write_bytes(wrapper.read_bytes().replace(b"\n", b"\r\n"))
    assert where(check(process(wrapper))) == [WARNING]


@pytest.mark.parametrize(
    ("pilot", "commit"), [("panda", "81b232ff"), ("panda", "9405445c"), ("dirac", "81b232ff")]
)
def test_the_advice_names_the_new_wrapper(check, vacnet, tmp_path, pilot, commit):
    wrapper = old_wrapper(commit, pilot, tmp_path)
    (problem,) = check(process(wrapper))
    wording.check([problem["text"], problem["remedy"]])
    name = problem["remedy"].split()[3]
    wrapper.write_text(vacnet("files", name).stdout)
    assert wrapper.read_text() == (EXAMPLES / "pilot" / pilot).read_text()
    assert check(process(wrapper)) == []
