"""What `vacnet exec` refuses before it starts anything. `tests/integration/as_is` has the rest."""

import json
import os

import pytest
import structlog

from tests import wording
from vacnet.exits import Exit

SETTINGS = """
[space]
name = "test"
[runtimes.process]
process_user = "nobody"
[targets.shop]
command = "true"
[targets.guest]
machine_model = "vm-raw"
root_image = "/images/guest.qcow2"
user_data = "cloud-config"
"""


@pytest.fixture
def execute(vacnet, tmp_path):
    """Yield a call that expects an exit code, with more settings if any."""

    def call(exit_code, *words, more=""):
        (tmp_path / "vacnet.toml").write_text(SETTINGS + more)
        done = vacnet("exec", "--config", tmp_path, *words)
        assert (done.returncode, done.stdout, list(tmp_path.glob("state/*"))) == (exit_code, "", [])
        wording.check(done.stderr)

    logging, mask = structlog.get_config(), os.umask(0o022)
    yield call
    structlog.configure(**logging)
    os.umask(mask)


def test_an_unknown_target_is_refused_with_a_suggestion(execute):
    execute(Exit.NO_INPUT, "shpo", "--", "true")


def test_virtual_machines_and_clouds_are_refused(execute):
    execute(Exit.WRONG_USE, "guest")
    execute(Exit.WRONG_USE, "guest", more='[runtimes.openstack]\ncloud = "far"\n')


def test_the_targets_of_a_pipe_are_known(execute, tmp_path):
    entry = {"suffix": "vm", "machine_model": "vm-raw", "root_image": "https://example.org/i"}
    entry |= {"user_data": "https://example.org/u", "target_share": 1}
    (tmp_path / "pipe").write_text(json.dumps({"machinetypes": [entry]}))
    execute(Exit.WRONG_USE, "lab-vm", more=f'[pipes.lab]\nvacuum_pipe_url = "{tmp_path}/pipe"\n')


def test_bad_or_missing_settings_are_refused(execute, tmp_path):
    execute(Exit.BAD_SETTINGS, "shop", more="gpus = -1\n")
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "conf.d" / "gone.toml").symlink_to("nowhere")
    execute(Exit.NO_INPUT, "shop")


def test_a_command_that_cannot_be_meant_is_refused(execute):
    execute(Exit.WRONG_USE, "shop", "ls", "-l")
    execute(Exit.WRONG_USE, "shop", "--", "")
    execute(Exit.WRONG_USE, "shop", "--", "ls", os.fsdecode(b"\xff"))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a directory away")
def test_even_root_is_refused_for_the_factory_of_another_user(execute, tmp_path):
    (tmp_path / "state").mkdir()
    os.chown(tmp_path / "state", 65534, -1)
    execute(Exit.NO_PERMISSION, "shop")


def test_settings_that_the_caller_cannot_read_are_refused(bound_program, tmp_path):
    (tmp_path / "vacnet.toml").touch(0)
    done = bound_program("exec", "--config", tmp_path, "shop")
    assert done.returncode == Exit.NO_PERMISSION
    wording.check(done.stderr)
