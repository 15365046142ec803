"""What drivers conclude from their notes on a stop signal, and from the counters of a cgroup."""

import signal

import pytest

from vacnet.drivers.process import processes
from vacnet.drivers.process.handlers import judge_signal
from vacnet.drivers.process.leaving import DROPPED, FATAL, HANDLED, PERHAPS_FATAL
from vacnet.drivers.process.status import usage_with_kills
from vacnet.machines.driver import Reaction, Usage


@pytest.mark.parametrize(
    ("notes", "exit_code", "seconds", "reaction"),
    [
        pytest.param([], 143, 0, None, id="signalled by an older version"),
        pytest.param([FATAL], 0, 9, Reaction.KILLED, id="a shell hides the exit code"),
        pytest.param([HANDLED], 143, 0, Reaction.HANDLED, id="raised again"),
        pytest.param([DROPPED, HANDLED], 0, 9, Reaction.HANDLED, id="process 1 set its handler late"),
        pytest.param([DROPPED], 137, 9, Reaction.IGNORED, id="process 1 had to be killed"),
        pytest.param([DROPPED], 0, 0, None, id="process 1 left at once"),
        pytest.param([PERHAPS_FATAL], 143, 0, Reaction.KILLED, id="a trap forwarded it"),
        pytest.param([PERHAPS_FATAL], 143, 9, None, id="a trap waited for the job"),
        pytest.param([PERHAPS_FATAL], 0, 0, None, id="a trap ended the worker in another way"),
    ],
)
def test_the_reaction_follows_from_the_notes_and_the_end(notes, exit_code, seconds, reaction):
    sent = judge_signal(dict.fromkeys(notes, 100.0), signal.SIGTERM, exit_code, 100.0 + seconds)
    assert (sent and sent.reaction) == reaction


@pytest.mark.parametrize(("peak", "is_below"), [("1000", False), ("300", True), ("", False)])
def test_kills_in_cgroup_v2_are_blamed_on_the_host_only_after_a_low_peak(tmp_path, peak, is_below):
    for name, text in {"events": "oom_kill 2\n", "max": "1000", "peak": peak}.items():
        (tmp_path / f"memory.{name}").write_text(text)
    usage = usage_with_kills(0.0, 0, processes.counters([str(tmp_path)]))
    assert usage == Usage(0.0, oom_kills=2, is_below_limit=is_below)
