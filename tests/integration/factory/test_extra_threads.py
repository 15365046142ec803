"""A real factory whose worker runs more threads than it has processors."""

import os
import sys

import pytest

from tools.space.settings import write_file
from tools.waiting import until
from vacnet.api.vetoes import Veto

PATIENCE_SECONDS = 60.0
LIMIT = max(2, os.cpu_count())
PROGRAM = """
import os, pathlib, sys
from vacnet.cli import main
from vacnet.factory import excess_load
os.getloadavg = lambda file=pathlib.Path(sys.argv.pop(1)): [float(file.read_text())]
excess_load.AVERAGE_SECONDS = 0.001
main()
"""
"""Takes the load from a file, because other tests share the host, and does not average for minutes."""
TARGETS = """
[factory]
processors = 2
pin_processors = true
overload_per_processor = 1
[targets.video]
target_share = 1
max_machines_running = 1
command = ["sh", "-c", "for n in 1 2 3 4; do (while :; do :; done) & done; wait"]
"""
MAIL = '[targets.mail]\ntarget_share = 1\ncommand = "sleep 1000"'


@pytest.mark.slow
@pytest.mark.parametrize("fragment", [TARGETS], ids=["pinned"])
def test_extra_threads_of_one_target_do_not_keep_another_from_starting(make_space):
    space = make_space(1)
    (factory,) = space.members
    load = factory.directory / "load"
    write_file(load, "0")
    factory.start((sys.executable, "-c", PROGRAM, load, "run", "--config"))
    space.wait_whole()

    def runs(target):
        return any(one.target == target for one in factory.client().machines().machines)

    def is_vetoed():
        return [one.rule for one in factory.client().why("video").why.vetoes] == [Veto.OVERLOAD]

    until(lambda: runs("video"), PATIENCE_SECONDS, "the first target runs")
    write_file(load, str(LIMIT + 4))
    until(is_vetoed, PATIENCE_SECONDS, "more load than that of the three extra threads is a veto")
    space.settings("mail", MAIL)
    write_file(load, str(LIMIT + 2))
    until(lambda: runs("mail"), PATIENCE_SECONDS, "the other target runs")
