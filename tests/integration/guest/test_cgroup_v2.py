"""The tests of limits, pinning, accounting and kills, run again in a guest that has only cgroup version 2."""

from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from tests.guest.systemd import says

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600), pytest.mark.engine("systemd")]

TOP = Path(__file__).parents[3]
SECONDS = 2400.0
PYTEST = (
    "python3 -m pytest -v --tb=short --junit-xml=/run/report --confcutdir=tests/integration "
    "--disable-plugin-autoload -p asyncio -p timeout"
)
"""Loads only what these tests need, because the guest takes a minute for the rest."""
SUBJECTS = ("memory", "held_by_the_kernel", "cpus")
"""Words in the names of the tests to run. Limits of disks and logs need no cgroups."""
MORE_SUBJECTS = {"process": ("cgroups", "usage"), "docker": ("forks", "measured")}


@pytest.fixture(scope="module")
def checkout(guest):
    assert says(guest, "stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs"
    for name in ("vacnet", "tests", "tools", "pyproject.toml"):
        guest.copy(TOP / name, f"/srv/checkout/{name}")
    says(guest, "systemctl start docker")
    return guest


def test_vacnet_finds_all_controllers_so_that_no_test_takes_the_way_without_them(checkout):
    program = "from vacnet.drivers.process.limits import cgroup_trees; print(cgroup_trees())"
    found = says(checkout, f"cd /srv/checkout && python3 -c '{program}'")
    assert [name for name in ("cpu", "memory", "pids") if repr(name) not in found] == []


@pytest.mark.parametrize("engine", MORE_SUBJECTS)
def test_limits_pinning_and_accounting_hold_with_cgroup_version_2(checkout, engine):
    subjects = (*SUBJECTS, *MORE_SUBJECTS[engine])
    files = " ".join(f"tests/integration/{engine}/test_{engine}_{name}.py" for name in ("limits", "life"))
    _assert_tests_pass(checkout, files, subjects, "not apptainer")


@pytest.mark.parametrize("engine", ["bwrap", "docker"])
def test_oom_kills_and_missing_handlers_are_noticed_with_cgroup_version_2(checkout, engine):
    subjects = ("killed_at_the_memory_limit", "although_its_shell_succeeds", "raises_the_signal_again")
    _assert_tests_pass(checkout, "tests/integration/as_is/test_interrupted_jobs.py", subjects, engine)


def _assert_tests_pass(checkout, files, subjects, engines):
    """Each subject must have a test, and none may be skipped. `engines` is an expression for `pytest -k`."""
    chosen = f"-k '({' or '.join(subjects)}) and {engines}'"
    command = f"cd /srv/checkout && {PYTEST} {chosen} {files}"
    answer = checkout.run(command, seconds=SECONDS)
    print(answer.output)
    assert answer.code == 0
    report = ET.fromstring(says(checkout, "cat /run/report"))  # noqa: S314 (pytest's own)
    assert report.find(".//skipped") is None
    names = " ".join(case.attrib["name"] for case in report.iter("testcase"))
    assert [subject for subject in subjects if subject not in names] == []
