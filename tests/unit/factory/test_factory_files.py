"""Where a factory's files are, and what is used of its keys and peers."""

import os
import time
from pathlib import Path

import pytest

from tests import wording
from tests.builders import make_settings
from vacnet.config.toml import FILE_BYTES_MAX, SourceFile
from vacnet.factory.daemon import usable_keys
from vacnet.factory.peers import usable_peers
from vacnet.host.settings import (
    LoadedSettings,
    RunOptions,
    find,
    host_defaults,
    read,
    read_files,
    refuse_emptied,
    waits_for_restart,
)
from vacnet.record.store import DATABASE, Record


@pytest.fixture(autouse=True)
def _no_variables(monkeypatch):
    for name in ("STATE_DIRECTORY", "RUNTIME_DIRECTORY", "XDG_STATE_HOME", "XDG_RUNTIME_DIR"):
        monkeypatch.delenv(name, raising=False)


def test_the_option_stands_above_the_settings_and_both_above_the_environment(tmp_path, monkeypatch):
    monkeypatch.setenv("STATE_DIRECTORY", "/of/systemd:/second")
    monkeypatch.setenv("RUNTIME_DIRECTORY", "/run/of/systemd")
    (tmp_path / "vacnet.toml").write_text("")
    found = find(RunOptions(config=tmp_path))
    assert (found.state_directory, found.runtime_directory) == (Path("/of/systemd"), Path("/run/of/systemd"))
    (tmp_path / "vacnet.toml").write_text('state_directory = "/of/settings"')
    found = find(RunOptions(config=tmp_path))
    assert (found.state_directory, found.runtime_directory) == (Path("/of/settings"), Path("/of/settings"))
    assert find(RunOptions(config=tmp_path, state_directory=Path("/named"))).state_directory == Path("/named")


def test_a_state_directory_is_found_in_settings_that_windows_saved(tmp_path):
    (tmp_path / "vacnet.toml").write_text('state_directory = "/of/settings"', encoding="utf-8-sig")
    assert find(RunOptions(config=tmp_path)).state_directory == Path("/of/settings")


def test_a_state_directory_is_found_though_another_file_is_broken(tmp_path):
    (tmp_path / "vacnet.toml").write_text('state_directory = "/of/settings"')
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "conf.d" / "broken.toml").write_text("[[[")
    assert find(RunOptions(config=tmp_path)).state_directory == Path("/of/settings")


@pytest.mark.parametrize(
    ("text", "state"),
    [
        ('# state_directory = "/old"\nstate_directory = "/new"\n[space]\nname = ', "/new"),
        ('[space]\nstate_directory = "/elsewhere"\nname = ', "/var/lib/vacnet"),
    ],
)
def test_a_state_directory_is_found_above_a_line_that_breaks_its_file(tmp_path, monkeypatch, text, state):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    (tmp_path / "vacnet.toml").write_text(text)
    assert find(RunOptions(config=tmp_path)).state_directory == Path(state)


@pytest.mark.parametrize(
    ("user", "state", "runtime"),
    [(0, "/var/lib/vacnet", "/run/vacnet"), (1000, "/home/u/state/vacnet", "/home/u/state/vacnet")],
)
def test_root_and_users_have_their_usual_places(tmp_path, monkeypatch, user, state, runtime):
    monkeypatch.setattr(os, "geteuid", lambda: user)
    monkeypatch.setattr(os, "getuid", lambda: 987_654_321)
    monkeypatch.setenv("XDG_STATE_HOME", "/home/u/state")
    found = find(RunOptions(config=tmp_path))
    assert (str(found.state_directory), str(found.runtime_directory)) == (state, runtime)


def test_files_come_in_the_order_of_precedence_and_the_override_last(tmp_path):
    (tmp_path / "conf.d").mkdir()
    for name in ("20-b.toml", "10-a.toml", "README"):
        (tmp_path / "conf.d" / name).touch()
    found = find(RunOptions(config=tmp_path, state_directory=tmp_path))
    assert [path.name for path in found.settings_files()] == ["vacnet.toml", "10-a.toml", "20-b.toml"]
    (tmp_path / "override.toml").touch()
    assert [path.name for path in found.settings_files()][-1] == "override.toml"


def test_a_file_that_is_named_stands_alone(tmp_path):
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "conf.d" / "a.toml").touch()
    one = tmp_path / "one.toml"
    one.touch()
    assert find(RunOptions(config=one, state_directory=tmp_path)).settings_files() == (one,)


def test_a_file_that_cannot_be_read_is_a_problem_with_its_name_and_what_to_do(tmp_path):
    (tmp_path / "a.toml").write_bytes(b"a = 1")
    files, problems = read_files([tmp_path / "a.toml", tmp_path / "none.toml", tmp_path])
    assert [file.data for file in files] == [b"a = 1"]
    assert [problem.code for problem in problems] == ["settings.missing", "file.unreadable"]
    wording.check(problems)


KEY = "member " + bytes(range(32)).hex()


@pytest.mark.timeout(60)
def test_a_named_pipe_among_the_settings_is_a_problem_and_stops_nothing(tmp_path):
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "vacnet.toml").write_text('[space]\nname = "a.example"\n')
    os.mkfifo(tmp_path / "conf.d/a.toml")
    found = read(find(RunOptions(config=tmp_path)))
    (problem,) = found.problems
    assert (problem.place.file, problem.code) == (f"{tmp_path}/conf.d/a.toml", "file.not-regular")


def test_a_file_that_links_to_dev_null_is_an_empty_one(tmp_path):
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "vacnet.toml").write_text('[space]\nname = "a.example"\n')
    (tmp_path / "conf.d/a.toml").symlink_to(os.devnull)
    found = read(find(RunOptions(config=tmp_path)))
    assert found.settings is not None
    assert [file.data for file in found.files][1:] == [b""]


def test_of_a_file_without_end_no_more_is_read_than_settings_may_have(tmp_path):
    with (tmp_path / "vacnet.toml").open("wb") as file:
        file.truncate(1 << 40)
    found = read(find(RunOptions(config=tmp_path)))
    assert str(FILE_BYTES_MAX) in str(found.problems[0])
    assert len(found.files[0].data) == FILE_BYTES_MAX + 1


def _settings(directory, space=""):
    return make_settings(f'[space]\nname = "s"\n{space}', config_directory=str(directory))


def _write_key(directory, text, mode=0o600):
    (directory / "space.key").write_text(text)
    (directory / "space.key").chmod(mode)


def test_a_settings_file_that_was_emptied_is_a_mistake_and_one_that_was_always_empty_is_not(tmp_path):
    (tmp_path / "vacnet.toml").write_text('[space]\nname = "vac.example.org"\n')
    placeholder, more = (tmp_path / "conf.d" / name for name in ("a.toml", "b.toml"))
    placeholder.parent.mkdir()
    placeholder.touch()
    more.write_text("[factory]\nprocessors = 2\n")
    places = find(RunOptions(config=tmp_path))
    before = read(places)
    assert before.settings
    assert refuse_emptied(before, before.settings) == before
    more.write_text("")
    found = refuse_emptied(read(places), before.settings)
    assert found.settings is None
    assert [(one.place.file, one.fatal) for one in found.problems] == [(str(more), True)]
    more.unlink()
    assert refuse_emptied(read(places), before.settings).settings


def test_the_keys_come_in_the_order_of_the_file(tmp_path):
    _write_key(tmp_path, f"{KEY}\nobserve {bytes(range(1, 33)).hex()}\n")
    keys, problems = usable_keys(_settings(tmp_path))
    assert keys is not None
    assert [role for role, *_ in keys.keys] == ["member", "observe"]
    assert problems == ()


def test_of_a_key_file_with_a_bad_line_the_good_ones_are_used_and_no_secret_is_reported(tmp_path):
    _write_key(tmp_path, f"{KEY}\nmember {'a1' * 31}\n")
    keys, problems = usable_keys(_settings(tmp_path))
    assert keys is not None
    assert len(keys.keys) == 1
    assert "space.key:2" in str(problems[0])
    assert "a1a1" not in "".join(map(str, problems))


@pytest.mark.parametrize("text", ["", "member\n", "observe " + bytes(range(32)).hex()])
def test_a_key_file_without_a_member_key_gives_none(tmp_path, text):
    _write_key(tmp_path, text)
    keys, problems = usable_keys(_settings(tmp_path))
    assert keys is None
    assert "vacnet key new" in "".join(map(str, problems))


def test_no_key_file_is_reported_with_what_to_do(tmp_path):
    keys, problems = usable_keys(_settings(tmp_path))
    assert keys is None
    assert [problem.code for problem in problems] == ["keys.no-file"]
    wording.check(problems)
    _, problems = usable_keys(_settings("/srv/my site"))
    assert "`vacnet key new '/srv/my site/space.key'`" in str(problems[0])


def test_a_key_that_every_user_may_read_is_used_and_reported(open_path):
    _write_key(open_path, KEY, 0o644)
    keys, problems = usable_keys(_settings(open_path))
    assert keys is not None
    assert f"`chmod 600 {open_path}/space.key`" in str(problems[0])


def test_the_remedy_for_a_key_that_is_anothers_leaves_the_factory_able_to_read_it(open_path, monkeypatch):
    _write_key(open_path, KEY, 0o644)
    path, somebody = open_path / "space.key", os.geteuid() + 900
    monkeypatch.setattr(os, "geteuid", lambda: somebody)
    _, problems = usable_keys(_settings(open_path))
    assert f"`chown {somebody} {path} && chmod 600 {path}`" in str(problems[0])


def test_no_peers_file_means_no_peers_unless_somebody_named_it(tmp_path):
    assert usable_peers(_settings(tmp_path)) == ((), ())
    peers, problems = usable_peers(_settings(tmp_path, f'peers_file = "{tmp_path}/peers.toml"'))
    assert peers is None
    assert [problem.code for problem in problems] == ["peers.no-file"]
    wording.check(problems)


def test_of_a_peers_file_with_a_bad_line_the_good_ones_are_used(tmp_path):
    (tmp_path / "peers.toml").write_text('peers = [\n"10.0.0.1",\n"a b",\n]\n')
    peers, problems = usable_peers(_settings(tmp_path))
    assert [peer.host for peer in peers or ()] == ["10.0.0.1"]
    assert "peers.toml:3" in str(problems[0])


def test_a_peers_file_that_is_no_toml_gives_none(tmp_path):
    (tmp_path / "peers.toml").write_text("peers = [")
    peers, problems = usable_peers(_settings(tmp_path))
    assert peers is None
    assert [problem.code for problem in problems] == ["toml.unclosed-list"]


@pytest.mark.parametrize(
    ("host", "factory"),
    [
        ("localhost", "vac01.example.org"),
        ("localhost.localdomain", "vac01.example.org"),
        ("vac02.example.org", "vac02.example.org"),
    ],
)
async def test_a_host_that_has_no_name_yet_keeps_the_one_of_its_factory(tmp_path, monkeypatch, host, factory):
    real = os.uname()
    monkeypatch.setattr(os, "uname", lambda: os.uname_result((real.sysname, host, *real[2:])))
    options = RunOptions(config=tmp_path, state_directory=tmp_path)
    assert host_defaults(find(options)).node_name == host
    record = await Record.open(
        tmp_path / DATABASE, factory="vac01.example.org", wall=time.time, boottime=time.monotonic, boot_id=""
    )
    await record.close()
    assert host_defaults(find(options)).node_name == factory


@pytest.mark.parametrize(
    ("name", "state", "codes"),
    [
        ("vac01", "/srv/a", ["restart.other-name"]),
        ("localhost", "/srv/a", ["restart.needed"]),
        ("vac01", "/srv/b", ["restart.state-directory", "restart.needed"]),
    ],
)
def test_what_a_restart_would_do_with_a_new_name_or_directory(name, state, codes):
    def settings(factory, state):
        return make_settings(f'[factory]\nname = "{factory}"\n', state_directory=state)

    problems = list(waits_for_restart(settings(name, "/srv/a"), settings("new", state)))
    assert [problem.code for problem in problems] == codes
    wording.check(problems)


@pytest.mark.parametrize(
    "queue",
    [
        'kind = "rq", url = "redis://shop:{}@shop/0", name = "shop"',
        'kind = "rq", url = "redis://shop?db=1&password={}"',
        "kind = 'http', url = 'http://shop', token = '{}'",
        'kind = "sidekiq", url = "redis://{}@a"',
        'kind = "rq", url = "sentinel://a", master_name = "shop", sentinel_password = "{}"',
    ],
)
def test_the_saved_settings_lack_the_password_of_a_queue_and_nothing_else(queue):
    text = f'[targets.shop]\nroot_image = "shop"\nqueue = {{ {queue} }}\n'
    written = text.replace("{}", "shop")
    loaded = LoadedSettings(make_settings(written), (), (SourceFile("a.toml", written.encode()),))
    assert loaded.to_save() == [("a.toml", text.replace("{}", "***").encode())]
