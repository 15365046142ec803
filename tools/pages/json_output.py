"""Generates `docs/reference/json.md`: each field that `--json` prints, with its docstring."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from types import ModuleType

from tools.pages.markdown import documented, table, with_blocks, with_sections
from vacnet import problems
from vacnet.accounting import report, sums
from vacnet.api import answers, events, evidence, past_share, rollouts, rules, shortage, space, why, workers
from vacnet.api import history as api_history
from vacnet.cli import accounting, config, gossip, key, logs, pipe, target_logs
from vacnet.cli import health as cli_health
from vacnet.cli import peers as cli_peers
from vacnet.cli.checks import support
from vacnet.cli.config import imported
from vacnet.cli.hosts import drain
from vacnet.cli.push import report as push_report
from vacnet.config import file_problems, show
from vacnet.console import doctor, peers
from vacnet.decide import placement, shares
from vacnet.simulate import result
from vacnet.site import rotate

SOURCES = (
    answers,
    space,
    events,
    evidence,
    rollouts,
    past_share,
    shortage,
    workers,
    api_history,
    why,
    rules,
    accounting,
    report,
    sums,
    cli_health,
    drain,
    cli_peers,
    config.init,
    imported,
    config.check,
    config.show,
    push_report,
    key,
    rotate,
    logs,
    target_logs,
    gossip,
    pipe,
    support,
    doctor,
    peers,
    placement,
    shares,
    file_problems,
    show,
    result,
    problems,
)
"""Modules whose classes are answers or parts of them."""

COMMANDS: Sequence[tuple[str, str]] = (
    ("space", "SpaceState"),
    ("targets", "SpaceState"),
    ("factories", "SpaceState"),
    ("machines", "Machines"),
    ("machines --space", "SpaceMachines"),
    ("peers list", "Peers"),
    ("why", "WhyState"),
    ("why --at TIME", "DecisionState"),
    ("history", "History"),
    ("history --space", "SpaceHistory"),
    ("accounting", "Accounted"),
    ("accounting --space", "SpaceAccounted"),
    ("drain", "DrainState"),
    ("undrain", "DrainState"),
    ("drain --factory A,B", "HostResults"),
    ("undrain --factory A,B", "HostResults"),
    ("stop", "Stopped"),
    ("target hold", "HoldState"),
    ("target release", "HoldState"),
    ("target wake", "WakeState"),
    ("target restart", "RestartState"),
    ("target restart --wait", "SpaceRollout"),
    ("events", "EventLine"),
    ("events --space", "HostEvent"),
    ("logs", "EventLine"),
    ("logs MACHINE", "LogLine"),
    ("logs --target TARGET", "WorkerLine"),
    ("health", "HealthReport"),
    ("alert test", "AlertSent"),
    ("doctor", "Diagnosis"),
    ("support", "ArchiveMade"),
    ("peers check", "PeerCheck"),
    ("peers add", "PeersFileChanged"),
    ("peers remove", "PeersFileChanged"),
    ("key list", "KeyList"),
    ("key new", "KeyMade"),
    ("key add", "KeyFileChanged"),
    ("key use", "KeyFileChanged"),
    ("key drop", "KeyFileChanged"),
    ("key rotate", "KeyRotated"),
    ("config init", "SettingsMade"),
    ("config example", "SettingsMade"),
    ("config import", "SettingsImported"),
    ("config check", "SettingsChecked"),
    ("config show", "SettingsShown"),
    ("config push", "PushResult"),
    ("pipe check", "PipeChecked"),
    ("simulate", "Result"),
    ("gossip record", "Recorded"),
    ("gossip replay", "Replayed"),
)

_LIST = re.compile(r"tuple\[(\w+), \.\.\.\]")


@dataclass(frozen=True, slots=True)
class JsonField:
    """A field of an answer."""

    name: str
    kind: str
    description: str


@dataclass(frozen=True, slots=True)
class JsonObject:
    """An answer, or a part of one."""

    name: str
    description: str
    fields: tuple[JsonField, ...]


def answers() -> dict[str, JsonObject]:
    """Return every answer, and every part of one, by its name."""
    nodes = {node.name: node for module in SOURCES for node in _classes(module)}
    return {name: _answer(node, nodes) for name, node in nodes.items()}


def _classes(module: ModuleType) -> Iterator[ast.ClassDef]:
    tree = ast.parse(Path(str(module.__file__)).read_text(encoding="utf-8"))
    return (node for node in tree.body if isinstance(node, ast.ClassDef))


def parts_of(name: str, known: dict[str, JsonObject]) -> Iterator[str]:
    """Yield an answer's name and those of its parts, each once."""
    waiting, seen = [name], set()
    while waiting:
        one = waiting.pop(0)
        if one in known and one not in seen:
            seen.add(one)
            yield one
            waiting += [part for field in known[one].fields for part in re.findall(r"\w+", field.kind)]


def json_page() -> str:
    """Return `docs/reference/json.md`."""
    known = answers()
    names = dict.fromkeys(name for _, answer in COMMANDS for name in parts_of(answer, known))
    commands = [(f"`vacnet {command}`", f"[{name}](#{name.lower()})") for command, name in COMMANDS]
    text = with_blocks("docs/reference/json.md", table("command | output", commands))
    return with_sections(text, (_section(known[name]) for name in names))


def _section(answer: JsonObject) -> str:
    rows = [(f"`{field.name}`", f"`{field.kind}`", field.description) for field in answer.fields]
    return f"{answer.name}\n\n{answer.description}\n\n{table('field | type | description', rows)}"


def _answer(node: ast.ClassDef, nodes: dict[str, ast.ClassDef]) -> JsonObject:
    """Return an answer with the fields of its base first, then its own."""
    names = (ast.unparse(base).rpartition(".")[2] for base in node.bases)
    bases = (nodes[name].body for name in names if name in nodes)
    body = [*chain.from_iterable(bases), *node.body[1:]]  # without the docstring
    fields = (
        JsonField(
            ast.unparse(field.target), _LIST.sub(r"list of \1", ast.unparse(field.annotation)), description
        )
        for field, description in documented(body)
        if isinstance(field, ast.AnnAssign)
    )
    return JsonObject(node.name, " ".join((ast.get_docstring(node) or "").split()), tuple(fields))
