"""`vacnet config example` installs a whole target in `conf.d` and `files`."""

import json
import os
import re
from pathlib import Path

import pytest

from tests import wording
from vacnet.cli.config.example import EXAMPLES, examples
from vacnet.exits import Exit
from vacnet.host.load_config import load_config

pytestmark = pytest.mark.medium


@pytest.fixture
def etc(vacnet, tmp_path):
    assert vacnet("config", "init", "--config", tmp_path / "etc", "--space", "a.example").returncode == 0
    return tmp_path / "etc"


def install(vacnet, *words):
    return json.loads(vacnet("config", "example", *words, "--json").stdout)["files"]


def test_without_a_name_examples_and_their_variants_are_listed(vacnet):
    assert {"rq", "rq/burst", "batch"} < set(vacnet("config", "example").stdout.split())


@pytest.mark.parametrize("name", examples())
def test_an_example_gives_good_settings_and_all_programs_that_it_names(vacnet, etc, name):
    files = install(vacnet, name, "--config", etc)
    settings = load_config(etc).settings
    assert settings.targets or settings.pipes
    assert {Path(file).parts[0] for file in files} - {"files"} == {"conf.d"}
    text = "".join((etc / file).read_text() for file in files)
    assert "/etc/vacnet" not in text
    for named in re.findall(rf"{etc}/files/([\w-]+/[\w.-]+)", text):
        assert (etc / "files" / named).stat().st_mode & 0o100 == (EXAMPLES / named).stat().st_mode & 0o100


def test_edited_files_are_kept(vacnet, etc):
    install(vacnet, "batch", "--config", etc)
    (etc / "conf.d/batch.toml").write_text("# mine")
    (etc / "files/batch/worker").unlink()
    wording.check(vacnet("config", "example", "batch", "--config", etc).stdout)
    assert (etc / "conf.d/batch.toml").read_text() == "# mine"
    assert (etc / "files/batch/worker").exists()


@pytest.mark.parametrize(
    ("user", "chosen", "result"), [(0, "", "vacpayload"), (0, "own", "own"), (900, "", "")]
)
def test_a_process_user_is_set_only_if_root_has_chosen_none(vacnet, etc, monkeypatch, user, chosen, result):
    monkeypatch.setattr("os.geteuid", lambda: user)
    (etc / "conf.d/a.toml").write_text(f'runtimes.process.process_user = "{chosen}"' if chosen else "# none")
    install(vacnet, "rq", "--config", etc)
    assert load_config(etc).settings.process.process_user == result


def test_files_that_are_written_elsewhere_name_their_place_on_the_hosts(vacnet, tmp_path):
    assert set(install(vacnet, "batch", "--to", tmp_path)) == {"files/batch/worker", "conf.d/batch.toml"}
    assert '"/etc/vacnet/files/batch/worker"' in (tmp_path / "conf.d/batch.toml").read_text()


@pytest.mark.parametrize(
    ("name", "folder", "code"),
    [
        ("celry", "etc", Exit.NO_INPUT),
        ("../demo", "etc", Exit.NO_INPUT),
        ("rq", "my etc", Exit.WRONG_USE),
        ("rq", "none", Exit.NO_INPUT),
        ("rq", "etc/vacnet.toml", Exit.FAILED),
    ],
)
def test_a_wrong_name_or_directory_is_refused_and_nothing_is_written(vacnet, etc, name, folder, code):
    before = set(etc.parent.rglob("*"))
    done = vacnet("config", "example", name, "--config", etc.parent / folder)
    assert (done.returncode, set(etc.parent.rglob("*"))) == (code, before)
    wording.check(done.stderr)


@pytest.mark.parametrize(
    ("text", "code"),
    [('[targets.rq]\nroot_image = "x"\nuser_data = "x"', Exit.FAILED), ("typo", Exit.BAD_SETTINGS)],
    ids=["same-name", "unreadable"],
)
def test_an_example_that_could_override_the_sites_settings_is_refused(vacnet, etc, text, code):
    (etc / "conf.d/mine.toml").write_text(text)
    before = set(etc.rglob("*"))
    done = vacnet("config", "example", "rq/burst", "--config", etc)
    assert (done.returncode, set(etc.rglob("*"))) == (code, before)
    wording.check(done.stderr)


def test_machines_can_enter_an_examples_folder_whatever_the_umask(vacnet, etc):
    umask = os.umask(0o077)
    try:
        install(vacnet, "celery", "--config", etc)
    finally:
        os.umask(umask)
    assert (etc / "files/celery").stat().st_mode & 0o777 == 0o755
