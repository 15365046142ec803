"""All that is known about single machines: `vacnet machines NAME`."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet import quantities
from vacnet.api.answers import Machines
from vacnet.api.space import MachineState
from vacnet.console import model
from vacnet.console.machines import KIND_NAMES, describe_evidence, describe_health, describe_work, machine_row
from vacnet.console.model import Column, Row, Table, Tone, View, cell

LABEL_WIDTH = len("last message")
VALUE_WIDTH_MIN = 20


def details_view(state: Machines, now: float) -> View:
    """Return a table for each machine; `now` is in Unix seconds."""
    return View(tables=tuple(_table(one, now) for one in state.machines))


def _table(machine: MachineState, now: float) -> Table:
    return Table(
        columns=(
            Column(key="label", title="machine", width=LABEL_WIDTH, uncut=True),
            Column(key="value", title=model.clean(machine.name), below=True, width=VALUE_WIDTH_MIN),
        ),
        rows=tuple(
            Row(cells={"label": cell(label, Tone.FAINT), "value": cell(model.clean(value))})
            for label, value in _facts(machine, now)
            if value
        ),
    )


def _facts(machine: MachineState, now: float) -> Iterator[tuple[str, str]]:
    listed = {key: one.text for key, one in machine_row(machine, now).cells.items()}
    health = describe_health(machine)
    evidence = describe_evidence(machine)
    yield "id", machine.id
    yield "host", machine.factory
    yield "target", machine.target
    yield "kind", KIND_NAMES.get(machine.kind, machine.kind)
    yield "state", listed["state"]
    yield "worker", describe_work(machine)
    yield "health", health
    yield "memory", _memory(machine)
    yield "processors", _processors(machine)
    yield "ran", listed["ran"]
    yield "time left", listed["left"]
    yield "work seen", listed["work"]
    yield "evidence", evidence
    is_repeated = listed["message"] in {model.clean(health), model.clean(evidence)}
    yield "last message", "" if is_repeated else listed["message"]
    yield "directory", machine.directory


def _memory(machine: MachineState) -> str:
    used = machine.memory_used_bytes
    limit = quantities.size(machine.memory_bytes)
    if used is None:
        return f"at most {limit}"
    return f"{quantities.size(used)} of {limit} ({model.percent(used / max(1, machine.memory_bytes))})"


def _processors(machine: MachineState) -> str:
    spans = {"since its start": machine.cpu_efficiency, "recently": machine.cpu_efficiency_recent}
    busy = (f"{model.percent(part)} busy {when}" for when, part in spans.items() if part is not None)
    return ", ".join((str(machine.processors), *busy))
