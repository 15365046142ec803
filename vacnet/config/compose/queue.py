"""Proposes how many workers run: by their queue if the service shows it, and otherwise as many as before.

A wrong guess must not leave jobs waiting. So only a queue that the command names may go down to zero workers.
"""

from __future__ import annotations

import re
from urllib.parse import urlsplit

from vacnet.config.compose.draft import HOST_ONLY, Disabled, Draft, literal
from vacnet.config.compose.network import published_address, service_called
from vacnet.config.compose.worker_command import Worker, only_broker, recognise
from vacnet.config.program import without_password
from vacnet.config.queue import QUEUE, QueueKind, Server, Service, parse_server
from vacnet.config.schedulers import is_scheduler
from vacnet.config.values import RefusedError

GUESSED = "compose.queue-guessed"
NO_QUEUE = "compose.no-queue"
_ONLY_INSIDE = frozenset({"host.docker.internal", "host.containers.internal"})


def propose_scaling(draft: Draft) -> None:
    service = draft.service
    counts = (service.take("deploy", "replicas", kind=int), service.take("scale", kind=int))
    replicas = next(filter(None, counts), 1)
    command = [word for key in ("entrypoint", "command") for word in service.look(key, kind=list[str]) or ()]
    if is_scheduler(" ".join(command)):
        draft.options |= {"min_machines_running": 1, "max_machines_running": 1}
        text = "this command schedules periodic tasks, so exactly one worker runs"
        draft.note(
            ("command",), NO_QUEUE, text, "to allow more workers, run the scheduler as its own service"
        )
        return
    worker = recognise(command, draft.variables)
    if not (worker and _propose_queue(draft, worker)):
        draft.set(("deploy", "replicas"), "min_machines_running", replicas)
    if "queue" not in draft.options:
        text = (
            "the command and variables show no queue that vacnet can count, so the number of workers is fixed"
        )
        draft.note((), NO_QUEUE, text, "add queue or work_command, with an address that this host can reach")


def _propose_queue(draft: Draft, worker: Worker) -> bool:
    """Return whether the count can be relied on, so that no worker has to run while it is 0."""
    url = worker.url or only_broker(draft.variables)
    table: dict[str, object] = {"kind": str(worker.kind), "url": url}
    if worker.names:
        table["name"] = (
            literal(worker.names[0]) if len(worker.names) == 1 else list(map(literal, worker.names))
        )
    try:
        servers = tuple(
            parse_server("url", one.strip(), tuple(Service)) for one in re.split(r";(?=\s*[a-z+]+://)", url)
        )
    except RefusedError:
        return False
    url, is_usable = _address_for_host(draft, url, servers)
    has_variable = url in draft.variables.values() or without_password(url) != url or "?" in url
    table["url"] = draft.reference(url, "VACNET_QUEUE_URL") if has_variable else literal(url)
    if url.startswith("sentinel"):
        is_usable &= _add_master_name(draft, table)
    if not QUEUE.accepts(table | {"url": literal(url)}):
        return False
    draft.options["queue"] = table if is_usable else Disabled(table)
    if is_usable and re.fullmatch("[1-9][0-9]{0,2}", worker.concurrency):
        processors = draft.options.get("min_processors", 1)
        assert isinstance(processors, int)  # noqa: S101 (it was checked)
        slots, rest = divmod(int(worker.concurrency), processors)
        draft.options["jobs_per_processor"] = int(worker.concurrency) / processors if rest else slots
    return is_usable and _is_certain(draft, worker)


def _is_certain(draft: Draft, worker: Worker) -> bool:
    if not (worker.url and worker.names):
        unknown = "which queues it serves" if worker.url else "which broker it uses"
        text = f"the service does not show for certain {unknown}"
        remedy = "check queue against your application, and then lower or remove min_machines_running"
    elif worker.kind is QueueKind.SIDEKIQ:
        text = "many applications schedule periodic jobs inside Sidekiq, which needs a running worker"
        remedy = "if yours does not, remove min_machines_running"
    else:
        return True
    draft.note((), GUESSED, f"{text}, so as many workers as before always run", remedy)
    return False


def _address_for_host(draft: Draft, url: str, servers: tuple[Server, ...]) -> tuple[str, bool]:
    """Return the broker's address as the factory has to write it, and whether that works already."""
    is_usable = True
    for server in servers:
        broker = service_called(draft.project, server.host)
        if broker is None and server.host not in _ONLY_INSIDE and not server.socket:
            continue
        inside = server.socket or server.host
        needs = f"the factory counts jobs from the host, which cannot reach the broker as {inside}"
        published = published_address(broker, server.port) if broker else ""
        address, parts = published or f"127.0.0.1:{server.port}", urlsplit(server.url)
        if not server.socket:
            user, at, _ = parts.netloc.rpartition("@")
            url = url.replace(f"://{parts.netloc}", f"://{user}{at}{address}", 1)
        if published:
            remedy = "for several hosts, use an address of the broker that all of them can reach"
            draft.note((), HOST_ONLY, f"{needs}, so queue uses {address}", remedy)
            continue
        is_usable = False
        ports = f'add `ports: ["{address}:{server.port}"]` to {broker.name} in Compose' if broker else ""
        remedy = f"{ports or 'check its address'}, and then enable queue"
        draft.note((), "compose.broker-unreachable", f"{needs}, so queue is commented out", remedy)
    return url, is_usable


def _add_master_name(draft: Draft, table: dict[str, object]) -> bool:
    names = {
        value for name, value in draft.variables.items() if re.search("MASTER_?NAME|SENTINEL_MASTER", name)
    }
    is_known = len(names) == 1
    table["master_name"] = literal(names.pop()) if is_known else "NAME"
    if not is_known:
        text = "the variables do not show the name of Sentinel's master, so queue is commented out"
        draft.note((), GUESSED, text, "fill in master_name, and then enable queue")
    return is_known
