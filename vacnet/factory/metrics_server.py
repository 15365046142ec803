"""Serves the metrics over HTTP to Prometheus, and to anybody else who can reach the port.

By default it listens on loopback, at the TCP port with the same number as the UDP port of gossip, because
several factories on one host already have different ones. If the port is in use, there is only a warning.
"""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Awaitable, Callable, Iterator
from socket import gaierror

from aiohttp import web
from prometheus_client import CollectorRegistry, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from vacnet.config.site import Settings
from vacnet.config.text import OFF, format_address, parse_address, resolver_problem
from vacnet.factory.logs import log_failure
from vacnet.factory.metrics import METRICS
from vacnet.factory.scrape import Scrape
from vacnet.ports import Port
from vacnet.problems import Problem, ProblemError

SCRAPE_SECONDS = 1.0
"""How long the result of a scrape is reused for other clients."""


class MetricsError(ProblemError):
    """The metrics cannot be served."""


class FactoryCollector(Collector):
    """Passes the metrics of one scrape to `prometheus_client`."""

    def __init__(self, scrape: Scrape) -> None:
        self._scrape = scrape

    def collect(self) -> Iterator[Metric]:
        for row in METRICS:
            family = (CounterMetricFamily if row.kind == "counter" else GaugeMetricFamily)(
                row.name, row.description, labels=row.labels
            )
            for labels, value in row.read(self._scrape):
                family.add_metric(labels, value)
            yield family
        for metric in self._scrape.decisions.collect():
            metric.samples = [sample for sample in metric.samples if not sample.name.endswith("_created")]
            yield metric


def address_of(listen: str, gossip_port: int) -> tuple[str, int] | None:
    """Return the address for `[metrics] listen`, which is empty by default, or None if metrics are off."""
    if listen == OFF:
        return None
    return (parse_address(listen) if listen else None) or ("127.0.0.1", gossip_port)


class MetricsServer:
    """Answers `GET /metrics`."""

    def __init__(self, scrape: Callable[[], Awaitable[Scrape]]) -> None:
        """Call `scrape` to read the state of the factory."""
        self._scrape = scrape
        self._registry = CollectorRegistry()
        self._bodies: dict[str, bytes] = {}
        """The encoded metrics of the last scrape, by content type."""
        self._next_scrape = -math.inf
        self._port = Port(self._answer)
        self._listening: asyncio.Server | None = None

    async def serve(self, settings: Settings, gossip_port: int) -> list[Problem]:
        """Listen where the settings say, if anywhere; return what prevents it."""
        try:
            if address := address_of(settings.metrics.listen, gossip_port):
                await self.start(address)
        except MetricsError as error:
            return [error.problem.about("[metrics] listen")]
        return []

    async def start(self, address: tuple[str, int]) -> None:
        """Listen.

        Raises:
            MetricsError: the address cannot be used.
        """
        try:
            self._listening = await self._port.listen(address)
        except OSError as error:
            where = format_address(*address)
            # asyncio's own message would repeat the address.
            why = (
                str(resolver_problem(error)) if isinstance(error, gaierror) else os.strerror(error.errno or 0)
            )
            raise MetricsError(
                "metrics.cannot-listen",
                f"cannot listen on TCP address {where} ({why}), so there are no metrics",
                f'choose another address:port, or "{OFF}", and restart the factory',
            ) from error

    async def close(self) -> None:
        if self._listening is not None:
            self._listening.close()
        await self._port.close()

    async def _answer(self, request: web.BaseRequest) -> web.Response:
        if request.path != "/metrics" or request.method not in ("GET", "HEAD"):
            return web.Response(status=404, text="only GET /metrics is supported\n")
        self._port.admit_anybody(request)
        return await self._metrics(request.headers.get("Accept", ""))

    async def _metrics(self, accept: str) -> web.Response:
        try:
            encode, content_type = choose_encoder(accept)
            now = asyncio.get_running_loop().time()
            if now >= self._next_scrape:
                scrape = await self._scrape()
                self._registry = CollectorRegistry()
                ProcessCollector(registry=self._registry)
                self._registry.register(FactoryCollector(scrape))
                self._bodies.clear()
                self._next_scrape = now + SCRAPE_SECONDS
            if content_type not in self._bodies:
                self._bodies[content_type] = encode(self._registry)
        except Exception as error:  # noqa: BLE001 (no request may end the daemon)
            log_failure("metrics.failed", error)
            return web.Response(status=500, text="the factory could not respond; see the factory's log\n")
        return web.Response(body=self._bodies[content_type], headers={"Content-Type": content_type})
