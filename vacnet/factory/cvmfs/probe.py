"""Asks the servers of a repository for its manifest, through the proxies of its client."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from itertools import chain

import aiohttp
import msgspec
from aiohttp.abc import AbstractResolver, ResolveResult

from vacnet import __version__
from vacnet.factory.cvmfs.client import DIRECT, Client, parse_number
from vacnet.fetch.http import request_problem, status_error
from vacnet.tasks import in_own_thread

MANIFEST = ".cvmfspublished"
STAGGER_SECONDS = 0.5
"""How long one route is tried alone, before the next is tried as well."""
SPREAD_SECONDS = 4.0
"""Many routes are tried closer together, so that the last begins within this time."""
REQUESTS_MAX = 256
"""Limits the open files while a network swallows the requests of all repositories."""

_UNCACHED = {"Cache-Control": "no-cache", "Pragma": "no-cache"}
_NEEDS_LOGIN = frozenset({HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN})
_SERVER_FAULTS = frozenset({HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND, HTTPStatus.TOO_MANY_REQUESTS})
"""After these and after 5xx, the client tries another server but not another proxy (`download.cc`)."""


class Failure(msgspec.Struct, frozen=True):
    """Why a server could not be reached through a proxy."""

    server: str
    proxy: str
    reason: str
    keeps_proxy: bool = False
    """The client would blame the server alone."""


class Prober:
    """Sends the requests for all repositories."""

    def __init__(self) -> None:
        """Call this in the event loop, and call `aclose` in the end."""
        self._requests = asyncio.Semaphore(REQUESTS_MAX)
        self._session = aiohttp.ClientSession(
            # Certificates are not checked: the client has its own list of CAs, and no content is used.
            connector=aiohttp.TCPConnector(limit=0, force_close=True, ssl=False, resolver=_Resolver()),
            headers={"User-Agent": f"vacnet/{__version__}"},
            cookie_jar=aiohttp.DummyCookieJar(),
            auto_decompress=False,
        )

    async def aclose(self) -> None:
        await self._session.close()

    async def probe(self, client: Client, max_age: int) -> list[Failure]:
        """Return why each route failed, or nothing if the client can reach a server.

        A proxy may answer with a copy that is at most `max_age` seconds old.
        """
        failures = await self._race(client, client.proxies[:1], max_age)
        if not failures or len(client.proxies) == 1:
            return failures
        others = await self._race(client, client.proxies[1:], max_age)
        return failures + others if others else []

    async def probe_each_proxy(self, client: Client) -> list[Failure]:
        """Probe for a client that has just failed, and also return the failures of a proxy that may hold it.

        The client never leaves a proxy that answers with server errors. Of proxies that share the load, it
        names the first even if it uses another, so any of them may be the cause.
        """
        by_proxy = await asyncio.gather(*(self._race(client, [proxy], 0) for proxy in client.proxies))
        for failures in by_proxy:
            if failures and all(failure.keeps_proxy for failure in failures):
                return failures
        return list(chain.from_iterable(by_proxy)) if all(by_proxy) else []

    async def _race(self, client: Client, proxies: Sequence[str], max_age: int) -> list[Failure]:
        """Ask each server through each of these proxies, until one answers."""
        routes = [(server, proxy) for proxy in proxies for server in client.servers]
        stagger = min(STAGGER_SECONDS, SPREAD_SECONDS / len(routes))
        failures = []
        async with asyncio.TaskGroup() as group:
            tries = [
                group.create_task(self._try(client, server, proxy, max_age, delay=number * stagger))
                for number, (server, proxy) in enumerate(routes)
            ]
            for next_result in asyncio.as_completed(tries):
                failure = await next_result
                if failure is None:
                    for task in tries:
                        task.cancel()
                    return []
                failures.append(failure)
        return failures

    async def _try(
        self, client: Client, server: str, proxy: str, max_age: int, delay: float
    ) -> Failure | None:
        await asyncio.sleep(delay)
        seconds = client.direct_seconds if proxy == DIRECT else client.proxy_seconds
        proxy_url = "" if proxy == DIRECT else proxy
        try:
            async with self._requests, asyncio.timeout(seconds):
                response = await self._get_fresh(f"{server.rstrip('/')}/{MANIFEST}", proxy_url, max_age)
        except TimeoutError:
            return Failure(server, proxy, f"no response came within {seconds} s")
        except aiohttp.ClientHttpProxyError as error:
            return Failure(server, proxy, request_problem(error, proxy_url).text, _keeps_proxy(error.status))
        except (aiohttp.ClientError, OSError, ValueError) as error:
            problem = request_problem(error, proxy_url)
            # The server may want a certificate that only the client has.
            return None if problem.code == "tls.failed" else Failure(server, proxy, problem.text)
        if response.ok or (response.url.scheme == "https" and response.status in _NEEDS_LOGIN):
            return None
        return Failure(
            server, proxy, status_error(response, proxy_url).problem.text, _keeps_proxy(response.status)
        )

    async def _get_fresh(self, url: str, proxy_url: str, max_age: int) -> aiohttp.ClientResponse:
        """Get a recent response. Squid sends an old copy if the server is away, unless that is forbidden."""
        if max_age:
            response = await self._get(url, proxy_url, {"Cache-Control": f"max-age={max_age}"})
            if parse_number(response.headers.get("Age", "")) <= max_age:
                return response
        return await self._get(url, proxy_url, _UNCACHED)

    async def _get(self, url: str, proxy_url: str, headers: Mapping[str, str]) -> aiohttp.ClientResponse:
        """Get a response without its body. A redirect is an answer, and is not followed."""
        request = self._session.get(url, proxy=proxy_url or None, headers=headers, allow_redirects=False)
        async with request as response:
            return response


def _keeps_proxy(status: int) -> bool:
    return status in _SERVER_FAULTS or status >= HTTPStatus.INTERNAL_SERVER_ERROR


class _Resolver(AbstractResolver):
    """Looks up each name in a thread of its own.

    If name servers do not answer, aiohttp's resolver fills the shared threads and delays the factory's exit.
    """

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        try:
            lookup = in_own_thread(
                lambda: socket.getaddrinfo(host, port, family, socket.SOCK_STREAM), "lookup"
            )
        except RuntimeError as error:
            raise OSError(None, str(error)) from None
        return [
            ResolveResult(hostname=host, host=str(address[0]), port=port, family=kind, proto=proto, flags=0)
            for kind, _, proto, _, address in await lookup
        ]

    async def close(self) -> None:
        """Do nothing, because the threads end by themselves."""
