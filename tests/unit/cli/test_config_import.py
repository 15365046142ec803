"""`vacnet config import`: files of Vac become settings that a factory takes, and nothing is overwritten."""

import json

import pytest

from tests import wording
from vacnet.exits import Exit

MAIN = "[settings]\nvac_space = vac01.example.org\nfactories = . wn02.example.org\ndescription = ours\n"
FRAGMENTS = {
    "20-more.conf": "[vacuum_pipe vo]\ntarget_share = 2\n",
    "10-vo.conf": "[vacuum_pipe vo]\nvacuum_pipe_url = /srv/vo.pipe\ntarget_share = 1\n",
    "README": "not read",
}


@pytest.fixture
def vac(tmp_path):
    """Return the path of a site's vac.conf, with its fragments beside it."""
    (tmp_path / "vac.d").mkdir()
    for name, text in FRAGMENTS.items():
        (tmp_path / "vac.d" / name).write_text(text)
    (tmp_path / "vac.conf").write_text(MAIN)
    return tmp_path / "vac.conf"


@pytest.mark.parametrize("with_directory", [False, True])
def test_what_is_written_is_good_and_what_is_lost_is_reported(vacnet, vac, tmp_path, with_directory):
    etc = tmp_path / "etc"
    done = vacnet("config", "import", vac, *[vac.with_suffix(".d")] * with_directory, "--to", etc)
    assert done.returncode == 0
    (line,) = done.stderr.splitlines()
    assert f"{vac}:4: [settings] description: " in line
    assert "target_share = 2" in (etc / "vacnet.toml").read_text()
    assert '"wn02.example.org",' in (etc / "peers.toml").read_text()
    commands = [line.partition("#")[0].split()[1:] for line in done.stdout.splitlines() if "  vacnet" in line]
    assert [vacnet(*command).returncode for command in commands] == [0, 0]


def test_files_that_exist_are_replaced_only_by_force(vacnet, vac, tmp_path):
    (tmp_path / "peers.toml").write_text("peers = []")
    done = vacnet("config", "import", vac, "--to", tmp_path)
    assert done.returncode == Exit.FAILED
    wording.check(done.stderr)
    assert not (tmp_path / "vacnet.toml").exists()
    assert vacnet("config", "import", vac, "--to", tmp_path, "--force").returncode == 0
    assert "wn02" in (tmp_path / "peers.toml").read_text()


def test_a_host_that_has_a_key_needs_no_new_one(vacnet, vac, tmp_path):
    command = "vacnet key new"
    assert command in vacnet("config", "import", vac, "--to", tmp_path).stdout
    (tmp_path / "space.key").touch()
    assert command not in vacnet("config", "import", vac, "--to", tmp_path, "--force").stdout


def test_as_json_it_tells_what_was_read_written_and_lost(vacnet, vac, tmp_path):
    vac.write_text(MAIN + "[machinetype a]\ntarget_share = 1\n")
    done = vacnet("config", "import", vac, "--to", tmp_path / "etc", "--json")
    answer = json.loads(done.stdout)
    assert (done.returncode, answer["good"]) == (Exit.BAD_SETTINGS, False)
    assert [name.rpartition("/")[2] for name in answer["sources"]] == [
        "10-vo.conf",
        "20-more.conf",
        "vac.conf",
    ]
    assert [problem["key"] for problem in answer["problems"]] == [
        "[settings] description",
        "targets.a.root_image",
    ]


def test_what_has_to_be_corrected_by_hand_is_the_first_thing_to_do(vacnet, vac, tmp_path):
    vac.write_text(MAIN + "total_processors = many\n")
    done = vacnet("config", "import", vac, "--to", tmp_path / "etc")
    assert done.returncode == Exit.BAD_SETTINGS
    assert f'{vac}:5: [settings] total_processors: "many"' in done.stderr
    wording.check(done.stdout)


def test_a_site_may_have_a_directory_alone_but_not_nothing(vacnet, vac, tmp_path):
    vac.rename(vac.with_name("vac.d") / "vac.conf")
    assert vacnet("config", "import", vac, "--to", tmp_path / "etc").returncode == 0
    done = vacnet("config", "import", tmp_path / "none.conf", "--to", tmp_path / "other")
    assert done.returncode == Exit.NO_INPUT
    assert "none.conf" in done.stderr


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("", Exit.NO_INPUT),
        ("[other]\nx = 1\n", Exit.NO_INPUT),
        ("[settings]\nfactories = .\n", Exit.NO_INPUT),
        ("[settings]\ntotal_processors = many\n", Exit.BAD_SETTINGS),
        ("[machinetype my_vo]\ntarget_share = 1\n", Exit.BAD_SETTINGS),
    ],
)
def test_files_without_anything_to_import_replace_nothing(vacnet, vac, tmp_path, text, code):
    assert vacnet("config", "import", vac, "--to", tmp_path / "etc").returncode == 0
    before = (tmp_path / "etc/vacnet.toml").read_text()
    (tmp_path / "empty.conf").write_text(text)
    done = vacnet("config", "import", tmp_path / "empty.conf", "--to", tmp_path / "etc", "--force")
    assert done.returncode == code
    assert f"{tmp_path}/empty.conf" in done.stderr.splitlines()[-1]
    assert (tmp_path / "etc/vacnet.toml").read_text() == before


@pytest.mark.parametrize("mode", [0o600, 0o644])
def test_what_was_closed_to_others_stays_closed(vacnet, vac, tmp_path, mode):
    (tmp_path / "vac.d/10-vo.conf").chmod(mode)
    assert vacnet("config", "import", vac, "--to", tmp_path / "etc").returncode == 0
    assert (tmp_path / "etc/vacnet.toml").stat().st_mode & 0o777 == mode
