"""A full disk, for real: nothing new is made, every end is kept, and all heals when there is room.

A small file system needs a mount name space; where the kernel grants none to this user, those tests
are left out and the one with a limit on file sizes remains.
"""

import errno
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests import wording
from tests.unit.record.record_samples import Clocks, without_free_space
from vacnet.record.disk_full import disk_problem

ROOT = Path(__file__).parents[3]
STORY = "tests.unit.record.story_full_disk"
MOUNTED = 'mount -t tmpfs -o size=64m vacnet-test "$1" && exec "$2" -m "$3" "$4" "$1"'


def told(command):
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=100)
    return done.stdout.splitlines()[-1] if done.returncode == 0 else done.stdout + done.stderr


def can_mount():
    command = ["unshare", "--map-root-user", "--mount", "mount", "-t", "tmpfs", "none", "/mnt"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


@pytest.mark.medium
@pytest.mark.parametrize("story", ["tmpfs", "eaten", "start", "read_only"])
def test_on_a_small_file_system(story, tmp_path):
    if not can_mount():
        pytest.skip("this user may not mount a file system in a name space of its own")
    shell = ["unshare", "--map-root-user", "--mount", "sh", "-c", MOUNTED, "sh"]
    assert told([*shell, str(tmp_path), sys.executable, STORY, story]) == "done"


@pytest.mark.medium
def test_with_a_limit_on_the_size_of_files(tmp_path):
    command = [sys.executable, "-m", STORY, "limit", str(tmp_path)]
    assert told(command) == "done"


def test_each_error_of_a_file_has_its_own_remedy():
    numbers = errno.ENOSPC, errno.EDQUOT, errno.EACCES, errno.EROFS, errno.ENOTDIR
    problems = [disk_problem(OSError(number, os.strerror(number), "/some/path")) for number in numbers]
    assert len({problem.remedy for problem in problems}) == len(numbers)
    wording.check(problems)


async def test_a_reserve_file_that_cannot_be_created_is_reported_with_the_cause(tmp_path):
    reserve = tmp_path / "ballast"
    reserve.mkdir()
    record = await Clocks().open(tmp_path / "vacnet.db")
    wording.check(without_free_space(record.problem))
    reserve.rmdir()
    while record.problem:
        await record.flush()
    assert reserve.is_file()
    await record.close()
