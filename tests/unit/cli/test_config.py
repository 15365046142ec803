"""`vacnet config`: files are made, checked and shown; whatever a start refuses, a check finds first."""

import asyncio
import json
import socket

import pytest

from tests import wording
from tests.integration.pages.blocks import ROOT, blocks_of
from tests.support import past
from tests.support.canned_factory import answering
from tools.space.space import free_ports
from vacnet.config.key_file import read_keys
from vacnet.config.toml import SourceFile
from vacnet.exits import Exit
from vacnet.factory.daemon import run_factory
from vacnet.factory.host import boot_id, boot_seconds
from vacnet.host.settings import RunOptions
from vacnet.record.store import Record

FILES = ("vacnet.toml", "peers.toml", "space.key")


def problems_in(vacnet, config, **more):
    """Return the key and the code of each problem that `config check` finds."""
    answer = json.loads(vacnet("config", "check", "--config", config, "--json", **more).stdout)
    return [(one["key"], one["code"]) for one in answer["problems"]]


@pytest.fixture
def made(vacnet, tmp_path):
    """Return a directory as `config init` makes it."""
    directory = tmp_path / "etc"
    assert vacnet("config", "init", "--config", directory, "--space", "test.example").returncode == 0
    main = (directory / "vacnet.toml").read_text(encoding="utf-8")
    listen = f'listen = "127.0.0.1:{free_ports(1)[0]}"'  # another factory may have the usual one
    (directory / "vacnet.toml").write_text(
        main.replace('# listen = "0.0.0.0:8885" ', listen, 1), encoding="utf-8"
    )
    return directory


def test_init_writes_settings_that_a_factory_takes(vacnet, made):
    done = vacnet("config", "check", "--config", made)
    assert (done.returncode, done.stderr) == (0, "")
    assert "test.example" in done.stdout


def test_the_key_can_be_read_by_its_owner_alone(made):
    assert (made / "space.key").stat().st_mode & 0o777 == 0o600
    keys, problems = read_keys(SourceFile("space.key", (made / "space.key").read_bytes()))
    assert ([key.role for key in keys], problems) == (["member"], ())


def test_two_inits_make_two_keys(vacnet, made, tmp_path):
    vacnet("config", "init", "--config", tmp_path / "other")
    assert (tmp_path / "other/space.key").read_text() != (made / "space.key").read_text()


def test_init_never_overwrites(vacnet, made):
    before = {name: (made / name).read_bytes() for name in FILES}
    done = vacnet("config", "init", "--config", made)
    assert done.returncode == 0
    assert done.stdout.count("kept ") == len(FILES)
    assert {name: (made / name).read_bytes() for name in FILES} == before


def test_a_name_for_settings_that_are_there_is_refused_before_anything_is_written(vacnet, made):
    (made / "space.key").unlink()
    done = vacnet("config", "init", "--config", made, "--space", "other.example")
    assert done.returncode == Exit.FAILED
    wording.check(done.stderr)
    assert not (made / "space.key").exists()


def test_init_prints_the_commands_with_which_the_first_job_adds_a_host(vacnet, made):
    """`test_new_site.py` runs that page."""
    output = vacnet("config", "init", "--config", made).stdout.replace(f" --config {made}", "")
    printed = [line.partition("#")[0].strip() for line in output.strip().splitlines()[-2:]]
    (block,) = (one for one in blocks_of(ROOT / "docs/getting-started/first-job.md") if "push" in one.text)
    assert printed == block.text.replace("vac02.example.org", "HOST").partition(" --package")[0].splitlines()


def test_a_given_key_is_taken_and_a_bad_one_refused(vacnet, made, tmp_path):
    (tmp_path / "bad").write_text("member 1234\n")
    other = tmp_path / "other"
    done = vacnet("config", "init", "--config", other, "--key", tmp_path / "bad")
    assert done.returncode == Exit.BAD_SETTINGS
    assert "1234" not in done.stderr
    assert not other.exists()
    assert vacnet("config", "init", "--config", other, "--key", made / "space.key").returncode == 0
    assert (other / "space.key").read_bytes() == (made / "space.key").read_bytes()


def test_check_names_file_and_line_of_every_problem_at_once(vacnet, made):
    path = made / "vacnet.toml"
    lines = [*path.read_text().splitlines(), "[targets.x]", "target_shar = 1", 'machine_model = "dockr"']
    path.write_text("\n".join(lines))
    done = vacnet("config", "check", "--config", made)
    assert done.returncode == Exit.BAD_SETTINGS
    assert done.stdout == ""
    assert f"{path}:{len(lines) - 1}: " in done.stderr
    assert f"{path}:{len(lines)}: " in done.stderr


def test_check_also_reads_key_and_peers(vacnet, made):
    (made / "space.key").write_text("observe \n")
    (made / "peers.toml").write_text("peers = [\n")
    done = vacnet("config", "check", "--config", made)
    assert done.returncode == Exit.BAD_SETTINGS
    assert str(made / "space.key") in done.stderr
    assert str(made / "peers.toml") in done.stderr


def test_check_as_json_has_problems_for_programs(vacnet, made):
    (made / "vacnet.toml").write_text("[space]\nname = 3\n")
    done = vacnet("config", "check", "--config", made, "--json")
    answer = json.loads(done.stdout)
    assert (done.returncode, answer["schema"], answer["good"]) == (Exit.BAD_SETTINGS, 1, False)
    assert answer["problems"][0]["place"] == {"file": str(made / "vacnet.toml"), "line": 2}


def test_show_tells_where_each_value_stands(vacnet, made):
    lines = (made / "vacnet.toml").read_text().splitlines()
    number = next(index for index, line in enumerate(lines, 1) if line.startswith("name = "))
    values = {
        row["key"]: row
        for row in json.loads(vacnet("config", "show", "--config", made, "--json").stdout)["values"]
    }
    assert values["space.name"]["value"] == '"test.example"'
    assert values["space.name"]["place"] == f"{made}/vacnet.toml:{number}"
    assert values["factory.draining"]["place"] == "built-in"


def test_settings_that_are_not_there_are_named(vacnet, tmp_path):
    done = vacnet("config", "check", "--config", tmp_path / "none")
    assert done.returncode == Exit.BAD_SETTINGS
    assert "vacnet config init" in done.stderr


def test_commands_to_copy_name_the_directory_as_every_shell_has_it(vacnet, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    output = vacnet("config", "init", "--config", "here").stdout
    assert f"vacnet run --config {tmp_path}/here" in output
    assert f"vacnet config push --config {tmp_path}/here" in output
    output = vacnet("config", "init", "--config", "my site").stdout
    assert f"vacnet run --config '{tmp_path}/my site'" in output


def test_a_directory_that_is_not_ours_is_reported_with_the_option_that_names_another(
    vacnet, tmp_path, monkeypatch
):
    monkeypatch.setattr("os.access", lambda path, _mode: path != tmp_path)  # root may write everywhere
    done = vacnet("config", "init", "--config", tmp_path / "etc")
    assert done.returncode == Exit.NO_PERMISSION
    assert str(tmp_path) in done.stderr
    assert "--config" in done.stderr


def test_a_name_that_no_space_can_have_is_refused_before_anything_is_written(vacnet, tmp_path):
    done = vacnet("config", "init", "--config", tmp_path / "etc", "--space", "bad name!")
    assert done.returncode == Exit.WRONG_USE
    assert '"bad name!"' in done.stderr
    assert not (tmp_path / "etc").exists()


def test_a_space_that_is_named_after_the_host_is_reported(vacnet, made, tmp_path):
    assert "--space" in vacnet("config", "init", "--config", tmp_path / "other").stdout.split("\n\n")[0]
    assert "--space" not in vacnet("config", "init", "--config", made).stdout.split("\n\n")[0]


def test_init_with_a_key_suggests_a_peer_and_no_further_hosts(vacnet, made, tmp_path):
    given = ("--config", tmp_path / "other", "--space", "test.example", "--key", made / "space.key")
    output = vacnet("config", "init", *given).stdout
    assert f"vacnet peers add HOST --config {tmp_path}/other" in output
    assert "vacnet config push" not in output


def test_a_key_of_the_peers_file_that_nobody_knows_is_a_warning_as_to_a_factory(vacnet, made):
    (made / "peers.toml").write_text('foo = 1\npeers = ["vac02.example.org"]\n')
    done = vacnet("config", "check", "--config", made)
    assert (done.returncode, "1 peer" in done.stdout) == (0, True)
    assert f"warning: {made}/peers.toml:1: foo: " in done.stderr


def test_settings_without_a_target_say_that_nothing_is_made(vacnet, made):
    assert "[targets.NAME]" in vacnet("config", "check", "--config", made).stdout


def test_a_peers_file_that_the_settings_name_must_exist(vacnet, made):
    (made / "conf.d/a.toml").write_text(f'[space]\npeers_file = "{made}/none.toml"\n')
    assert problems_in(vacnet, made) == [("", "peers.no-file")]
    assert vacnet("config", "check", "--config", made).returncode == 0


@pytest.mark.parametrize("command", ["check", "show"])
def test_a_path_as_an_argument_points_to_the_option(vacnet, command):
    done = vacnet("config", command, "/elsewhere")
    assert (done.returncode, "--config" in done.stderr) == (Exit.WRONG_USE, True)


def test_wrong_settings_do_not_hide_what_is_wrong_with_key_and_peers(vacnet, made):
    (made / "space.key").write_text("")
    (made / "peers.toml").write_text("foo = 1\n")
    main = (made / "vacnet.toml").read_text()
    (made / "vacnet.toml").write_text(main.replace("processors =", "procesors ="))
    output = vacnet("config", "check", "--config", made).stderr
    for part in ("`processors`", f"{made}/space.key: ", "peers.toml:1: foo"):
        assert part in output
    (made / "vacnet.toml").write_text(main.replace("[factory]", 'key_file = "x"\n[factory]'))
    output = vacnet("config", "check", "--config", made).stderr
    assert "space.key_file" in output
    assert f"{made}/space.key: " not in output  # it is not known which file is meant


TAKEN = "127.0.0.2"


@pytest.fixture
def home(tmp_path):
    """Yield a directory on a host where things are in the way of some factories."""
    (tmp_path / "file").touch()
    asyncio.run(_name(tmp_path / "old", "old.example"))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp, socket.socket(socket.AF_UNIX) as control:
        udp.bind((TAKEN, 0))
        (tmp_path / "port").write_text(str(udp.getsockname()[1]), encoding="utf-8")
        control.bind(str(tmp_path / "busy"))
        control.listen()
        yield tmp_path


async def _name(state, name):
    """Leave the record of a factory of another name."""
    record = await Record.open(
        state / "vacnet.db", factory=name, wall=lambda: 1e9, boottime=boot_seconds, boot_id=boot_id()
    )
    await record.close()


REFUSED = {
    "a name to listen on": ("space", 'listen = "localhost:8885"', "space.listen", "localhost:8885"),
    "nothing to listen on": ("space", "listen = []", "space.listen", "[]"),
    "an address of another host": ("space", 'listen = "192.0.2.1:8885"', "listen.no-address", "`ip address`"),
    "a port in use": ("space", f'listen = "{TAKEN}:PORT"', "listen.in-use", "`ss -ulpn"),
    "a socket with too long a path": ("control", f'socket = "/{"x" * 104}"', "control.socket", "103"),
    "a socket that is a file": ("control", 'socket = "HOME/file"', "socket.other-file", "HOME/file"),
    "the socket of another factory": ("control", 'socket = "HOME/busy"', "socket.in-use", "HOME/busy"),
    "a state directory that is a file": (
        "",
        'state_directory = "HOME/file"',
        "state.not-directory",
        "HOME/file",
    ),
    "one too long for a socket": ("", f'state_directory = "HOME/{"x" * 90}"', "control.socket", "103"),
    "that of another factory": ("", 'state_directory = "HOME/old"', "record.name-mismatch", '"old.example"'),
    "a name that no factory has": ("factory", 'name = "a b"', "factory.name", '"a b"'),
}
"""Section, line, the code or key of the problem, and a value that a check and a start both print."""


def _settings(home, section, line):
    """Return settings with a line in its section, that are good else."""
    (port,) = free_ports(1)
    lines = {
        "": {"state_directory": f'state_directory = "{home}/state"'},
        "space": {"name": 'name = "test.example"', "listen": f'listen = "127.0.0.1:{port}"'},
        "control": {"socket": f'socket = "{home}/control"'} if section else {},
        "factory": {"name": 'name = "new.example"'},
    }
    lines[section][line.partition(" ")[0]] = line
    text = "\n".join("\n".join((f"[{name}]" if name else "", *keys.values())) for name, keys in lines.items())
    return text.replace("HOME", str(home)).replace("PORT", (home / "port").read_text(encoding="utf-8"))


@pytest.mark.medium
@pytest.mark.parametrize("what", REFUSED)
def test_what_a_start_refuses_is_found_by_a_check(vacnet, home, capfd, what):
    section, line, expected, value = REFUSED[what]
    (home / "vacnet.toml").write_text(_settings(home, section, line), encoding="utf-8")
    (home / "space.key").write_text(vacnet("key", "new").stdout, encoding="utf-8")
    check = vacnet("config", "check", "--config", home)
    code, output = _start(home, capfd.readouterr)
    assert code in {1, 78}
    assert (check.returncode == 78) == (code == 78)
    for text in (check.stderr, output):
        assert value.replace("HOME", str(home)) in text
    assert any(expected in problem for problem in problems_in(vacnet, home))


def test_a_new_name_that_a_restart_refuses_is_not_said_to_wait_for_one(vacnet, home, short_path):
    text = _settings(home, "", 'state_directory = "HOME/old"')
    (home / "vacnet.toml").write_text(text, encoding="utf-8")
    (home / "space.key").write_text(vacnet("key", "new").stdout, encoding="utf-8")
    running = {"state_directory": f'"{home}/old"', "factory.name": '"old.example"'}
    with answering(short_path / "socket", {"/v1/health": past.health(held=running)}) as socket:
        found = problems_in(vacnet, home, socket=socket)
    assert [code for key, code in found if key == "factory.name"] == ["record.name-mismatch"]


def _start(home, output):
    """Return how a start ends that has to end by itself, and what it says."""
    code = asyncio.run(asyncio.wait_for(run_factory(RunOptions(config=home)), 60))
    return code, output()[1]


def test_where_nothing_is_in_the_way_nothing_is_said(vacnet, home):
    (home / "vacnet.toml").write_text(_settings(home, "space", 'name = "test.example"'), encoding="utf-8")
    (home / "space.key").write_text(vacnet("key", "new").stdout, encoding="utf-8")
    (home / "space.key").chmod(0o600)
    check = vacnet("config", "check", "--config", home)
    assert (check.returncode, check.stderr) == (0, "")


def test_a_broken_file_is_reported_in_one_line_that_cannot_act_on_the_terminal(vacnet, tmp_path):
    assert vacnet("config", "init", "--config", tmp_path, "--space", "test.example").returncode == 0
    more = tmp_path / "conf.d" / "more.toml"
    for text in ("x = " + "[" * 100_000, '[targets."a\\u001b[31m\\u0007"]\n'):
        more.write_text(text)
        done = vacnet("config", "check", "--config", tmp_path)
        assert done.returncode == Exit.BAD_SETTINGS
        assert "more.toml" in done.stderr
        assert "\x1b" not in done.stderr
        assert "Traceback" not in done.stderr
