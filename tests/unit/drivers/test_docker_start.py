"""Starting a container where something is in the way: its name is taken, or its engine gives no GPUs."""

import threading
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests import codes, wording
from tests.support.gpus import add_nvidia
from tests.unit.drivers.docker_samples import spec_in
from tests.unit.drivers.toy_docker import toy_docker
from vacnet.config.sections import DockerSettings
from vacnet.drivers import host
from vacnet.drivers.docker import create
from vacnet.drivers.docker.client import THREADS, DockerClient, DockerTimeouts
from vacnet.drivers.docker.pull import ImagePulls
from vacnet.drivers.docker.start import ContainerStarter, is_container_id
from vacnet.machines.directory import write_token
from vacnet.machines.driver import NameTakenError, UnavailableError

WHOLE = "0123456789abcdef" * 4


@pytest.fixture
def engine():
    with toy_docker({"POST /containers/create": (409, {"message": "Conflict"})}) as made:
        yield made


@pytest.fixture
def starter(engine):
    client = DockerClient(engine.socket_address)
    yield ContainerStarter(client, ImagePulls(client, DockerSettings(), "f1"), Path("/cvmfs"))
    client.close()


async def test_a_name_that_the_engine_holds_for_nothing_it_shows_is_waited_for(starter, tmp_path):
    with wording.raises(NameTakenError, "name.reserved"):
        await starter.start(spec_in(tmp_path))


@pytest.mark.parametrize(
    ("labels", "code"),
    [
        ({}, "name.foreign"),
        ({"vacnet.factory": "wn01.example.org", "vacnet.machine": "../x"}, "name.foreign"),
        ({"vacnet.factory": "wn02"}, "name.other-factory"),
        ({"vacnet.factory": "wn01.example.org", "vacnet.machine": "99_t_00"}, "name.earlier-machine"),
    ],
)
async def test_a_container_keeps_its_name_and_its_owner_is_named(engine, starter, tmp_path, labels, code):
    shown = {"Id": "c" * 64, "Config": {"Labels": labels}}
    engine.answers["GET /containers/wn01-00.example.org/json"] = (200, shown)
    with wording.raises(NameTakenError, code):
        await starter.start(spec_in(tmp_path))


async def test_no_container_is_made_where_podman_would_give_it_no_gpus(
    engine, starter, tmp_path, monkeypatch
):
    add_nvidia(tmp_path)
    monkeypatch.setattr("vacnet.drivers.gpus.ROOT", tmp_path)
    engine.components = [{"Name": "Podman Engine", "Version": "4.3.1"}]
    with wording.raises(UnavailableError, "gpus.old-podman"):
        await starter.start(replace(spec_in(tmp_path, gpus=1), gpus=(0,)))
    assert not any("create" in one.what for one in engine.asked)


async def test_a_cvmfs_that_hangs_does_not_keep_the_engine_from_being_asked(engine, tmp_path, monkeypatch):
    gate = threading.Event()
    monkeypatch.setattr(host, "check_cvmfs", lambda *_: gate.wait())
    engine.answers["GET /_ping"] = (200, {})
    client = DockerClient(engine.socket_address, DockerTimeouts(ask_seconds=0.2))
    starter = ContainerStarter(client, ImagePulls(client, DockerSettings(), "f1"), Path("/cvmfs"))
    try:
        for number in range(THREADS):
            with codes.raises(UnavailableError, "files.hung", "`cvmfs_config probe`"):
                await starter.start(spec_in(tmp_path / str(number), cvmfs_repositories=("a.cern.ch",)))
        await client.ask(lambda api: api.ping(), 5.0)
    finally:
        gate.set()
        client.close()


@pytest.mark.parametrize(
    ("user", "security", "mode", "owner"),
    [
        ("", [], 0o600, 0),
        ("1000:100", [], 0o600, 1000),
        ("pilot", [], 0o644, 0),
        ("", ["name=userns"], 0o644, 0),
    ],
    ids=["root", "by number", "by a name that only the image knows", "renumbered by the engine"],
)
async def test_a_token_is_for_the_images_user_alone_also_when_it_is_renewed(
    engine, starter, tmp_path, monkeypatch, user, security, mode, owner
):
    """XRootD's client refuses a token that others may read."""
    given = []
    monkeypatch.setattr(create.os, "geteuid", lambda: 0)
    monkeypatch.setattr(create.os, "chown", lambda _path, uid, _gid: given.append(uid))
    spec = spec_in(tmp_path, token_file="/site/token")  # noqa: S106 (a path)
    (tmp_path / "credentials").mkdir()
    write_token(spec, b"first")
    engine.answers |= {
        "POST /containers/create": (201, {"Id": WHOLE}),
        f"POST /containers/{WHOLE}/start": (204, ""),
        "GET /info": (200, {"SecurityOptions": security}),
        "GET /images/example.org/pilot:v1/json": (200, {"Config": {"User": user}}),
    }
    await starter.start(spec)
    write_token(spec, b"second")
    token = tmp_path / "credentials" / "token"
    assert (token.read_bytes(), token.stat().st_mode & 0o777) == (b"second", mode)
    assert sum(given) == owner


def test_a_whole_id_names_a_container():
    assert is_container_id(WHOLE)


@pytest.mark.parametrize("text", ["", "/", "a", "docker", WHOLE[:12], WHOLE[:-1], WHOLE + "0", WHOLE.upper()])
def test_a_partial_id_is_refused_because_it_could_match_other_paths(text):
    assert not is_container_id(text)
