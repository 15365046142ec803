"""Proposes how many workers run: by their queue if the service shows it, and otherwise as many as before.

A wrong guess must not leave jobs waiting. So only a queue that the command names may go down to zero workers.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from msgspec.structs import replace

from vacnet.config.command_line import Command, find_commands, is_script
from vacnet.config.compose.broker import GUESSED, likely_broker, queue_address
from vacnet.config.compose.draft import CHANGED, Disabled, Draft, literal
from vacnet.config.libraries.kinds import LIBRARIES, QueueKind
from vacnet.config.libraries.library import Worker
from vacnet.config.libraries.recognise import find_workers
from vacnet.config.libraries.schedulers import find_scheduler, is_called_beat

NO_QUEUE = "compose.no-queue"
_SCHEDULER_NAME = re.compile(r"(?<![a-z])(scheduler?|cron|clock)(?![a-z])")
"""In the name of a service that shows no worker: not by its command, its name or several copies."""
_OWN_SETTING = re.compile(r"(?=\w+=)\w*(BROKER|REDIS|PREFIX|QUEUE)")
"""A command that sets such a variable itself may differ from what the service's variables say."""
_PREFIX_VARIABLE = re.compile(r"(BROKER|REDIS|QUEUE|GLOBAL_KEY).*(PREFIX|NAMESPACE)|TRANSPORT_OPTIONS$")
"""An application may pass such a variable on to its library."""


def propose_scaling(draft: Draft) -> None:
    service = draft.service
    line = [word for key in ("entrypoint", "command") for word in service.look(key, kind=list[str]) or ()]
    image = str(draft.options.get("root_image", ""))
    commands = find_commands(line, draft.variables, image, fills_in=True)
    replicas = _replicas(draft)
    found = _recognise(draft, commands)
    shows_worker = found is not None or replicas > 1 or "worker" in service.name.lower()
    if _is_scheduler(service.name, commands, shows_worker=shows_worker):
        draft.options |= {"min_machines_running": 1, "max_machines_running": 1}
        text = "this service seems to schedule periodic tasks, so only one worker may run"
        remedy = (
            "stop the service in Compose before the target starts, or tasks may run twice; "
            "if it schedules nothing, remove max_machines_running"
        )
        draft.note((), "compose.scheduler", text, remedy, blocks=True)
        return
    if not (found and _propose_queue(draft, *found)):
        _note_no_queue(draft, found, replicas)
    elif _is_certain(draft, *found) and not isinstance(draft.options["queue"], Disabled):
        replicas = 0
    for problem in (*found[1].mistakes, *found[1].import_notes) if found else ():
        draft.note(("command",), problem.code, problem.text, problem.remedy)
    draft.set(("deploy", "replicas"), "min_machines_running", replicas or None)


def _recognise(draft: Draft, commands: Sequence[Command]) -> tuple[QueueKind, Worker] | None:
    """Return the first worker of the commands, or else guess one by the variables."""
    line, *in_scripts = commands
    words = [word for word in line.words if not is_script(word)]
    words += (word for command in in_scripts for word in command.words)
    if found := [(kind, worker) for kind, worker in find_workers(commands) if not worker.is_guess]:
        kind, worker = found[0]
        if found[1:] or any("$" in word or "`" in word or _OWN_SETTING.match(word) for word in words):
            names = tuple(name for name in worker.names if "$" not in name and "`" not in name)
            worker = replace(worker, names=names, are_names_in_doubt=True)
        return kind, worker
    if any("worker" in word.lower() for word in (draft.service.name, *words)):
        for kind, library in LIBRARIES.items():
            if guessed := library.guess_worker(draft.variables):
                return kind, replace(guessed, are_names_in_doubt=True)
    return None


def _is_scheduler(name: str, commands: Sequence[Command], *, shows_worker: bool) -> bool:
    files = (word for command in commands for word in command.words if word.endswith(".sh"))
    if find_scheduler(commands) or any(map(is_called_beat, (name, *files))):
        return True
    return not shows_worker and bool(_SCHEDULER_NAME.search(name.lower()))


def _note_no_queue(draft: Draft, found: tuple[QueueKind, Worker] | None, replicas: int) -> None:
    text = "the command and variables show no queue that vacnet can count"
    if found and (found[1].names or LIBRARIES[found[0]].usual_name):
        text = f"this is a {found[0]} worker, but vacnet has found no broker that it can use"
    remedy = "add queue or work_command, with an address that this host can reach"
    draft.note((), NO_QUEUE, f"{text}, so the number of workers is fixed", remedy)
    if replicas == 1:
        text = "unlike Compose, vacnet stops a worker only once its replacement runs, so two copies may run"
        draft.note((), CHANGED, text, "set max_machines_running = 1 if they must not, as for a scheduler")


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


def _propose_queue(draft: Draft, kind: QueueKind, worker: Worker) -> bool:
    """Return False if there is no broker, or no name, to propose."""
    library = LIBRARIES[kind]
    if not (worker.names or library.usual_name):
        return False
    found = queue_address(draft, kind, worker.url or likely_broker(draft.variables))
    if found is None:
        return False
    table, is_usable = found
    if names := list(map(literal, worker.names)):
        table["name"] = names if names[1:] else names[0]
    table |= {key: f"${{{name}}}" for key, name in library.key_variables.items() if draft.variables.get(name)}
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
    return True


def _doubt(draft: Draft, kind: QueueKind, worker: Worker) -> str:
    """Return what the service does not show for certain; empty if it shows all."""
    if not worker.url or worker.is_url_in_doubt:
        return "its broker and queues"
    if not worker.names or worker.are_names_in_doubt:
        return "which queues it serves"
    understood = LIBRARIES[kind].key_variables.values()
    others = (name for name, value in draft.variables.items() if value and name not in understood)
    return "the prefix of its keys" if any(map(_PREFIX_VARIABLE.search, others)) else ""


def _is_certain(draft: Draft, kind: QueueKind, worker: Worker) -> bool:
    library = LIBRARIES[kind]
    if unknown := _doubt(draft, kind, worker):
        text = f"the service does not show {unknown} for certain"
        remedy = "check queue against your application, and then lower or remove min_machines_running"
    elif library.may_schedule_unseen:
        text = (
            f"many applications schedule periodic jobs inside {library.title}, which needs a running worker"
        )
        remedy = "if yours does not, remove min_machines_running"
    else:
        return True
    draft.note((), GUESSED, f"{text}, so as many workers as before always run", remedy)
    return False
