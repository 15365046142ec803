"""A target's variables: where the file is found, what overrides what, and what is never stored."""

import os

import pytest
from msgspec.structs import replace

from tests import wording
from tests.builders import HOST
from tests.unit.machines.samples import spec
from vacnet.config.settings import read_settings
from vacnet.config.toml import SourceFile
from vacnet.config.variables import TOTAL_MAX
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import SYSTEM_PATH, public_command, read_launch, read_variables
from vacnet.machines.spec import decode_spec, encode_spec

FILE = "environment_file = 'shop.env'\n"


@pytest.fixture
def target(tmp_path):
    """Return a function that makes a target in `conf.d`, and `shop.env` beside it if there is a text."""
    (tmp_path / "conf.d").mkdir()

    def make(lines, variables=None):
        if variables is not None:
            (tmp_path / "conf.d/shop.env").write_text(variables)
        text = f"[space]\nname = 's'\n[targets.shop]\nroot_image = 'docker://shop:1'\n{lines}\n"
        source = SourceFile(f"{tmp_path}/conf.d/shop.toml", text.encode())
        return read_settings([source], replace(HOST, config_directory=str(tmp_path))).settings.targets[0]

    return make


def test_the_file_is_read_each_time_and_the_targets_folder_comes_first(target, tmp_path):
    shop = target(FILE)
    for folder in (".", "conf.d", "files/shop"):
        (tmp_path / folder).mkdir(parents=True, exist_ok=True)
        (tmp_path / folder / "shop.env").write_text(f"FROM={folder}")
        assert read_variables(shop) == {"FROM": folder}


def test_environment_overrides_the_file_and_each_can_refer_to_the_other(target):
    lines = FILE + "environment = { LEVEL = 'info', HOST = 'broker', FLAGS = '${FLAGS} -v' }"
    variables = read_variables(target(lines, "LEVEL=debug\nURL=redis://${HOST}\nFLAGS=-q"))
    assert variables == {"LEVEL": "info", "HOST": "broker", "URL": "redis://broker", "FLAGS": "-q -v"}


def test_entries_of_environment_refer_to_each_other_in_any_order(target):
    shop = target(FILE + "environment = { A = '${B}/0', B = 'redis://${HOST}', C = '$A' }", "HOST=h\nB=old")
    assert read_variables(shop) == {"A": "redis://h/0", "B": "redis://h", "C": "redis://h/0", "HOST": "h"}


def test_only_the_path_can_be_extended_and_nothing_comes_from_the_factorys_own_variables(target, monkeypatch):
    monkeypatch.setenv("OWN", "secret")
    shop = target(FILE + "environment = { PATH = '/srv/bin:$PATH', COPY = '${OWN:-}' }", "OWN")
    assert read_variables(shop) == {"PATH": f"/srv/bin:{SYSTEM_PATH}", "COPY": ""}


def test_a_command_gets_its_machines_size_and_name_and_a_value_stays_one_argument(target):
    command = "run ${VACNET_PROCESSORS} ${VACNET_MEMORY_MB} $VACNET_MEMORY_BYTES ${NAME}"
    lines = f"{FILE}command = '{command}'\nworking_directory = '${{ROOT}}/app'"
    shop = target(lines, "NAME=at ${VACNET_MACHINE_NAME}\nROOT=/srv\nVACNET_PROCESSORS=99")
    launch = read_launch(shop, spec(target=shop))
    assert launch.command == ("run", "4", "8192", str(8 << 30), "at wn01-03.example.org")
    assert launch.directory == "/srv/app"
    assert launch.variables["VACNET_PROCESSORS"] == "4"


MISTAKES = {
    "variable.no-file": (FILE, None),
    "variable.file-too-large": (FILE, "#" * (TOTAL_MAX + 1)),
    "variable.bad-line": (FILE, "A=1\nhunter2 hunter2"),
    "variable.not-set": ("command = 'run ${UNSET}'", None),
    "variable.circle": ("environment = { A = '$B', B = '$A' }", None),
    "variable.relative-directory": (FILE + "working_directory = '${ROOT}'", "ROOT=hunter2"),
}


@pytest.mark.parametrize("code", MISTAKES)
def test_a_mistake_is_reported_without_a_value(target, code):
    with wording.raises(UnavailableError, code) as caught:
        read_launch(target(*MISTAKES[code]))
    assert "hunter2" not in str(caught.value)


def test_a_named_pipe_is_not_taken_for_the_file(target, tmp_path):
    os.mkfifo(tmp_path / "conf.d/shop.env")
    with pytest.raises(UnavailableError):
        read_launch(target(FILE))


def test_a_stored_spec_and_a_logged_command_have_no_secret(target):
    shop = target("""command = 'run -b redis://:hunter2@broker ${KEY}'
        environment = { KEY = 'hunter2' }
        queue = { kind = 'http', url = 'https://a/jobs?key=hunter2', token = 'hunter2' }""")
    stored = encode_spec(spec(target=shop))
    assert b"hunter2" not in stored
    assert decode_spec(stored).target.is_long_running
    assert decode_spec(stored).target.digest() == shop.digest()
    assert public_command(shop) == ["run", "-b", "redis://***@broker", "${KEY}"]
