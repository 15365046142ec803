"""A pipe from outside cannot have anything fetched from loopback or link-local addresses."""

import asyncio
import json
import socket
import subprocess
import threading
from contextlib import closing
from pathlib import Path
from urllib.parse import quote, unquote

import pytest
from msgspec.structs import replace

from tests.builders import make_settings
from tests.engines.loopback import only_loopback
from tests.left_out import leave_out
from tests.unit.drivers.docker_samples import spec_in
from tests.unit.drivers.toy_docker import toy_docker
from tests.unit.fetch.fetch_samples import raises, raises_recorded
from tests.unit.fetch.fetch_servers import Server, answer
from tests.unit.fetch.image_samples import raw_image, site
from vacnet.config.pipe import read_pipe
from vacnet.config.sections import ApptainerSettings, DockerSettings, PullPolicy
from vacnet.drivers.apptainer.images import ApptainerImages
from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.docker.client import DockerClient
from vacnet.drivers.docker.pull import ImagePulls
from vacnet.drivers.docker.start import ContainerStarter
from vacnet.drivers.local_addresses import refuse_local_image
from vacnet.fetch.pipes import PipePoller
from vacnet.fetch.user_data import UserDataSource, local_path

REFUSED = "pipe.local-address"
OUTSIDE, MIRROR, LINK_LOCAL = "192.0.2.1", "10.0.0.1", "169.254.7.7"
LOCAL_HOSTS = (
    *("127.0.0.1", "127.0.0.2", "127.0.0.1.", "127.1", "2130706433", "0x7f000001", "0177.0.0.1"),
    *("0.0.0.0", "0"),  # noqa: S104 (nothing listens there)
    *("[::1]", "[::]", "[::ffff:127.0.0.1]", "[::ffff:7f00:1]", f"[::ffff:{LINK_LOCAL}]", "[fe80::1]"),
    *(LINK_LOCAL, "localhost", "LocalHost.", "a.localhost", "inside.test"),
)
ONLY_IN_REDIRECTS = ("[fe80::1%25lo]", "%31%32%37.0.0.1", "127\u30020.0.\uff11", f"{OUTSIDE}@127.0.0.1")
BODY = raw_image(1024)


def settings_with(url=f"http://{OUTSIDE}/pipe", lines=""):
    return make_settings(f'[pipes.vo]\nvacuum_pipe_url = "{url}"\n{lines}', node_name="wn01.example.org")


def piped(settings=None, **options):
    """Return the target of a pipe with one entry."""
    settings = settings or settings_with()
    entry = {"suffix": "x", "machine_model": "vm", "root_image": "disk", "user_data": "start", **options}
    (target,) = read_pipe(settings.pipes[0], json.dumps({"machinetypes": [entry]}).encode(), settings).targets
    return target


def redirect_to(url):
    return f"http://{OUTSIDE}/?{quote(url)}"


async def user_data(fetcher, url, settings=None):
    return await UserDataSource(fetcher).template(piped(settings, user_data=url))


@pytest.fixture(autouse=True)
def dns(monkeypatch):
    """Stand in for DNS, and return the function that answers for each name."""
    names, real = {"inside.test": lambda: ["127.0.0.1"], "mirror.test": lambda: [MIRROR]}, socket.getaddrinfo

    def getaddrinfo(host, port, *_, **__):
        addresses = names[host]() if host in names else [host]
        return [real(one, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)[0] for one in addresses]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return names


@pytest.fixture
def own_network():
    if subprocess.run(["unshare", "--net", "ip", "link"], capture_output=True, check=False).returncode:
        leave_out("namespaces", "a network of the tests' own takes root and iproute2")
    with only_loopback():
        for address in (OUTSIDE, MIRROR, LINK_LOCAL):
            subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
        yield


@pytest.fixture
async def asked(own_network):
    """Serve port 80 of all addresses, also as a proxy, and yield the address that each request came to."""
    addresses = []

    async def story(request, writer):
        addresses.append(writer.get_extra_info("sockname")[0].removeprefix("::ffff:"))
        location = unquote(request.line.split()[1].partition("?")[2])
        writer.write(answer(status="302 Found", Location=location) if location else answer(BODY))

    listening = socket.create_server(("", 80), family=socket.AF_INET6, dualstack_ipv6=True)
    async with await asyncio.start_server(Server(story).serve, sock=listening):
        yield addresses


@pytest.mark.parametrize(
    ("url", "lines", "guarded"),
    [
        ("https://vo.example.org/pipe", "", {"root_image", "user_data"}),
        ("HTTP://localhost.example.org/localhost", "", {"root_image", "user_data"}),
        ("https://vo.example.org/pipe", '[defaults]\nuser_data = "own"', {"root_image", "user_data"}),
        ("https://vo.example.org/pipe", 'user_data = "own"', {"root_image"}),
        ("https://vo.example.org/pipe", '[targets.vo-x]\nroot_image = "own"', {"user_data"}),
        ("https://vo.example.org/pipe", "allow_local_addresses = true", set()),
        *((url, "", set()) for url in ("/srv/pipe", "file:///srv/pipe", "https://WN01.example.org/pipe")),
        *((f"http://{host}:81/pipe", "", set()) for host in ("localhost", "127.0.0.1", "[::1]")),
    ],
)
def test_only_what_a_pipe_from_outside_chooses_is_guarded(url, lines, guarded):
    target = piped(settings_with(url, lines), allow_local_addresses=True, from_outside=[])
    assert target.from_outside == guarded
    assert target.digest() == replace(target, from_outside=frozenset()).digest()


@pytest.mark.medium
@pytest.mark.parametrize("proxy", ["", f"http://{OUTSIDE}"])
async def test_no_spelling_of_a_local_address_is_asked_even_after_a_redirect(asked, fetcher, proxy):
    redirects = [redirect_to(f"http://{host}/") for host in (*LOCAL_HOSTS, *ONLY_IN_REDIRECTS)]
    await fetcher.set_settings(replace(fetcher.settings, proxy=proxy))
    for url in (*(f"http://{host}/" for host in LOCAL_HOSTS), "https://inside.test/", *redirects):
        with raises(REFUSED):
            await user_data(fetcher, url)
    assert asked == [OUTSIDE] * len(redirects)


@pytest.mark.medium
async def test_an_internal_mirror_is_asked(asked, fetcher):
    await user_data(fetcher, redirect_to("http://mirror.test/"))
    assert asked == [OUTSIDE, MIRROR]


@pytest.mark.parametrize("answers", [[[OUTSIDE], ["127.0.0.1"]], [["127.0.0.1", OUTSIDE]]])
@pytest.mark.medium
async def test_a_name_with_changing_or_mixed_addresses_is_asked_only_outside(asked, fetcher, dns, answers):
    dns["vo.test"] = iter(answers).__next__
    await user_data(fetcher, "http://vo.test/")
    assert asked == [OUTSIDE]


@pytest.mark.medium
async def test_a_proxy_on_loopback_is_used_even_if_dns_fails_or_hangs(asked, fetcher, dns, monkeypatch):
    monkeypatch.setattr("vacnet.drivers.local_addresses.LOOKUP_SECONDS", 0.05)
    over = threading.Event()
    dns["hangs.test"] = lambda: over.wait() and []
    await fetcher.set_settings(replace(fetcher.settings, proxy="http://inside.test"))
    for host in ("mirror.test", "unknown.test", "hangs.test"):
        await user_data(fetcher, f"http://{host}/")
    over.set()
    assert asked == ["127.0.0.1"] * 3


@pytest.mark.medium
async def test_a_pipe_does_not_get_the_copy_of_the_sites_own_user_data(asked, fetcher):
    url = "http://inside.test/"
    await user_data(fetcher, "start", settings_with(lines=f'user_data = "{url}"'))
    with raises_recorded(REFUSED):
        await user_data(fetcher, url)
    assert asked == ["127.0.0.1"]


@pytest.mark.medium
async def test_an_image_that_was_allowed_before_a_restart_is_refused_after_it(asked, tmp_path):
    url = redirect_to(f"http://{LINK_LOCAL}/")
    async with site(tmp_path) as before:
        allowed = piped(settings_with(lines="allow_local_addresses = true"), root_image=url)
        await before.cache.hold(allowed, before.machine(0))
    async with site(tmp_path) as after:
        with raises(REFUSED):
            await after.cache.hold(piped(root_image=url), after.machine(1))
    assert asked == [OUTSIDE, LINK_LOCAL, OUTSIDE]


@pytest.mark.parametrize(
    ("url", "code", "address"),
    [
        (redirect_to("http://127.0.0.1/"), REFUSED, OUTSIDE),
        ("http://inside.test/", "pipe.not-json", "127.0.0.1"),
    ],
    ids=["redirect", "named by the site"],
)
@pytest.mark.medium
async def test_a_pipe_itself_is_fetched_from_loopback_only_if_the_site_names_that(
    asked, fetcher, wall, url, code, address
):
    failed = asyncio.Event()
    poller = PipePoller(fetcher, lambda _: None, wall, failed.set)
    poller.set_settings(settings_with(url))
    async with asyncio.TaskGroup() as group:
        polling = group.create_task(poller.run())
        await failed.wait()
        polling.cancel()
    assert (poller.problems["vo"].code, asked) == (code, [address])


@pytest.mark.parametrize("policy", [PullPolicy.MISSING, PullPolicy.ALWAYS])
@pytest.mark.parametrize("registry", ["localhost", "LOCALHOST", "127.0.0.1:5000", "inside.test"])
async def test_docker_is_not_told_to_pull_from_a_local_registry(tmp_path, registry, policy):
    target = piped(machine_model="docker", root_image=f"docker://{registry}/image")
    with toy_docker({}) as engine, closing(DockerClient(engine.socket_address)) as client:
        pulls = ImagePulls(client, DockerSettings(pull_policy=policy), "f1")
        starter = ContainerStarter(client, pulls, Path("/cvmfs"))
        with raises(REFUSED):
            await starter.start(replace(spec_in(tmp_path), target=target))
    assert "POST /images/create" not in [one.what for one in engine.asked]


async def test_apptainer_is_not_told_to_pull_from_a_local_server(tmp_path):
    images = ApptainerImages(tmp_path, ApptainerSettings(), local_path, None)
    for image in ("docker://inside.test/a", "oras://0/a", *(f"http://{host}:81?a" for host in LOCAL_HOSTS)):
        with raises(REFUSED):
            await images.ensure_image(
                piped(machine_model="apptainer", root_image=image), "false", HangSafeReader()
            )


@pytest.mark.parametrize(
    "image", ["centos:7", "docker://localhost:7", "docker://0/a", "docker://mirror.test/a"]
)
async def test_images_of_other_registries_are_not_refused(image):
    await refuse_local_image(piped(machine_model="docker", root_image=image), look_up=True)
