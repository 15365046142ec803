"""Fills the tables of `protocol/SPEC.md` from the code: fields, constants, types, reasons, flags.

The prose is written by hand; what is between `<!-- table: NAME -->` and `<!-- end -->` is replaced. Constants
of `vacnet.gossip.constants` are told with the sentence below each.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

import msgspec

from tools.pages.markdown import ROOT, documented, table
from tools.pages.wire import Field, messages, shapes
from vacnet.gossip import constants, security
from vacnet.gossip.datagram_checks import GREETINGS, REQUESTS
from vacnet.gossip.messages import Topic, Type
from vacnet.gossip.rows import Flags
from vacnet.gossip.security import Header, Reject, derive_key, factory_id, key_id, make_key, seal

SPEC: Final = ROOT / "protocol/SPEC.md"
_BLOCK = re.compile(r"(<!-- table: (?P<name>[^>]+?) -->\n).*?(<!-- end -->)", re.DOTALL)

PURPOSES: Final = {
    Type.ANN: "says what changed at the sender; with no rows, that it lives",
    Type.SYNC: "asks in what two tables differ",
    Type.DIGEST: "answers a SYNC",
    Type.ROWS: "rows of any factories: answers a PULL or DIGEST, relays an urgent ANN",
    Type.PULL: "asks for rows",
    Type.HELLO: "asks whether somebody receives at an address, and who",
    Type.WELCOME: "answers a HELLO, or the nonce of another WELCOME",
    Type.BYE: "an ANN after which the sender is gone",
    Type.QUERY: "asks a factory for what it alone knows",
    Type.ANSWER: "answers a QUERY",
}

DONE: Final = {
    Reject.LENGTH: "Nothing else. It is not of this protocol.",
    Reject.MAGIC: "Nothing else. It is not of this protocol.",
    Reject.VERSION: "Of a WELCOME the administrator is told (section 11). The frame's is just counted.",
    Reject.KEY: "The administrator is warned of the address, at most once in SENDER_WARNING_SECONDS.",
    Reject.TAG: "As for `key`.",
    Reject.TYPE: "Nothing else: it is of a later release.",
    Reject.ROLE: "Nothing else.",
    Reject.EXCLUDED: "Nothing else.",
    Reject.ITSELF: "Of an own HELLO: the address it was sent to is an own one and is not greeted again.",
    Reject.EPOCH: "The sender is challenged and told of the later one (7.4), except for epoch 2^32 - 1.",
    Reject.SEQUENCE: "Nothing else.",
    Reject.UNPROVEN: "The sender is challenged (section 7.2). Its sequence number is not spent.",
    Reject.DECODE: "Nothing else. Its sequence number is spent, and it counts as a sign of life.",
    Reject.NAME: "Nothing else.",
    Reject.ECHO: "Nothing else.",
    Reject.RATE: "Nothing else: the asker asks again.",
    Reject.FULL: "The factory it is about is not taken into the table.",
}


def spec_page() -> str:
    """Return `protocol/SPEC.md` with its tables replaced."""
    return _BLOCK.sub(_filled, SPEC.read_text(encoding="utf-8"))


def _filled(found: re.Match[str]) -> str:
    kind, _, argument = found["name"].partition(" ")
    return found[1] + TABLES[kind](argument) + "\n" + found[3]


def _types(_argument: str) -> str:
    rows = [
        (
            str(int(kind)),
            kind.name,
            messages()[kind],
            "yes" if kind in REQUESTS else "no",
            "taken" if kind in GREETINGS else "refused",
            PURPOSES[kind],
        )
        for kind in Type
    ]
    return table("type | name | body | under an observe key | from somebody unproved | purpose", rows)


def _shape(name: str) -> str:
    rows = []
    for number, field in enumerate(shapes()[name].fields):
        title = f"`{field.name}`" if field.required else f"`{field.name}` *"
        rows.append((str(number), title, _type(field), _bounds(field), field.unit, field.meaning))
    return table("# | field | type | bounds | unit | meaning", rows)


def _type(field: Field) -> str:
    name = {"list": f"array of {field.shape}", "shape": field.shape}.get(field.kind, field.kind)
    return f"{name} or nil" if field.nullable else name


def _bounds(field: Field) -> str:
    if field.kind in {"bool", "shape"}:
        return ""
    if field.kind == "int":
        return f"{_number(field.low)} to {_number(field.high or 0)}"
    unit = {"str": "bytes", "bytes": "bytes", "list": "items"}[field.kind]
    if field.high is None:
        return "the datagram's room"
    return f"{field.low} to {field.high} {unit}"


_POWERS: Final = {(1 << bits) - 1: f"2^{bits} - 1" for bits in (32, 64)} | {constants.EPOCH_MAX: "2^32 - 2"}


def _number(value: int) -> str:
    return _POWERS.get(value, str(value))


def _constants(section: str) -> str:
    rows = [(name, _value(getattr(constants, name)), text) for name, text in _documented(section)]
    return table("constant | value | why", rows)


def _value(value: object) -> str:
    if isinstance(value, tuple):
        return " to ".join(_value(one) for one in value)
    if isinstance(value, float):
        return f"{value:,g}" if value < 1000 else f"{value:,.0f}"  # noqa: PLR2004 - from here with commas
    return _POWERS.get(value, f"{value:,}") if isinstance(value, int) else str(value)


def _documented(section: str) -> Iterator[tuple[str, str]]:
    """Yield the constants of a section of the source, each with the sentence below it."""
    source = Path(constants.__file__).read_text(encoding="utf-8")
    lines = source.splitlines()
    for node, text in documented(ast.parse(source).body):
        if isinstance(node, ast.AnnAssign) and _section(lines, node.lineno) == section:
            yield ast.unparse(node.target), text


def _section(lines: list[str], line: int) -> str:
    heads = [text for text in lines[:line] if text.startswith("# -- ")]
    return heads[-1].strip("# -") if heads else "numbers"


def _rejects(_argument: str) -> str:
    tree = ast.parse(Path(security.__file__).read_text(encoding="utf-8"))
    body = next(node for node in tree.body if isinstance(node, ast.ClassDef) and node.name == "Reject").body
    words = {
        ast.unparse(node.targets[0]): text for node, text in documented(body) if isinstance(node, ast.Assign)
    }
    rows = [(f"`{reason}`", words[reason.name] or WORDS[reason], DONE[reason]) for reason in Reject]
    return table("reason | what it means | what else the receiver does", rows)


WORDS: Final = {
    Reject.LENGTH: "Shorter than DATAGRAM_BYTES_MIN or longer than DATAGRAM_BYTES_MAX.",
    Reject.MAGIC: "It does not begin with `VN`.",
    Reject.VERSION: "Another version of the frame; or a WELCOME from who speaks no version in common.",
    Reject.EXCLUDED: "Its sender is one that the administrator excludes.",
}
"""Of reasons that need none in the code."""


def _flags(_argument: str) -> str:
    rows = [(str(flag.value.bit_length() - 1), str(flag.value), (flag.name or "").lower()) for flag in Flags]
    return table("bit | value | name", rows)


def _topics(_argument: str) -> str:
    return table("topic | name", [(str(topic.value), topic.name.lower()) for topic in Topic])


def _example(_argument: str) -> str:
    """Return the steps from a secret to a heartbeat, with names and keys of the vectors."""
    secret, space = bytes(range(32)), "vac01.example.org"
    name, epoch, sequence = "factory2.example.org", 1_700_000_100, 7
    key = derive_key(secret, space)
    header = Header(Type.ANN, key_id(secret), factory_id(name), epoch, sequence)
    data = seal(header, msgspec.msgpack.encode([1, 1, 1, False, None, [], b"\0"]), key)
    steps = {
        "secret": secret.hex(),
        "space": space,
        "key id": key_id(secret).hex(),
        "key": key.hex(),
        "factory": f"{name}, epoch {epoch}, sequence {sequence}",
        "factory id": factory_id(name).hex(),
    }
    parts = [(name, data[start:end].hex()) for name, (start, end) in _PARTS.items()]
    lines = [f"{name:14} {value}" for name, value in [*steps.items(), *parts, ("tag", data[-16:].hex())]]
    return "\n".join(["```", *lines, "```"])


def _encrypted_example(_argument: str) -> str:
    """Return the same heartbeat under a key that encrypts."""
    key = make_key("member", bytes(range(32)), "vac01.example.org", encrypts=True)
    header = Header(Type.ANN, key.id, factory_id("factory2.example.org"), 1_700_000_100, 7)
    data = key.seal(header, msgspec.msgpack.encode([1, 1, 1, False, None, [], b"\0"]))
    parts = {
        "key, 1st half": key.secret[:32],
        "key, 2nd half": key.secret[32:],
        "clear": data[:8],
        "tag": data[8:24],
        "ciphertext": data[24:],
    }
    return "\n".join(["```", *(f"{name:14} {value.hex()}" for name, value in parts.items()), "```"])


_PARTS: Final = {
    "magic": (0, 2),
    "version, type": (2, 4),
    "key id": (4, 8),
    "sender": (8, 16),
    "epoch": (16, 20),
    "sequence": (20, 28),
    "body": (28, -16),
}
"""Of a datagram: from and to, from its end where that is negative."""


TABLES: Final[Mapping[str, Callable[[str], str]]] = {
    "types": _types,
    "shape": _shape,
    "constants": _constants,
    "rejects": _rejects,
    "flags": _flags,
    "topics": _topics,
    "example": _example,
    "encrypted": _encrypted_example,
}
