"""Requests to the services of an OpenStack project.

openstacksdk reads `clouds.yaml`, logs in and renews the token. The requests themselves are made here, so that
each has a time limit and none is repeated unasked: a repeated POST would create a second server.
"""

from __future__ import annotations

import asyncio
import re
import threading
import time
from collections.abc import Callable, Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Any, BinaryIO, TypeVar

import msgspec

from vacnet.config.sections import OpenStackSettings
from vacnet.drivers.base import AwayError, RefusalError, ThreadPool, shorten
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.tasks import in_own_thread

COMPUTE, IMAGE, NETWORK, VOLUME = "compute", "image", "network", "block-storage"
_VERSIONS = {IMAGE: "/v2", NETWORK: "/v2.0"}
"""The catalogue has the addresses of these services without their version."""
_HEADERS = {"X-OpenStack-Nova-API-Version": "2.52", "Accept": "application/json"}
"""The first version that sets tags at creation (OpenStack Pike)."""

REQUESTS_MAX = 4
"""How many requests are sent at a time."""
UPLOAD_SECONDS = 600.0
"""How long an upload may stand still; Glance answers only when it has stored the image."""
PAUSE_SECONDS_MAX = 600.0
PAGES_MAX = 1000
SECTION = "[runtimes.openstack]"
NO_SERVICE = "openstack.no-service"

_ENCODED = re.compile(r"[A-Za-z0-9+/=]{65,}|(?<=://)([^/\s]+)/[^\s'\"]*")
"""Nova quotes what it refuses: user_data in base64, or addresses with a machine's secret in their path."""
_NOT_SENT = re.compile(r"NewConnectionError|NameResolutionError|ConnectTimeoutError|SSLCertVerification")
_CAUSE = re.compile(r"\[(?:Errno -?\d+|SSL: \w+)\] ([^'\"()]+)|timed out")

T = TypeVar("T")


class LostAnswerError(AwayError):
    """The request was sent, so the cloud may have carried it out."""


class Cloud:
    """One project. It is first contacted by the first request."""

    seconds = 60.0
    """Time limit of a request."""
    pause_seconds = 10.0
    """How long no request is sent after a refused login, or if the cloud asks to wait and gives no time."""

    def __init__(self, settings: OpenStackSettings) -> None:
        self.name = settings.cloud
        self._file = settings.clouds_file
        self._pool = ThreadPool("openstack", REQUESTS_MAX)
        self._turns = asyncio.Semaphore(REQUESTS_MAX)
        self._login = threading.Lock()
        self._region: Any = None
        self._pauses: dict[str, tuple[float, Problem]] = {}
        """For each service, until when it is left alone, and why."""

    async def get(self, service: str, path: str, kind: type[T], **query: str) -> T:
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

    async def list(self, service: str, path: str, kind: type[T], **query: str) -> tuple[T, ...]:
        """Return the objects on all pages of a list, such as `/servers/detail`; raises like `send`."""
        key, found = path.split("/")[1], dict[object, T]()
        for _ in range(PAGES_MAX):
            page = await self.get(service, path, dict[str, Any], **query)
            try:
                found |= {item["id"]: msgspec.convert(item, kind) for item in page[key]}
                links = [link["rel"] for link in page.get(f"{key}_links") or ()]
            except (KeyError, TypeError, msgspec.ValidationError) as error:
                raise self._unreadable(error) from None
            if not page[key] or not ("next" in links or page.get("next")):
                return tuple(found.values())
            query["marker"] = page[key][-1]["id"]  # not the link: behind a proxy it names another host
        raise self._unreadable(f"the list of {key} has more than {PAGES_MAX} pages")

    async def send(self, service: str, path: str, body: Mapping[str, object], kind: type[T]) -> T:
        """Return the answer to a POST.

        Raises:
            RefusalError: the cloud refuses this request.
            LostAnswerError: it is unknown whether the cloud has carried it out.
            UnavailableError: the cloud cannot be used at the moment.
        """
        return self._decode(await self._call(service, "POST", path, json=body) or b"{}", kind)

    async def delete(self, service: str, path: str) -> None:
        """Delete an object, unless it is gone; raises like `send`."""
        try:
            await self._call(service, "DELETE", path)
        except RefusalError as refusal:
            if refusal.code != HTTPStatus.NOT_FOUND:
                raise

    async def upload(self, path: str, file: BinaryIO) -> None:
        """Send a file to Glance, for as long as it makes progress; raises like `send`."""
        headers = {"Content-Type": "application/octet-stream"}
        # After a 401 the library would send what is left of the file.
        options = {"data": file, "headers": headers, "timeout": UPLOAD_SECONDS, "allow_reauth": False}
        await in_own_thread(lambda: self._request(IMAGE, "PUT", path, options), "openstack-upload")

    async def project(self) -> str:
        """Return the project's id; raises like `send`."""
        return await self._in_thread(lambda: str(self._log_in(IMAGE)[0].get_project_id()))

    def close(self) -> None:
        self._pool.close()

    async def _call(self, service: str, method: str, path: str, **options: object) -> bytes:
        return await self._in_thread(lambda: self._request(service, method, path, options))

    async def _in_thread(self, job: Callable[[], T]) -> T:
        try:
            async with self._turns, asyncio.timeout(2 * self.seconds):  # for the login and the request
                return await self._pool.run(job)
        except TimeoutError:
            raise LostAnswerError(self._away(f"no answer within {2 * self.seconds:g} s")) from None

    def _decode(self, answer: bytes, kind: type[T]) -> T:
        try:
            return msgspec.json.decode(answer, type=kind)
        except msgspec.DecodeError as error:
            raise self._unreadable(error) from None

    def _unreadable(self, why: object) -> LostAnswerError:
        text = f"cloud {self.name} sent an answer that vacnet cannot read ({why})"
        return LostAnswerError("openstack.unreadable", text, "ask the cloud's admins if this goes on")

    def _away(self, why: str) -> Problem:
        text = f"cloud {self.name} is not available ({why})"
        return Problem("openstack.away", text, "if this goes on, check auth_url in clouds.yaml and the cloud")

    # --- in a thread --------------------------------------------------------------------------

    def _request(self, service: str, method: str, path: str, options: Mapping[str, object]) -> bytes:
        session, address = self._log_in(service)
        given = {"headers": dict(_HEADERS), "timeout": self.seconds, **options}
        try:
            answer = session.request(address + path, method, raise_exc=False, redirect=0, log=False, **given)
        except Exception as error:  # noqa: BLE001 (the errors of three libraries have no common base)
            if hasattr(error, "http_status"):  # of the login after a 401
                raise self._login_error(service, error) from None
            kind = AwayError if _NOT_SENT.search(str(error)) else LostAnswerError
            raise kind(self._away(f"{service}: {_describe_failure(error)}")) from None
        if answer.status_code >= HTTPStatus.MULTIPLE_CHOICES:
            wait = answer.headers.get("Retry-After", "")
            seconds = float(wait) if wait.isdecimal() else 0.0
            raise self._answer_error(service, answer.status_code, _read_error(answer.content), seconds)
        return bytes(answer.content)

    def _answer_error(self, service: str, status: int, message: str, wait_seconds: float) -> Exception:
        said = f"{service}: HTTP {status} {shorten(message).removeprefix(f'{status} ')}".strip()
        if status == HTTPStatus.UNAUTHORIZED:
            return self._refused_login(service, said)
        if status == HTTPStatus.TOO_MANY_REQUESTS or wait_seconds:
            problem = Problem("openstack.busy", f"cloud {self.name} asks vacnet to wait ({said})")
            return self._pause(service, problem, wait_seconds)
        if HTTPStatus.BAD_REQUEST <= status < HTTPStatus.INTERNAL_SERVER_ERROR:
            return RefusalError(status, message or f"HTTP {status}")
        return (AwayError if status == HTTPStatus.SERVICE_UNAVAILABLE else LostAnswerError)(self._away(said))

    def _pause(self, service: str, why: Problem, seconds: float = 0.0) -> UnavailableError:
        seconds = min(seconds or self.pause_seconds, PAUSE_SECONDS_MAX)
        self._pauses[service] = time.monotonic() + seconds, why
        return UnavailableError(why, retry_seconds=seconds)

    def _log_in(self, service: str) -> tuple[Any, str]:
        """Return a session with a token, and the address of a service."""
        with self._login:
            if (pause := self._pauses.get(service)) and time.monotonic() < pause[0]:
                raise UnavailableError(pause[1])
            region = self._region = self._region or _read_cloud(self.name, self._file, self.seconds)
            try:
                session = region.get_session()
                session.get_token()
                address = region.get_endpoint(service) or region.get_endpoint_from_catalog(service)
            except Exception as error:  # noqa: BLE001 (as above)
                raise self._login_error(service, error) from None
        if not address:
            text = f"cloud {self.name} has no {service} service"
            raise UnavailableError(NO_SERVICE, text, "check region_name and interface in clouds.yaml")
        version = _VERSIONS.get(service, "")
        return session, address.rstrip("/").removesuffix(version) + version

    def _login_error(self, service: str, error: Exception) -> UnavailableError:
        status = getattr(error, "http_status", 0)
        if HTTPStatus.BAD_REQUEST <= status <= HTTPStatus.NOT_FOUND:
            return self._refused_login(service, f"HTTP {status}")
        return AwayError(self._away(f"login: {f'HTTP {status}' if status else _describe_failure(error)}"))

    def _refused_login(self, service: str, why: str) -> UnavailableError:
        self._region = None  # read the file again: it may have new credentials by then
        text = f"cloud {self.name} refuses the credentials ({why})"
        remedy = f"correct them in {self._file or 'clouds.yaml'}; an application credential may have expired"
        return self._pause(service, Problem("openstack.login-refused", text, remedy))


def _read_cloud(name: str, file: str, seconds: float) -> Any:
    """Return what `clouds.yaml` says about a cloud, or raise `UnavailableError`."""
    try:
        from openstack.config.loader import OpenStackConfig  # an extra, and slow to import
    except ImportError:
        text = f"cloud is set in {SECTION}, but the Python package openstacksdk is not installed"
        remedy = "install vacnet with the extra openstack: `pip install 'vacnet[openstack]'`"
        raise UnavailableError("openstack.no-library", text, remedy) from None
    where = file or "clouds.yaml"
    try:
        if file:
            Path(file).open("rb").close()  # the library ignores a file that it cannot read
        config = OpenStackConfig(config_files=[file] if file else None, load_envvars=not file)
        if name in config.get_cloud_names():
            return config.get_one(name, api_timeout=seconds)
    except Exception as error:  # noqa: BLE001 (of YAML, the SDK or a plugin; their texts quote secrets)
        mark = getattr(error, "problem_mark", None)
        why = f"line {mark.line + 1} is not valid" if mark else getattr(error, "strerror", None)
        text = f"cloud {name} cannot be read from {where} ({why or type(error).__name__})"
        raise UnavailableError("openstack.bad-clouds-file", text, "correct the file") from None
    text = f"there is no cloud {name} in {config.config_filename or where}"
    raise UnavailableError("openstack.no-such-cloud", text, f"correct cloud or clouds_file in {SECTION}")


def _describe_failure(error: Exception) -> str:
    cause = _CAUSE.search(str(error))
    return cause[cause.lastindex or 0].strip() if cause else type(error).__name__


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
