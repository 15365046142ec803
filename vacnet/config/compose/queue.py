"""Proposes how many workers run: by their queue if the service shows it, and otherwise as many as before.

A wrong guess must not leave jobs waiting. So only a queue that the command names may go down to zero workers.
"""

from __future__ import annotations

import re

from vacnet.config.compose.broker import GUESSED, likely_broker, queue_address
from vacnet.config.compose.draft import CHANGED, Disabled, Draft, literal
from vacnet.config.compose.worker_command import Worker, recognise, split_command
from vacnet.config.queue import QueueKind
from vacnet.config.schedulers import is_scheduler

NO_QUEUE = "compose.no-queue"
_BEAT = re.compile(r"(?:celery.?|\b)beat\b")
"""In the name of a service or of its start script."""


def propose_scaling(draft: Draft) -> None:
    service = draft.service
    command = [word for key in ("entrypoint", "command") for word in service.look(key, kind=list[str]) or ()]
    words = split_command(command, draft.variables)
    replicas = _replicas(draft)
    scripts = (word for word in words if word.endswith(".sh"))
    if is_scheduler(" ".join(words)) or any(map(_BEAT.search, (service.name, *scripts))):
        draft.options |= {"min_machines_running": 1, "max_machines_running": 1}
        text = "this service seems to schedule periodic tasks, so only one worker may run"
        remedy = "stop the service in Compose before the target starts, or tasks may run twice"
        draft.note((), "compose.scheduler", text, remedy, blocks=True)
        return
    worker = recognise(words, draft.variables, service.name)
    if not (worker and _propose_queue(draft, worker)):
        text = "the command and variables show no queue that vacnet can count"
        text = (
            f"this is a {worker.kind} worker, but vacnet has found no broker that it can use"
            if worker
            else text
        )
        remedy = "add queue or work_command, with an address that this host can reach"
        draft.note((), NO_QUEUE, f"{text}, so the number of workers is fixed", remedy)
    elif _is_certain(draft, worker) and not isinstance(draft.options["queue"], Disabled):
        return
    draft.set(("deploy", "replicas"), "min_machines_running", replicas)


def _replicas(draft: Draft) -> int:
    counts = {path: draft.service.take(*path, kind=int) for path in (("deploy", "replicas"), ("scale",))}
    path, count = next(((path, count) for path, count in counts.items() if count is not None), ((), 1))
    if count == 0:
        draft.note(
            path,
            CHANGED,
            "this service is turned off in Compose",
            "decide whether it should run",
            blocks=True,
        )
    return count or 1


def _propose_queue(draft: Draft, worker: Worker) -> bool:
    """Return False if there is no broker to propose."""
    found = queue_address(draft, worker.kind, worker.url or likely_broker(draft.variables))
    if found is None:
        return False
    table, is_usable = found
    if names := list(map(literal, worker.names)):
        table["name"] = names if names[1:] else names[0]
    if not draft.accepts(("command",), "queue", table):
        return False
    draft.options["queue"] = table if is_usable else Disabled(table)
    if re.fullmatch("[1-9][0-9]{0,2}", worker.concurrency):
        processors = draft.options.get("min_processors", 1)
        assert isinstance(processors, int)  # noqa: S101 (it was checked)
        slots, rest = divmod(int(worker.concurrency), processors)
        jobs = int(worker.concurrency) / processors if rest else slots
        draft.options["jobs_per_processor"] = jobs if is_usable else Disabled(jobs)
        if not is_usable:
            text = "jobs_per_processor is commented out too, because it needs queue"
            draft.note((), CHANGED, text, "enable both together")
    text = "with queue, vacnet starts as many workers as the waiting jobs need and the hosts can hold"
    remedy = "set max_machines_running if jobs must run in order, or could overload your database"
    draft.note((), CHANGED, text, remedy)
    if worker.kind is QueueKind.SIDEKIQ and not worker.has_timeout:
        text = "Sidekiq aborts its jobs 25 seconds after it is asked to exit, unless its settings allow more"
        draft.note(("command",), CHANGED, text, "add -t with the seconds that your longest job takes")
    return True


def _is_certain(draft: Draft, worker: Worker) -> bool:
    if not (worker.url and worker.names and worker.is_plain):
        unknown = "which queues it serves" if worker.url else "its broker and queues"
        text = f"the service does not show {unknown} for certain"
        remedy = "check queue against your application, and then lower or remove min_machines_running"
    elif worker.kind is QueueKind.SIDEKIQ:
        text = "many applications schedule periodic jobs inside Sidekiq, which needs a running worker"
        remedy = "if yours does not, remove min_machines_running"
    else:
        return True
    draft.note((), GUESSED, f"{text}, so as many workers as before always run", remedy)
    return False
