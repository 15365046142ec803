"""A factory with virtual machines, killed around every engine call, and at random, costs nothing.

The stories are those of the process driver (tests/integration/faults), all of them; what their machines are
stands in `vm_payloads`.
"""

from __future__ import annotations

import random
import time
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial

import psutil
import pytest

from tests.engines.network_of import network_of
from tests.integration.faults.dying import lose_record
from tests.integration.faults.engine_space import PATIENCE_SECONDS
from tests.integration.faults.fate import STAR, Fate
from tests.integration.faults.scene import directory
from tests.integration.faults.stories import NOT_FOR_VMS, STORIES, engine_points_of
from tests.integration.libvirt.vm_payloads import LONG, NO_PROGRAM, SHORT, options_of
from tests.integration.libvirt.vm_space import sector, vm_space
from tools.waiting import until

pytestmark = [pytest.mark.engine("libvirt"), pytest.mark.timeout(1200)]

AT_ONCE = 2
"""Scenes that are played side by side: so many machines run."""
ROWS = tuple(row for row in STORIES if row not in NOT_FOR_VMS)
WORDS = ("100 ", "200 ended", "700 fizzled")
REFUSED = "500 "
"""As begins what is said of a start that QEMU refused, or in the midst of which it was killed."""
CRASHED = "700 QEMU crashed"
KILL_SECONDS_MAX = 2.0
VICTIMS = (("factory",), ("libvirt",), ("qemu",), ("factory", "libvirt"))

Tell = Callable[[str, object], None]


def _play(libvirt, story, point):
    """Play a story with a kill at a point; return what is wrong in the end."""
    with ExitStack() as held:
        home = held.enter_context(directory())
        held.enter_context(network_of(libvirt.holder))
        stage = held.enter_context(vm_space(home, libvirt, {STAR: options_of(story, home)}))
        return _play_on(stage, story, point)


def _play_on(stage, story, point):
    (member,) = stage.members
    wrong = stage.kill(member, Fate(point=story.before)) if story.before else []
    if story.loses_record:
        lose_record(member)
    if story.ends_between:
        until(lambda: not _running(stage), PATIENCE_SECONDS, "the machine has ended")
    wrong += stage.kill(member, story.fate(point, 1), record_lost=story.loses_record)
    stage.rest()
    words = (*WORDS, REFUSED) if story.payload == NO_PROGRAM else WORDS
    return [*wrong, *stage.wrong(words, adopted=story.loses_record)]


def _running(stage):
    """Return True if a QEMU of this space runs."""
    names = [f"guest={name}" for name in stage.domains()]
    return any(name in word for one in stage.libvirt.emulators() for name in names for word in _words_of(one))


def _words_of(pid):
    try:
        return psutil.Process(pid).cmdline()
    except psutil.Error:
        return []


@pytest.mark.slow
@pytest.mark.parametrize("row", ROWS)
def test_a_kill_in_any_row_of_the_life_cycle_costs_no_virtual_machine(libvirt, row, record_property):
    points = engine_points_of(row)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        wrong = list(pool.map(lambda point: _play(libvirt, STORIES[row], point), points))
    bad = [(point, lines) for point, lines in zip(points, wrong, strict=True) if lines]
    record_property("told", f"virtual {row:<18}{len(points):>4} kills{len(bad):>4} of them cost something")
    assert not bad, "\n".join(f"{point}: {line}" for point, lines in bad for line in lines)


@pytest.mark.slow
@pytest.mark.parametrize("kills", [4, 20])
def test_kills_of_factory_libvirt_and_qemu_at_random_moments_cost_no_truth(
    libvirt, inside, root, kills, record_property
):
    seed = random.randrange(1 << 30)
    lots, killed = random.Random(seed), Counter[str]()
    with vm_space(root, libvirt, {"short": sector(root, SHORT), "long": sector(root, LONG)}) as stage:
        (member,) = stage.members
        for number in range(kills):
            member.start()
            until(lambda: bool(libvirt.emulators()), PATIENCE_SECONDS, "there is something to lose")
            time.sleep(lots.uniform(0, KILL_SECONDS_MAX))  # a kill at a random moment is what is tested
            killed += _kill_all(VICTIMS[number % len(VICTIMS)], libvirt, member)
        stage.rest()
        wrong = stage.wrong((*WORDS, CRASHED, REFUSED))
        ends = Counter(row.message for record in stage.records().values() for row in record.rows.values())
    blamed = sum(times for words, times in ends.items() if words.startswith((CRASHED, REFUSED)))
    if blamed > killed["qemu"]:
        wrong.append(f"{blamed} are to blame for their end, and {killed['qemu']} were killed")
    record_property("told", f"virtual random kills {dict(killed)}, seed {seed}: {_short(ends)}")
    assert not wrong, "\n".join([f"seed {seed}", *wrong])


def _short(ends):
    """Return how often machines ended, by the first words."""
    found = Counter[str]()
    for words, times in ends.items():
        found[" ".join(words.split()[:4])] += times
    return dict(found)


def _kill_all(victims, libvirt, member):
    """Kill one after the other at once; return how many of what were there to be killed."""
    there = {"factory": 1, "libvirt": 1, "qemu": len(libvirt.emulators()[:1])}
    kills: Mapping[str, Callable[[], object]]
    kills = {"factory": member.kill, "libvirt": libvirt.kill, "qemu": partial(_kill_emulator, libvirt)}
    for what in victims:
        kills[what]()
    if "libvirt" in victims:
        _mend(libvirt)
        libvirt.start()
    return Counter({what: there[what] for what in victims})


def _mend(libvirt):
    """Do by hand what libvirt 9 cannot: let go of a domain that it had begun to start and gave no QEMU yet.

    For some ten milliseconds of each start its status file has process 0. The next libvirt then takes the
    domain for one that is starting for ever, and no call ends or removes it
    (docs/grid-sites/virtual-machines.md).
    """
    for file in (libvirt.home / "run" / "qemu").glob("*.xml"):
        if "reason='starting up' pid='0'" in file.read_text():
            file.unlink()


def _kill_emulator(libvirt):
    for pid in libvirt.emulators()[:1]:
        with suppress(psutil.NoSuchProcess):
            psutil.Process(pid).kill()
