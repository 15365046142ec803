"""user_data and the files it names: from the web or from files_directory, and from nowhere else."""

import asyncio
import threading

import pytest

from tests.unit.fetch.fetch_samples import raises, raises_recorded, record
from tests.unit.fetch.fetch_servers import answer, says, serving
from vacnet.config.model import Target
from vacnet.drivers.base import HangSafeReader
from vacnet.fetch import user_data
from vacnet.fetch.user_data import CACHE_SECONDS, UserDataSource, read_local
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import Template


@pytest.fixture
def directory(tmp_path):
    inside = tmp_path / "files"
    (inside / "sub").mkdir(parents=True)
    (inside / "hostkey.pem").write_bytes(b"KEY")
    (inside / "sub" / "deep").write_bytes(b"DEEP")
    (tmp_path / "outside").write_bytes(b"SECRET")
    return inside


def _target(directory, user_data=""):
    return Target(name="vo-a", user_data=user_data, files_directory=str(directory))


async def test_it_is_the_source_that_machines_ask_for(fetcher, directory):
    source = UserDataSource(fetcher)
    template = await source.template(_target(directory, "hostkey.pem"))
    assert template == Template(b"KEY", "hostkey.pem")


async def test_a_template_from_the_web_is_asked_for_once_in_a_burst_and_outlives_its_server(
    fetcher, directory
):
    source = UserDataSource(fetcher)
    async with serving(says(answer(b"#!/bin/sh"))) as server:
        target = _target(directory, server.url("/user_data"))
        for _ in range(5):
            assert (await source.template(target)).body == b"#!/bin/sh"
        assert len(server.requests) == 1
    assert await source.template(target) == Template(b"#!/bin/sh", target.user_data)


async def test_for_a_restart_the_server_is_asked_at_once_and_must_answer(fetcher, directory):
    source = UserDataSource(fetcher)
    async with serving(says(answer(b"# one"))) as server:
        target = _target(directory, server.url("/user_data"))
        await source.template(target)
        server.story = says(answer(b"# two"))
        await source.fetch_again(target)
    with pytest.raises(UnavailableError):
        await source.fetch_again(target)
    assert (await source.template(target)).body == b"# two"


async def test_no_machine_is_made_of_a_template_that_was_withdrawn(fetcher, directory, wall):
    async with serving(says(answer(b"#!/bin/sh"), answer(b"", "410 Gone"))) as server:
        target = _target(directory, server.url())
        await UserDataSource(fetcher).template(target)
        wall.now += CACHE_SECONDS
        with raises("http.gone"):
            await UserDataSource(fetcher).template(target)


async def test_a_missing_template_is_unavailable(fetcher, directory):
    async with serving(says(answer(status="404 Not Found"))) as server:
        target = _target(directory, server.url())
        with raises_recorded("http.gone"):
            await UserDataSource(fetcher).template(target)


LOGIN = b"""<!DOCTYPE html>
<html><head><title>Sign in</title></head></html>
"""


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (LOGIN, "user-data.web-page"),
        (b"\xef\xbb\xbf\n<!-- proxy --><HTML lang=en>", "user-data.web-page"),
        (b'<?xml version="1.0"?>\n' + LOGIN, "user-data.web-page"),
        (b"\n", "user-data.empty"),
        (bytes(4096), "user-data.empty"),
    ],
    ids=["page", "after a comment", "after a declaration", "blank", "zeros"],
)
async def test_a_web_page_or_an_empty_file_is_not_a_template(fetcher, directory, body, code):
    (directory / "fetched-by-cron").write_bytes(body)
    async with serving(says(answer(body))) as server:
        for place in (server.url(), "fetched-by-cron"):
            with raises_recorded(code):
                await UserDataSource(fetcher).template(_target(directory, place))


async def test_while_its_server_wants_a_login_the_last_good_template_is_used(fetcher, directory, wall):
    async with serving(says(answer(b"#cloud-config"), answer(LOGIN))) as server:
        target = _target(directory, server.url())
        for _ in range(2):
            assert (await UserDataSource(fetcher).template(target)).body == b"#cloud-config"
            wall.now += CACHE_SECONDS
        assert len(server.requests) == 2


def _copies(cache):
    return list(cache.rglob("*"))


async def test_files_are_read_below_the_directory_each_time_and_never_copied(fetcher, directory, cache):
    source = UserDataSource(fetcher)
    assert await source.file(_target(directory), "sub/deep") == b"DEEP"
    (directory / "hostkey.pem").write_bytes(b"NEW")
    assert await source.file(_target(directory), "hostkey.pem") == b"NEW"
    assert await source.file(_target(directory), str(directory / "hostkey.pem")) == b"NEW"
    assert _copies(cache) == []


@pytest.mark.parametrize("name", ["../outside", "sub/../../outside", "link", "linked/outside", "loop"])
async def test_nothing_leads_out_of_the_directory(fetcher, directory, name):
    (directory / "link").symlink_to(directory.parent / "outside")
    (directory / "linked").symlink_to(directory.parent)
    (directory / "loop").symlink_to("loop")
    with raises_recorded("file.link-loop" if name == "loop" else "file.outside"):
        await UserDataSource(fetcher).file(_target(directory), name)


async def test_a_link_that_stays_inside_is_followed(fetcher, directory):
    (directory / "current.pem").symlink_to("hostkey.pem")
    assert await UserDataSource(fetcher).file(_target(directory), "current.pem") == b"KEY"


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("", "file.not-set"),
        ("missing", "file.unreadable"),
        ("sub", "file.unreadable"),
        ("ftp://host/x", "file.bad-name"),
        ("nul\0byte", "file.bad-name"),
        ("/nul\0byte", "file.bad-path"),
    ],
)
async def test_a_bad_file_name_is_reported(fetcher, directory, name, code):
    with raises(code) as caught:
        await UserDataSource(fetcher).file(_target(directory), name)
    record(caught.value.problem, "embedded null.*")  # Python's message differs between versions


async def test_without_a_directory_a_name_means_nothing(fetcher):
    with raises("file.bad-name"):
        await UserDataSource(fetcher).file(Target(name="vo-a"), "hostkey.pem")


async def test_a_file_over_the_bound_is_refused(fetcher, directory):
    (directory / "large").write_bytes(b"x" * (2 << 20))
    with raises_recorded("fetch.too-large"):
        await UserDataSource(fetcher).file(_target(directory), "large")


async def test_a_file_server_that_hangs_holds_up_no_machine_of_others(fetcher, directory, monkeypatch):
    gate = threading.Event()

    def read(target, name, bytes_max):
        if name.startswith("/nfs"):
            gate.wait()
        return read_local(target, name, bytes_max)

    monkeypatch.setattr(user_data, "read_local", read)
    fetcher.files = HangSafeReader(0.01)
    source = UserDataSource(fetcher)
    try:
        for number in range(40):
            with raises("files.hung"):
                await source.template(_target(directory, f"/nfs/{number}"))
        assert await asyncio.to_thread(lambda: "other work goes on")
    finally:
        gate.set()
