"""The chaos trial. `python -m tests.integration.chaos` runs it with other seeds, and for longer."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.chaos import checker
from tests.integration.chaos.trial import ENGINES, PATIENCE_SECONDS, run_trial
from tests.integration.hosts.site_cgroups import SiteCgroups
from tests.leftovers import processes_that_mention
from tools.space.space import CHECKOUT
from tools.waiting import until

pytestmark = [pytest.mark.fuzz, *map(pytest.mark.engine, ENGINES)]

SEED, SECONDS = 12, 50 * 60
"""In its second round all workers lose Redis for so long that the queues are stuck."""


@pytest.mark.timeout(2 * SECONDS)
def test_under_overlapping_faults_health_follows_the_jobs_and_none_is_lost(tmp_path, record_property):
    print(f"The story and the logs are in {tmp_path}")
    history = run_trial(SEED, SECONDS, tmp_path)
    figures = checker.judge(history).values()
    for line in (*checker.summary(history), *figures):
        record_property("told", f"chaos: {line}")
    assert [str(figure) for figure in figures if not figure.is_met] == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=lambda number: number.name)
def test_a_trial_that_is_ended_by_a_signal_leaves_nothing_behind(number, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(temporary := tmp_path / "tmp"))
    temporary.mkdir()

    def has_begun_a_job():
        assert trial.poll() is None
        return any("began" in file.read_text() for file in tmp_path.glob("*/records"))

    command = (sys.executable, "-m", "tests.integration.chaos", "--logs", tmp_path)
    with subprocess.Popen(command, cwd=CHECKOUT) as trial:
        try:
            until(has_begun_a_job, PATIENCE_SECONDS, "a job has begun", poll_seconds=1)
            (directory,) = temporary.glob("vn-*")
            made = [directory, *SiteCgroups(directory.name).folders]
            assert all(map(Path.exists, made))
        finally:
            trial.send_signal(number)

    def is_gone():
        return not any(map(Path.exists, made)) and not processes_that_mention(temporary)

    until(is_gone, PATIENCE_SECONDS, "all is gone", poll_seconds=1)
