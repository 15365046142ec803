"""The files of `protocol/vectors`.

`keys.json` has what is derived from names and secrets, `messages.json` every message at its least, as usual
and at its most, `stories.json` what a receiver makes of datagrams that arrive one after the other, and
`encrypted.json` the messages under a key that encrypts.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import msgspec

from tests.vectors import scene, spans
from tests.vectors.stories import Story, stories
from tests.vectors.values import SHAPES, messages
from tools.pages.wire import messages as shape_names
from vacnet.gossip import codec
from vacnet.gossip.anti_entropy import pack_hashes
from vacnet.gossip.rows import FactoryRow, hold_hash, merge_windows, window_hash
from vacnet.gossip.security import derive_key, factory_id, key_id, make_key
from vacnet.gossip.table import Table
from vacnet.gossip.wire_rows import WireWindow

FOLDER: Final = Path(__file__).parents[2] / "protocol" / "vectors"


def keys_file() -> str:
    """Return what is derived from names and secrets."""
    names = (scene.RECEIVER, scene.SENDER, "f", "\u00e4.example.org")
    secrets = (scene.MEMBER, scene.NEXT, scene.OBSERVE)
    spaces = (scene.SPACE, "vac02.example.org")
    return _text(
        {
            "factory_ids": [{"name": name, "id": factory_id(name).hex()} for name in names],
            "key_ids": [{"secret": secret.hex(), "id": key_id(secret).hex()} for secret in secrets],
            "keys": [
                {"secret": secret.hex(), "space": space, "key": derive_key(secret, space).hex()}
                for secret in secrets
                for space in spaces
            ],
            "tags": [_tag(data) for data in (bytes(28), b"VN" + bytes(range(100)))],
            "marks": [_mark(name, 1_700_000_000, version) for name in names for version in (0, 7)],
            "windows": [_window("example", 0, ""), _window("example", 7, scene.SENDER)],
            "holds": [_hold("example", 3, scene.SENDER), _hold("example", 3, scene.RECEIVER)],
            "tables": [_table(count) for count in (64, 128)],
            "merges": [_merge(one, other) for one in WINDOWS for other in WINDOWS],
        }
    )


WINDOWS: Final = (
    WireWindow(0, "", 0, 0, 0, open=False),
    WireWindow(7, scene.SENDER, 250, 6000, 2, open=False),
    WireWindow(7, scene.SENDER, 300, 3000, 1, open=True),
    WireWindow(7, scene.RECEIVER, 100, 6000, 1, open=False),
    WireWindow(8, scene.RECEIVER, 10, 6000, 3, open=False),
)
"""Windows of one target that meet: none yet, two copies of one, another of its number, a later one."""


def messages_file() -> str:
    """Return every message at its least, as usual, and at its most."""
    found = [
        {
            "name": name,
            "datagram": scene.Speaker().says(kind, 7, body).hex(),
            "type": int(kind),
            "key_id": key_id(scene.MEMBER).hex(),
            "sender": factory_id(scene.SENDER).hex(),
            "epoch": scene.SENDER_EPOCH,
            "sequence": 7,
            "fields": named(shape_names()[kind], body),
        }
        for name, kind, body in messages()
    ]
    return _text({"space": scene.SPACE, "secret": scene.MEMBER.hex(), "messages": found})


RFC_5297: Final = {
    "key": "fffefdfcfbfaf9f8f7f6f5f4f3f2f1f0f0f1f2f3f4f5f6f7f8f9fafbfcfdfeff",
    "associated_data": "101112131415161718191a1b1c1d1e1f2021222324252627",
    "plaintext": "112233445566778899aabbccddee",
    "output": "85632d07c6e8f37f950acd320a2ecc9340c02b9690c4dc04daef7f6afe5c",
}
"""The example in its appendix A.1."""


def encrypted_file() -> str:
    """Return each datagram of `messages.json` under the same secret, if that encrypts."""
    plain, key = (make_key("member", scene.MEMBER, scene.SPACE, encrypts=one) for one in (False, True))
    found = [
        {"name": name, "datagram": key.seal(*plain.open(scene.Speaker().says(kind, 7, body))).hex()}
        for name, kind, body in messages()
    ]
    space = {"space": scene.SPACE, "secret": scene.MEMBER.hex(), "key": key.secret.hex()}
    return _text({"rfc_5297": RFC_5297, **space, "messages": found})


def stories_file() -> str:
    """Return what a receiver makes of what reaches it."""
    receiver = {
        "space": scene.SPACE,
        "keys": [{"role": role, "secret": secret.hex()} for role, secret in scene.KEYS],
        "name": scene.RECEIVER,
        "epoch": scene.RECEIVER_EPOCH,
        "instance": scene.RECEIVER_INSTANCE.hex(),
        "exclude": [scene.EXCLUDED],
        "peers": [list(scene.SENDER_ADDRESS)],
        "nonces": [str(nonce) for nonce in scene.NONCES],
    }
    found = [
        {
            "name": story.name,
            "steps": [
                {
                    "at": step.at,
                    "from": list(step.source),
                    "datagram": step.datagram.hex(),
                    "expect": str(step.expect),
                }
                for step in story.steps
            ],
            **_held(story),
        }
        for story in (*stories(), *spans.stories())
    ]
    return _text({"receiver": receiver, "stories": found})


def _held(story: Story) -> dict[str, Any]:
    """Return what the receiver holds in the end, of stories that are about it."""
    return {} if story.then is None else {"then": {name: asdict(held) for name, held in story.then.items()}}


FILES: Final[Mapping[str, Callable[[], str]]] = {
    "keys.json": keys_file,
    "messages.json": messages_file,
    "encrypted.json": encrypted_file,
    "stories.json": stories_file,
}


def named(shape: str, values: list[Any]) -> dict[str, Any]:
    """Return the fields of a shape by their names."""
    fields = SHAPES[shape].fields[: len(values)]
    return {field.name: _value(field.shape, value) for field, value in zip(fields, values, strict=True)}


def _value(shape: str, value: Any) -> Any:
    if not shape or value is None:
        return scene.plain(value)
    is_list = not value or isinstance(value[0], list)
    return [named(shape, one) for one in value] if is_list else named(shape, value)


def _tag(data: bytes) -> dict[str, str]:
    key = derive_key(scene.MEMBER, scene.SPACE)
    return {"key": key.hex(), "data": data.hex(), "tag": _sealed(data, key)[-16:].hex()}


def _sealed(data: bytes, key: bytes) -> bytes:
    return data + hashlib.blake2b(data, digest_size=16, key=key).digest()


def _mark(name: str, epoch: int, version: int) -> dict[str, Any]:
    data = factory_id(name) + epoch.to_bytes(4, "big") + version.to_bytes(4, "big")
    mark = hashlib.blake2b(data, digest_size=8).hexdigest()
    return {"name": name, "epoch": epoch, "version": version, "mark": mark}


def _window(target: str, number: int, opener: str) -> dict[str, Any]:
    found = window_hash(target, number, opener).to_bytes(8, "big").hex()
    return {"target": target, "number": number, "opener": opener, "hash": found}


def _hold(target: str, number: int, author: str) -> dict[str, Any]:
    found = hold_hash(target, number, author).to_bytes(8, "big").hex()
    return {"target": target, "number": number, "author": author, "hash": found}


def _table(count: int) -> dict[str, Any]:
    """Return a table of ten factories and the hashes of its buckets."""
    table = Table(FactoryRow(name="factory0.example.org"), 1, 0.0)
    for number in range(1, 10):
        table.add(f"factory{number}.example.org", number + 1, 0.0)
    held = table.factories.values()
    for one in held:
        one.advance(one.epoch, one.epoch % 7)
    factories = [{"name": one.name, "epoch": one.epoch, "version": one.version} for one in held]
    return {"factories": factories, "hashes": pack_hashes(table.bucket_hashes(count)).hex()}


def _merge(one: WireWindow, other: WireWindow) -> dict[str, Any]:
    merged = merge_windows("example", [codec.window_from_wire(window, 0.0) for window in (one, other)])
    windows = {"one": one, "other": other, "merged": codec.window_to_wire(merged, 0.0)}
    return {"target": "example"} | {name: msgspec.structs.asdict(window) for name, window in windows.items()}


def _text(value: object) -> str:
    return json.dumps(value, indent=1) + "\n"
