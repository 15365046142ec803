"""Requests to the services of an OpenStack project.

They are made here and not by openstacksdk, so that each has a time limit, and is repeated only if the cloud
has said that it did not carry it out: any other repeated POST could create a second server.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime
from functools import partial
from http import HTTPStatus
from typing import Any, BinaryIO, TypeVar

import msgspec

from vacnet.config.sections import OpenStackSettings
from vacnet.drivers.base import AwayError, RefusalError, ThreadPool, shorten
from vacnet.drivers.openstack.login import COMPUTE, IMAGE, Login, Scope, away, describe_failure
from vacnet.drivers.openstack.pace import Pace
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.tasks import in_own_thread

VERSION = "2.52"
"""The first version of Nova's API that sets tags at creation (OpenStack Pike)."""
THREADS = 8
IN_FLIGHT_MAX = 3
"""How many reads, and how many other requests, one service gets at a time. So a list does not have to wait
for a thousand deletions."""
UPLOAD_SECONDS = 600.0
"""How long an upload may stand still; Glance answers only when it has stored the image."""
PAGES_MAX = 1000
_NOT_CARRIED_OUT = frozenset({HTTPStatus.REQUEST_ENTITY_TOO_LARGE, HTTPStatus.SERVICE_UNAVAILABLE})
"""With `Retry-After`, these mean the same as 429."""

_ENCODED = re.compile(r"[A-Za-z0-9+/=]{65,}|(?<=://)([^/\s]+)/[^\s'\"]*")
"""Nova quotes what it refuses: user_data in base64, or addresses with a machine's secret in their path."""
_NOT_SENT = re.compile(r"NewConnectionError|NameResolutionError|ConnectTimeoutError|SSLCertVerification")
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")

T = TypeVar("T")


class LostAnswerError(AwayError):
    """The request was sent, so the cloud may have carried it out."""


class _WaitError(UnavailableError):
    """The service has not carried out the request, and should be left alone for `retry_seconds`."""


class _TokenError(UnavailableError):
    """The service has not carried out the request, because it does not accept the token."""


class Cloud:
    """One project. It is first contacted by the first request."""

    seconds = 60.0
    """Time limit of a request."""

    def __init__(
        self, settings: OpenStackSettings, wanted: Callable[[], Scope] = Scope, login: Login | None = None
    ) -> None:
        """`wanted` returns where the factory has servers; it is called in a thread."""
        self.name = settings.cloud
        self.login = login or Login(settings.cloud, settings.clouds_file)
        self.pace = Pace(settings.requests_per_second)
        self.clock_offset = time.time() - time.monotonic()
        """What to add to `time.monotonic()` to get the time by Nova's clock."""
        self._wanted = wanted
        self._pool = ThreadPool("openstack", THREADS)
        self._turns = defaultdict[tuple[str, bool], asyncio.Semaphore](
            lambda: asyncio.Semaphore(IN_FLIGHT_MAX)
        )

    async def get(self, service: str, path: str, kind: type[T], query: Mapping[str, str] = {}) -> T:
        """Return the answer to a GET; raises like `send`."""
        return self._decode(await self._call(service, "GET", path, params=query), kind)

    async def find(self, service: str, path: str, kind: type[T]) -> T | None:
        """Return one object, or None if it does not exist; raises like `send`."""
        try:
            return await self.get(service, path, kind)
        except RefusalError as refusal:
            if refusal.code != HTTPStatus.NOT_FOUND:
                raise
            return None

    async def list(
        self, service: str, path: str, kind: type[T], query: Mapping[str, str] = {}, version: str = VERSION
    ) -> tuple[T, ...]:
        """Return the objects on all pages of a list, such as `/servers/detail`; raises like `send`."""
        key = path.split("/")[1].replace("-", "_")
        found = dict[object, T]()
        for _ in range(PAGES_MAX):
            page = self._decode(await self._call(service, "GET", path, version, params=query), dict[str, Any])
            try:
                found |= {item["id"]: msgspec.convert(item, kind) for item in page[key]}
                links = [link["rel"] for link in page.get(f"{key}_links") or ()]
            except (KeyError, TypeError, msgspec.ValidationError) as error:
                raise self._unreadable(error) from None
            if not page[key] or not ("next" in links or page.get("next")):
                return tuple(found.values())
            query = {**query, "marker": page[key][-1]["id"]}  # behind a proxy, the link names another host
        raise self._unreadable(f"the list of {key} has more than {PAGES_MAX} pages")

    async def send(
        self, service: str, path: str, body: Mapping[str, object], kind: type[T], version: str = VERSION
    ) -> T:
        """Return the answer to a POST.

        Raises:
            RefusalError: the cloud refuses this request.
            LostAnswerError: it is unknown whether the cloud has carried it out.
            UnavailableError: the cloud cannot be used at the moment.
        """
        return self._decode(await self._call(service, "POST", path, version, json=body) or b"{}", kind)

    async def delete(self, service: str, path: str) -> None:
        """Delete an object, unless it is gone; raises like `send`."""
        try:
            await self._call(service, "DELETE", path)
        except RefusalError as refusal:
            if refusal.code != HTTPStatus.NOT_FOUND:
                raise

    async def upload(self, path: str, file: BinaryIO) -> None:
        """Send a file to Glance once, for as long as it makes progress; raises like `send`."""
        headers = {"Content-Type": "application/octet-stream"}
        await self.pace.wait(IMAGE)
        put = partial(self._request, IMAGE, "PUT", path, headers, {"data": file, "timeout": UPLOAD_SECONDS})
        await in_own_thread(put, "openstack-upload")

    async def scope(self) -> Scope:
        """Log in, and return the project and region; raises like `send`."""
        await self._in_thread(lambda: self.login.enter(COMPUTE, self._wanted(), self.seconds))
        return self.login.scope

    def close(self) -> None:
        self._pool.close()

    async def _call(
        self, service: str, method: str, path: str, version: str = VERSION, **options: object
    ) -> bytes:
        headers = {"X-OpenStack-Nova-API-Version": version, "Accept": "application/json"}
        request = partial(self._request, service, method, path, headers, options)
        has_new_token = False
        async with self._turns[service, method == "GET"]:
            while True:
                sent_at = await self.pace.wait(service)
                try:
                    answer = await self._in_thread(request)
                except _WaitError as error:
                    self.pace.note_refusal(service, sent_at, error.problem, error.retry_seconds)
                except _TokenError as error:
                    if has_new_token:  # so the service is at fault, and more logins would not help
                        self.pace.note_refusal(service, sent_at, error.problem, 0.0)
                        raise
                    has_new_token = True
                else:
                    self.pace.note_answer(service, sent_at)
                    return answer

    async def _in_thread(self, job: Callable[[], T]) -> T:
        try:
            async with asyncio.timeout(2 * self.seconds):  # for the login and the request
                return await self._pool.run(job)
        except TimeoutError:
            raise LostAnswerError(away(self.name, f"no response within {2 * self.seconds:g} s")) from None

    def _decode(self, answer: bytes, kind: type[T]) -> T:
        try:
            return msgspec.json.decode(answer, type=kind)
        except msgspec.DecodeError as error:
            raise self._unreadable(error) from None

    def _unreadable(self, why: object) -> LostAnswerError:
        text = f"cloud {self.name} sent a response that vacnet cannot read ({why})"
        return LostAnswerError("openstack.unreadable", text, "ask the cloud's admins if this persists")

    # --- in a thread --------------------------------------------------------------------------

    def _request(
        self, service: str, method: str, path: str, headers: Mapping[str, str], options: Mapping[str, object]
    ) -> bytes:
        access = self.login.enter(service, self._wanted(), self.seconds)
        given = {"headers": {**headers, **access.headers}, "timeout": self.seconds, **options}
        try:  # not `authenticated`: after a 401, each thread would log in by itself
            answer = access.session.request(
                access.address + path,
                method,
                authenticated=False,
                raise_exc=False,
                redirect=0,
                log=False,
                **given,
            )
        except Exception as error:  # noqa: BLE001 (the errors of three libraries have no common base)
            kind = AwayError if _NOT_SENT.search(str(error)) else LostAnswerError
            raise kind(away(self.name, f"{service}: {describe_failure(error)}")) from None
        if answer.status_code == HTTPStatus.UNAUTHORIZED:
            self.login.forget(access)
        if answer.status_code >= HTTPStatus.MULTIPLE_CHOICES:
            wait = answer.headers.get("Retry-After", "")
            seconds = float(wait) if wait.isdecimal() else 0.0
            raise self._answer_error(service, answer.status_code, _read_error(answer.content), seconds)
        if service == COMPUTE:
            self.clock_offset = _read_date(answer.headers.get("Date", "")) - time.monotonic()
        return bytes(answer.content)

    def _answer_error(self, service: str, status: int, message: str, wait_seconds: float) -> Exception:
        said = f"{service}: HTTP {status} {shorten(message).removeprefix(f'{status} ')}".strip()
        if status == HTTPStatus.UNAUTHORIZED:
            return _TokenError(self.login.refused(said))
        if status == HTTPStatus.TOO_MANY_REQUESTS or (wait_seconds and status in _NOT_CARRIED_OUT):
            problem = Problem("openstack.busy", f"cloud {self.name} told vacnet to wait ({said})")
            return _WaitError(problem, retry_seconds=wait_seconds)
        if HTTPStatus.BAD_REQUEST <= status < HTTPStatus.INTERNAL_SERVER_ERROR:
            return RefusalError(status, message or f"HTTP {status}")
        kind = AwayError if status == HTTPStatus.SERVICE_UNAVAILABLE else LostAnswerError
        return kind(away(self.name, said))


def is_id(name: str) -> bool:
    """Whether a setting names a thing by its id."""
    return _UUID.fullmatch(name) is not None


def _read_date(header: str) -> float:
    """Return the Unix seconds of an answer, by this host's clock if it does not say."""
    with suppress(ValueError, OverflowError):
        return parsedate_to_datetime(header).timestamp()
    return time.time()


def _read_error(body: bytes) -> str:
    """Return the message in an error's body, which is JSON, HTML or text."""
    try:
        found = msgspec.json.decode(body, type=dict[str, Any])
    except (msgspec.DecodeError, UnicodeDecodeError):
        return without_secrets(
            re.sub(r"(?s)<title>.*?</title>|<[^>]*>", " ", body[:2000].decode(errors="replace"))
        )
    parts = (part for part in (found, *found.values()) if isinstance(part, dict))
    return without_secrets(next((str(part["message"]) for part in parts if "message" in part), ""))


def without_secrets(message: str) -> str:
    """Remove from a message of the cloud what it may quote of a server's user_data and addresses."""
    return _ENCODED.sub(lambda found: f"{found[1] or ''}...", message)
