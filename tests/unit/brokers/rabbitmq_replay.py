"""The stand-ins for RabbitMQ and its management API; see `replay.py`."""

import asyncio
import json
import re
from collections import Counter, defaultdict
from datetime import UTC, datetime

import aiohttp
import aiormq
from pamqp import frame

from tests.integration.queues.brokers import PASSWORD
from tests.unit.brokers.replay import StandIn, as_text

_UNANSWERED = ("Connection.TuneOk", "Connection.CloseOk", "Channel.CloseOk", "Heartbeat")
_ARGUMENTS = ("response", "virtual_host", "queue", "passive")
"""Those that matter for the reply. Others have the client's version."""


async def _read_frame(reader, start):
    head = start + await reader.readexactly(7 - len(start))
    return head + await reader.readexactly(int.from_bytes(head[3:]) + 1)


class Management(StandIn):
    """`requests` has the path and the login of each."""

    @property
    def url(self):
        return f"http://127.0.0.1:{self.port}"

    async def read_request(self, reader):
        head = await reader.readuntil(b"\r\n\r\n")
        words = head.split()[1], *re.findall(rb"Authorization: (.*)\r", head)
        return as_text(b" ".join(words)), re.sub(rb"Accept-Encoding: .*\n", b"", head)

    async def read_reply(self, reader, request):
        head = await reader.readuntil(b"\r\n\r\n")
        (length,) = re.findall(rb"content-length: (\d+)", head)
        return re.sub(rb"date: .*\n", b"", head) + await reader.readexactly(int(length))

    def essence(self, request, reply):
        head, _, body = reply.partition(b"\r\n\r\n")
        return head.split()[1], body and json.loads(body)


class RabbitMq(StandIn):
    """The management API shows changes of queues only after `update_api`."""

    def __init__(self, recording, real, management):
        """`real` is None for a replay."""
        super().__init__(recording, real and real.port)
        self.url = f"amqp://shop:{PASSWORD}@127.0.0.1:{self.port}"
        self.management = management
        self._real = real
        self._connection = self._channel = None
        self._expected = defaultdict(Counter)
        """By queue, the figures that the API will show."""

    async def publish(self, name, count=1, *, timestamp=None):
        async def change():
            await self._channel.queue_declare(name)
            at = timestamp and datetime.fromtimestamp(timestamp, UTC)
            for _ in range(count):
                properties = aiormq.spec.Basic.Properties(timestamp=at)
                await self._channel.basic_publish(b"job", routing_key=name, properties=properties)
            self._expected[name].update(messages_ready=count)

        await self._change(f"publish {count} to {name} at {timestamp}", change)

    async def take(self, name, count=1, *, acknowledges=False):
        async def change():
            for _ in range(count):
                message = await self._channel.basic_get(name)
                if acknowledges:
                    await self._channel.basic_ack(message.delivery.delivery_tag)
            self._expected[name].update(messages_ready=-count, deliver_get=count)
            self._expected[name]["ack" if acknowledges else "messages_unacknowledged"] += count

        await self._change(f"{'finish' if acknowledges else 'take'} {count} from {name}", change)

    async def consume(self, name):
        """Add a consumer that holds one message."""

        async def change():
            await self._channel.basic_qos(prefetch_count=1)
            await self._channel.basic_consume(name, lambda _: None)
            self._expected[name].update(messages_ready=-1, deliver_get=1, messages_unacknowledged=1)

        await self._change(f"consume from {name}", change)

    async def update_api(self):
        await self.management.step("the statistics are up to date", self._wait_for_statistics)

    async def read_request(self, reader):
        start = await reader.readexactly(1)
        if start == b"A":
            return "AMQP", start + await reader.readexactly(7)
        data = await _read_frame(reader, start)
        _, channel, method = frame.unmarshal(data)
        arguments = (str(getattr(method, name)) for name in _ARGUMENTS if hasattr(method, name))
        return as_text(" ".join((method.name, str(channel), *arguments)).encode()), data

    async def read_reply(self, reader, request):
        return b"" if request.startswith(_UNANSWERED) else await _read_frame(reader, b"")

    def essence(self, request, reply):
        method = frame.unmarshal(reply)[2] if reply else None
        return [
            getattr(method, name, None) for name in ("name", "reply_code", "message_count", "consumer_count")
        ]

    def is_in_background(self, request):
        return request.startswith(("Connection.Close", "Channel.CloseOk"))

    # --- the real server --------------------------------------------------------------------------------

    async def _change(self, what, change):
        async def connect_and_change():
            if not self._connection:
                self._connection = aiormq.Connection(f"{self._real.url}/")
                await self._connection.connect()
                self._channel = await self._connection.channel()
            await change()

        await self.step(what, connect_and_change)

    async def _wait_for_statistics(self):
        url = f"{self._real.management_url.replace('//', f'//shop:{PASSWORD}@')}/api/queues"
        async with aiohttp.ClientSession() as session, asyncio.timeout(60):
            while True:
                async with session.get(url) as response:
                    shown = {
                        one["name"]: one | dict(one.get("message_stats", ())) for one in await response.json()
                    }
                if shown.keys() == self._expected.keys() and all(
                    shown[name].get(key) == value
                    for name, figures in self._expected.items()
                    for key, value in figures.items()
                ):
                    return
                await asyncio.sleep(0.1)

    async def finish(self):
        try:
            await super().finish()
        finally:
            if self._connection:
                while self._expected:
                    await self._channel.queue_delete(self._expected.popitem()[0])
                await self._connection.close()
                await self._wait_for_statistics()
