"""Takes counts from the JSON of an HTTP endpoint."""

from __future__ import annotations

from http import HTTPStatus
from urllib.parse import urlsplit

import aiohttp
import jmespath
import msgspec
from jmespath.exceptions import JMESPathError

from vacnet.brokers.connections import WRONG_PASSWORD
from vacnet.brokers.counts import Client, Count, parse_number
from vacnet.config.queue import Queue, Server
from vacnet.config.values import RefusedError
from vacnet.fetch import http
from vacnet.fetch.fetcher import tls_context
from vacnet.machines.driver import UnavailableError

BYTES_MAX = 1 << 20


class Endpoint:
    """Gets JSON from one server. It follows no redirect, so credentials reach no other."""

    def __init__(self, server: Server, ca_file: str, authorization: str) -> None:
        """Read the certificates, which blocks."""
        self._tls = tls_context(ca_file) if server.has_tls else None
        self._headers = {"Accept": "application/json", "Accept-Encoding": "gzip"}
        self._headers |= {"Authorization": authorization} if authorization else {}
        self._session: aiohttp.ClientSession | None = None

    async def get(self, url: str) -> object:
        """Return the decoded answer; raises `UnavailableError`."""
        self._session = self._session or aiohttp.ClientSession(
            headers=self._headers, cookie_jar=aiohttp.DummyCookieJar(), auto_decompress=False
        )
        try:
            async with self._session.get(url, ssl=self._tls or True, allow_redirects=False) as response:
                _check_status(response.status)
                body = await http.read_body(response, BYTES_MAX, "")
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise UnavailableError(http.request_problem(error, "")) from None
        try:
            return msgspec.json.decode(body.decode("utf-8-sig"))
        except (msgspec.DecodeError, UnicodeError, RecursionError):
            raise UnavailableError(
                "queue.not-json", "the response is not JSON", "check the address"
            ) from None

    async def close(self) -> None:
        session = self._session
        self._session = None
        if session:
            await session.close()


def _check_status(status: int) -> None:
    if status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        text = f"the password or token is wrong or missing, or does not grant access (status {status})"
        raise UnavailableError(WRONG_PASSWORD.code, text, "correct it")
    if status != HTTPStatus.OK:
        remedy = "use the address that it redirects to" if status in http.REDIRECTS else "check the address"
        raise UnavailableError("queue.status", f"the server responded with status {status}", remedy)


class _Path:
    """Where one count is in an answer."""

    def __init__(self, key: str, expression: str) -> None:
        self._key = key
        try:
            self._parsed = jmespath.compile(expression)
        except (JMESPathError, RecursionError):
            raise RefusedError(f"{key} is not a valid JMESPath expression, such as queues[0].size") from None

    def find(self, answer: object) -> int:
        try:
            found = self._parsed.search(answer)
        except (JMESPathError, TypeError):
            found = None
        found = found[0] if isinstance(found, list) and len(found) == 1 else found  # as filters return it
        if (number := parse_number(str(found))) is not None:
            return number
        what = "nothing" if found in (None, []) else "something other than a count"
        remedy = f"set {self._key} to the path of one number, such as data.result[0].value[1] for Prometheus"
        raise UnavailableError("queue.no-number", f"{self._key} finds {what} in the response", remedy)


class WebClient(Client):
    """A `Client` for the kind `http`."""

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        if queue.token and "@" in urlsplit(server.url).netloc:
            raise RefusedError("token and a user in url cannot both be set")
        self._url = server.url
        self._waiting = _Path("waiting", queue.waiting or "@")
        self._running = _Path("running", queue.running) if queue.running else None
        self._endpoint = Endpoint(server, ca_file, queue.token and f"Bearer {queue.token}")
        self._last: Count | None = None

    async def count(self) -> Count:
        answer = await self._endpoint.get(self._url)
        last = self._last
        waiting = self._waiting.find(answer)
        running = self._running.find(answer) if self._running else None
        has_moved = last is not None and (waiting < last.waiting or running != last.running)
        self._last = Count(waiting, running, has_moved)
        return self._last

    async def close(self) -> None:
        await self._endpoint.close()
