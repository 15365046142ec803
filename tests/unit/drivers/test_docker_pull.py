"""How far a pull is, why it failed, and the credentials of registries."""

import asyncio
import json
import threading
from base64 import b64encode
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import codes, wording
from tests.unit.drivers.toy_docker import toy_docker
from vacnet.config.sections import DockerSettings, PullPolicy
from vacnet.drivers.docker import pull
from vacnet.drivers.docker.client import DockerClient
from vacnet.drivers.docker.credentials import credentials_for
from vacnet.drivers.docker.driver import find_engine_problem
from vacnet.drivers.docker.pull import (
    ImagePulls,
    PullProgress,
    find_missing_images,
    image_reference,
    image_registry,
    is_digest,
    pull_failure,
)
from vacnet.machines.driver import UnavailableError

PULLS = [
    "manifest for x:y not found: manifest unknown: manifest unknown",
    "pull access denied for x, repository does not exist or may require 'docker login': denied",
    "dial tcp: lookup r.example.org: no such host",
    "x509: certificate signed by unknown authority",
    "toomanyrequests: You have reached your pull rate limit",
    "unexpected status from HEAD request to https://r/v2/x: 429 Too Many Requests",
    "no matching manifest for linux/arm64/v8 in the manifest list entries: not found",
    "no matching manifest for linux/arm64 in the manifest list entries",
    "error from registry: incorrect username or password",
    "unexpected status code https://r/v2/x/blobs/1: 401 Unauthorized",
    "unexpected status from HEAD request to https://r/v2/x: 503 Service Unavailable",
    "unexpected status from GET request to https://r/v2/x: 504 Gateway Timeout",
    "schema version 1 manifests are not supported",
    "write /var/lib/docker/tmp/x: no space left on device",
    "http: server gave HTTP response to HTTPS client",
    "x509: certificate has expired or is not yet valid",
    "x509: certificate is valid for r.example.org, not r",
    "gremlins",
]


def test_a_failed_pull_names_image_registry_reason_and_remedy():
    wording.check([pull_failure("r.example.org/x:y", message) for message in PULLS])


def test_progress_adds_up_layers_and_never_runs_backwards():
    progress = PullProgress()
    wording.check(progress)
    progress.add({"status": "Downloading", "id": "a", "progressDetail": {"current": 1, "total": 99}})
    wording.check(progress)
    for layer, had in (("a", 1_000_000), ("b", 5_000_000), ("a", 3_000_000)):
        progress.add(
            {"status": "Downloading", "id": layer, "progressDetail": {"current": had, "total": 8_000_000}}
        )
    assert progress.downloaded_bytes == 8_000_000
    wording.check(progress)
    progress.add({"status": "Download complete", "id": "a"})
    assert progress.downloaded_bytes == 13_000_000
    progress.add({"status": "Extracting", "id": "b", "progressDetail": {"current": 1, "total": 8_000_000}})
    assert progress.downloaded_bytes == 16_000_000
    progress.add({"error": "out of luck"})
    assert progress.failure == "out of luck"


_plain = st.none() | st.integers() | st.text(max_size=5) | st.just("Downloading")
_values = _plain | st.dictionaries(st.sampled_from(["current", "total"]), _plain)


@given(st.lists(st.dictionaries(st.sampled_from(["status", "id", "progressDetail"]), _values)))
def test_any_progress_line_is_accepted(lines):
    progress = PullProgress()
    for line in lines:
        progress.add(line)
    assert isinstance(str(progress), str)


ANSWERS = {
    "GET /_ping": (200, "OK"),
    "GET /images/here:1/json": (200, {"Id": "sha256:1"}),
    "GET /distribution/there:1/json": (200, {"Descriptor": {}}),
    "GET /distribution/here:1/json": (200, {"Descriptor": {}}),
    "GET /distribution/private:1/json": (403, {"message": "denied: access forbidden"}),
    "GET /distribution/podman:1/json": (404, {"message": "404 page not found"}),
    "GET /distribution/nowhere:1/json": (404, {"message": "no such image: nowhere:1"}),
}


@pytest.fixture
def settings():
    with toy_docker(ANSWERS) as engine:
        yield DockerSettings(socket=engine.socket_address)


async def test_an_engine_that_answers_is_well_and_one_that_is_not_there_is_named(settings, tmp_path):
    assert await find_engine_problem(settings) is None
    away = DockerSettings(socket=f"unix://{tmp_path}/none.sock")
    assert f"{tmp_path}/none.sock" in (await find_engine_problem(away)).text


async def test_images_on_the_host_or_in_their_registry_are_available(settings):
    images = ["docker://here:1", "docker://there:1", "docker://podman:1"]
    assert await find_missing_images(settings, images) == {}


async def test_unavailable_images_have_the_registrys_message_and_a_remedy(settings):
    missing = await find_missing_images(
        settings, ["docker://private:1", "docker://nowhere:1", "docker://here:1"]
    )
    assert set(missing) == {"docker://private:1", "docker://nowhere:1"}
    wording.check(list(missing.values()))


async def test_what_is_never_pulled_has_to_be_here(settings):
    never = DockerSettings(socket=settings.socket, pull_policy=PullPolicy.NEVER)
    missing = await find_missing_images(never, ["docker://here:1", "docker://there:1"])
    assert set(missing) == {"docker://there:1"}
    wording.check(missing["docker://there:1"])


async def test_a_registry_that_falls_silent_is_not_taken_for_the_engine(monkeypatch):
    monkeypatch.setattr(pull, "STALL_SECONDS", 1.0)
    over = threading.Event()
    with toy_docker({"POST /images/create": lambda _asked: (200, str(over.wait()))}) as engine:
        client = DockerClient(engine.socket_address)
        pulls = ImagePulls(client, DockerSettings(), "f1")
        with wording.raises(UnavailableError, "image.pull-stalled"):
            await pulls.ensure("r.example.org/x:1")
        over.set()
        await pulls.close()
        client.close()


AWAY = {"error": "Get https://r.example.org/v2/: dial tcp 192.0.2.1:443: connect: connection refused"}


@pytest.mark.parametrize("pulled", [AWAY, {"error": "received unexpected HTTP status: 502 Bad Gateway"}])
async def test_while_its_registry_is_away_the_copy_of_an_image_will_do(pulled):
    answers = {
        "POST /images/create": (200, json.dumps(pulled)),
        "GET /images/here:1/json": (200, {"Id": "1"}),
    }
    with toy_docker(answers) as engine:
        client = DockerClient(engine.socket_address)
        pulls = ImagePulls(client, DockerSettings(pull_policy=PullPolicy.ALWAYS), "f1")
        for _ in range(2):
            await pulls.refresh("here:1")
        assert [asked.what for asked in engine.asked].count("POST /images/create") == 1
        with codes.raises(UnavailableError, "image.pull-failed", "gone:1"):
            await pulls.refresh("gone:1")
        withdrawn = {"error": "manifest for here:1 not found: manifest unknown"}
        engine.answers["POST /images/create"] = (200, json.dumps(withdrawn))
        pulls._next_refresh.clear()
        with codes.raises(UnavailableError, "image.withdrawn"):
            await pulls.refresh("here:1")
        await pulls.close()
        client.close()


DIGEST = "@sha256:" + "0" * 64
HERE, HUB = "r.example.org", "https://index.docker.io/v1/"
AUTH = b64encode(b"me:hunter:2").decode()
SECRET = {"username": "me", "password": "hunter:2"}
GIVES = """#!/bin/sh
read registry
case $registry in
r.example.org) echo '{"Username": "me", "Secret": "hunter:2"}' ;;
token.example.org) echo '{"Username": "<token>", "Secret": "t"}' ;;
sick.example.org) echo 'the keyring is locked'; exit 1 ;;
odd.example.org) echo '[]' ;;
*) echo 'credentials not found in native keychain'; exit 1 ;;
esac
"""


@pytest.fixture
def file(tmp_path, monkeypatch):
    """Return where a file may be; there is a program for credentials, and none of the user's own."""
    program = tmp_path / "docker-credential-toy"
    program.write_text(GIVES)
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "nowhere"))
    return tmp_path / "auth.json"


FOUND: list[tuple[str, Any, str, dict[str, str]]] = [
    ("written", {"auths": {HERE: {"auth": AUTH}}}, HERE, {**SECRET, "serveraddress": HERE}),
    (
        "a whole address",
        {"auths": {HUB: {"auth": AUTH}}},
        "docker.io",
        {**SECRET, "serveraddress": "docker.io"},
    ),
    ("without sections", {f"https://{HERE}/v1/": {"auth": AUTH}}, HERE, {**SECRET, "serveraddress": HERE}),
    ("a token", {"auths": {HERE: {"identitytoken": "t", "auth": ""}}}, HERE, {"identitytoken": "t"}),
    ("an empty one", {"auths": {HERE: {"auth": ""}}}, HERE, {}),
    ("none at all", {"auths": {HERE: {}}}, HERE, {}),
    ("another's fault", {"auths": {"x.example.org": {"auth": "%"}, HERE: 5}}, HERE, {}),
    ("a program", {"credHelpers": {HERE: "toy"}}, HERE, {**SECRET, "serveraddress": HERE}),
    ("a program's token", {"credsStore": "toy"}, "token.example.org", {"identitytoken": "t"}),
    ("a program without", {"credsStore": "toy", "auths": {HUB: {"auth": AUTH}}}, "docker.io", SECRET),
    ("a program for others", {"credHelpers": {"x.example.org": "gone"}}, HERE, {}),
    ("name and password", {"auths": {HERE: SECRET}}, HERE, SECRET),
    ("auth before password", {"auths": {HERE: {"auth": AUTH, "password": "old"}}}, HERE, SECRET),
    ("capitals", {"Auths": {HERE: {"Username": "me", "Password": "hunter:2"}}}, HERE, SECRET),
    ("wrapped lines", {"auths": {HERE: {"auth": f"{AUTH[:8]}\r\n{AUTH[8:]}\n"}}}, HERE, SECRET),
    ("a registry's token", {"auths": {HERE: {"registrytoken": "t"}}}, HERE, {"registrytoken": "t"}),
    ("a token and a name", {"auths": {HERE: {"identitytoken": "t", "auth": AUTH}}}, HERE, SECRET),
    ("exact name first", {"auths": {f"https://{HERE}": {}, HERE: {"auth": AUTH}}}, HERE, SECRET),
    ("the hub's other name", {"auths": {HUB: {"auth": AUTH}}}, "index.docker.io", SECRET),
    (
        "exempt from the program",
        {"credsStore": "gone", "credHelpers": {HERE: ""}, "auths": {HERE: {"auth": AUTH}}},
        HERE,
        SECRET,
    ),
]


@pytest.mark.parametrize(("kept", "registry", "found"), [row[1:] for row in FOUND], ids=[r[0] for r in FOUND])
def test_what_a_file_has_for_a_registry_is_found(file, kept, registry, found):
    file.write_text(json.dumps(kept))
    assert credentials_for(registry, str(file)).items() >= found.items()
    assert bool(credentials_for(registry, str(file))) is bool(found)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_that_windows_saved_holds_the_same(file, encoding):
    file.write_bytes(f'{{"auths": {{"{HERE}": {{"auth": "{AUTH}"}}}}}}\r\n'.encode(encoding))
    assert credentials_for(HERE, str(file)).items() >= SECRET.items()


FAULTS = [
    ("{oops", HERE, "auth-file.not-json"),
    ("[]", HERE, "auth-file.not-object"),
    ('{"auths": {"r.example.org": {"auth": "aHVudGVyMg=="}}}', HERE, "auth-file.bad-entry"),
    ('{"auths": {"r.example.org": {"auth": "%"}}}', HERE, "auth-file.bad-entry"),
    ('{"credsStore": "gone"}', HERE, "auth-file.no-helper"),
    ('{"credsStore": "toy"}', "sick.example.org", "auth-file.helper-failed"),
    ('{"credsStore": "toy"}', "odd.example.org", "auth-file.helper-failed"),
]


@pytest.mark.parametrize(("text", "registry", "code"), FAULTS)
def test_an_error_names_the_file_but_not_its_secrets(file, text, registry, code):
    file.write_text(text)
    with wording.raises(UnavailableError, code) as told:
        credentials_for(registry, str(file))
    assert "hunter" not in str(told.value)


def test_without_a_file_there_is_nothing_and_the_users_own_is_read_where_it_is(file, monkeypatch):
    assert credentials_for(HERE, "") == {}
    monkeypatch.setenv("DOCKER_CONFIG", str(file.parent))
    (file.parent / "config.json").write_text(json.dumps({"auths": {HERE: {"auth": AUTH}}}))
    assert credentials_for(HERE, "")["password"] == SECRET["password"]


def test_a_pull_sends_them_and_without_good_ones_asks_the_engine_nothing(file):
    with toy_docker({"POST /images/create": (200, {"status": "done"})}) as engine:
        file.write_text("{oops")
        with codes.raises(UnavailableError, "auth-file.not-json"):
            asyncio.run(_pull(engine, file))
        assert engine.asked == []
        for kept in ({}, {"auths": {HERE: {"auth": AUTH}}}):
            file.write_text(json.dumps(kept))
            asyncio.run(_pull(engine, file))
    sent = [one.headers.get("X-Registry-Auth") for one in engine.asked if "create" in one.what]
    assert (sent[0], bool(sent[1])) == (None, True)


async def _pull(engine, file):
    client = DockerClient(engine.socket_address)
    pulls = ImagePulls(client, DockerSettings(auth_file=str(file)), "f1")
    try:
        await pulls.ensure(f"{HERE}/x:1")
    finally:
        await pulls.close()
        client.close()


IMAGES = [
    ("docker://debian:12", "debian:12", "docker.io", False),
    ("debian" + DIGEST, "debian" + DIGEST, "docker.io", True),
    ("docker://cern/cc7-base", "cern/cc7-base", "docker.io", False),
    ("gitlab.example.org/a/b:v1", "gitlab.example.org/a/b:v1", "gitlab.example.org", False),
    ("localhost/x", "localhost/x", "localhost", False),
    ("127.0.0.1:5000/x:y" + DIGEST, "127.0.0.1:5000/x:y" + DIGEST, "127.0.0.1:5000", True),
]


@pytest.mark.parametrize(("said", "reference", "registry", "digest"), IMAGES)
def test_images_are_named_as_pipes_and_engines_do(said, reference, registry, digest):
    assert image_reference(said) == reference
    assert image_registry(reference) == registry
    assert is_digest(reference) is digest
