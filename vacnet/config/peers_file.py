"""Reads and edits the peers file, which lists factories to contact. Both people and `vacnet peers` edit it.

It is a TOML file with an array of addresses, one per line, so that each can have a comment::

    peers = [
        "factory1.example.org",         # the default port
        "10.0.0.5:8885",
        "[2001:db8::1]:8885",
    ]

Two factories find each other if one of them lists the other. Invalid lines are reported, and the others are
still used. Edits preserve comments and order, with the help of tomlkit.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

import msgspec

from vacnet.config.file_problems import EditError, FileProblem, Place
from vacnet.config.reader import show_value, unknown_name
from vacnet.config.text import ADDRESS_FORM, format_address, parse_address
from vacnet.config.toml import SourceFile, read_toml
from vacnet.problems import Problem

PEERS_MAX = 4096
"""Maximum number of peers, four times the size of the largest space that the protocol is designed for."""

_FEW_ARE_ENOUGH = "a few peers are enough, because factories find the others automatically"
_INDENT = re.compile(r"\n([ \t]+)[\"'#]")


class Peer(msgspec.Struct, frozen=True):
    """One line of the file."""

    name_as_written: str
    host: str
    """Name or IP address, without brackets."""
    port: int

    def __str__(self) -> str:
        """Format as ``host:port``."""
        return format_address(self.host, self.port)


def read_peers(file: SourceFile) -> tuple[tuple[Peer, ...], tuple[FileProblem, ...]]:
    """Return the peers in a file without duplicates, and the problems in other lines."""
    read = read_toml(file)
    if isinstance(read, FileProblem):
        return (), (read,)
    problems = [
        unknown_name(
            Place(file.name, read.lines[(key,)]), key, "key in the peers file", ["peers"], fatal=False
        )
        for key in read.table
        if key != "peers"
    ]
    entries = read.table.get("peers", [])
    place = Place(file.name, read.lines.get(("peers",), 0))
    if not isinstance(entries, list):
        return (), (*problems, FileProblem.at(place, "peers", _not_a_list(show_value(entries))))
    peers: dict[tuple[str, int], Peer] = {}
    for number, entry in enumerate(entries[:PEERS_MAX]):
        if address := _address(entry):
            peers.setdefault(address, Peer(str(entry), *address))
        else:
            text = f"{show_value(entry)} is not {ADDRESS_FORM}"
            problem = Problem(
                "peers.invalid-address", text, "correct or remove it (the other peers are unaffected)"
            )
            line = Place(file.name, read.lines["peers", number])
            problems.append(FileProblem.at(line, f"peers[{number}]", problem, fatal=False))
    if len(entries) > PEERS_MAX:
        text = f"the list has {len(entries)} peers, but only the first {PEERS_MAX} are used"
        too_many = Problem("peers.too-many", text, _FEW_ARE_ENOUGH)
        problems.append(FileProblem.at(place, "peers", too_many, fatal=False))
    return tuple(peers.values()), tuple(problems)


def _not_a_list(shown: str) -> Problem:
    return Problem("peers.not-a-list", f"{shown} is not a list", "write peers = [ ... ]")


def _address(entry: object) -> tuple[str, int] | None:
    return parse_address(entry) if isinstance(entry, str) else None


def add_peers(text: str, peers: Iterable[str]) -> str:
    """Add peers to the file's text, each on a new line, unless they are already listed.

    Raises:
        EditError: a peer is not a valid address, or there would be too many.
        ValueError: the text is not valid TOML.
    """
    import tomlkit  # imported late to save memory: factories only read the file
    from tomlkit.items import Array

    document = tomlkit.parse(text)
    if "peers" not in document:
        document["peers"] = tomlkit.array().multiline(multiline=True)
    array = document["peers"]
    if not isinstance(array, Array):
        raise EditError(_not_a_list(f"peers = {show_value(array)}"))
    listed = set(map(_address, array))
    new = {address: peer for peer in peers if (address := _checked(peer)) not in listed}
    if not new:
        return text
    if len(array) + len(new) > PEERS_MAX:
        raise EditError("peers.too-many", f"the list would have more than {PEERS_MAX} peers", _FEW_ARE_ENOUGH)
    written = array.as_string()
    is_multiline = "\n" in written or not array
    indent = _INDENT.search(written)
    for peer in new.values():
        if is_multiline:
            array.add_line(peer, indent=indent[1] if indent else " " * 4)
        else:
            array.append(peer)
    return tomlkit.dumps(document)


def remove_peer(text: str, peer: str) -> str:
    """Remove a peer from the file's text, even if its address is written in another way.

    Raises:
        EditError: the peer is not a valid address.
        ValueError: the text is not valid TOML.
    """
    import tomlkit
    from tomlkit.items import Array

    address = _checked(peer)
    document = tomlkit.parse(text)
    array = document.get("peers")
    if not isinstance(array, Array):
        return text
    for index in reversed(range(len(array))):
        if _address(array[index]) == address:
            del array[index]
    return tomlkit.dumps(document)


def _checked(peer: str) -> tuple[str, int]:
    if (address := parse_address(peer)) is None:
        raise EditError("peers.invalid-address", f"{show_value(peer)} is not {ADDRESS_FORM}")
    return address
