"""Keys and peers: `vacnet key list`, `vacnet peers list` and `vacnet peers check`."""

from __future__ import annotations

import shlex
from collections.abc import Mapping

import msgspec

from vacnet.api.answers import Peers, PeerState
from vacnet.api.space import FactoryFlag
from vacnet.console import model
from vacnet.console.model import Column, Row, Table, Tone, View, cell
from vacnet.gossip.liveness import Liveness
from vacnet.problems import Problem
from vacnet.quantities import plural

# --- `vacnet key list` -------------------------------------------------------------------------------------

KEY_COLUMNS = (
    Column(key="id", title="KEY"),
    Column(key="role", title="role"),
    Column(key="encrypts", title="encrypts"),
    Column(key="seals", title="sends"),
    Column(key="peers", title="peers", right=True),
    Column(key="note", title="note", drop=9, below=True, width=24),
)
NO_KEYS = (
    "No keys. Copy the key file from another host or, for a new space, run `vacnet key new | vacnet key "
    "add - --file {file}`."
)
NOT_LOADED = (
    "the factory has not loaded this key; if that does not change in a few seconds, check that the factory "
    "uses this key file, and run `vacnet health`"
)


class ListedKey(msgspec.Struct, frozen=True, kw_only=True):
    """A key in the file, without its secret."""

    id: str
    role: str
    seals: bool
    peers: tuple[str, ...] | None
    """Live factories that use the key. Null if no factory responds."""
    loaded: bool | None
    """Whether the running factory has loaded the key. Null if no factory responds."""
    encrypts: bool = False


class KeyList(msgspec.Struct, frozen=True, kw_only=True):
    """What `vacnet key list --json` prints."""

    schema: int = 1
    file: str
    keys: tuple[ListedKey, ...]
    encrypts: bool | None = None
    """Whether the key that is used for sending encrypts. Missing in releases that cannot encrypt."""


def keys_view(listed: KeyList) -> View:
    rows = tuple(_key_row(key) for key in listed.keys)
    empty = NO_KEYS.format(file=shlex.quote(model.clean(listed.file)))
    return View(
        facts=(model.title("keys of", listed.file),),
        tables=(Table(columns=KEY_COLUMNS, rows=rows, empty=empty),),
    )


def _key_row(key: ListedKey) -> Row:
    cells = {
        "id": cell(key.id, Tone.STRONG),
        "role": cell(key.role),
        "encrypts": cell("yes" if key.encrypts else "no"),
        "seals": cell("yes" if key.seals else ""),
        "peers": cell("" if key.peers is None else len(key.peers)),
        "note": cell(NOT_LOADED if key.loaded is False else model.summarize_names(key.peers or ())),
    }
    return Row(cells=cells)


def missing_key_warning(key: str, state: Peers) -> Problem | None:
    """Return a warning about live factories that have not used a key, and so may lack it."""
    others = (peer for peer in state.peers if peer.state == Liveness.LIVE and peer.key != key)
    live = sorted(peer.factory or peer.name for peer in others)
    if not live:
        return None
    text = (
        f"key {key} is not yet used by {model.summarize_names(live)}, which is normal on the first host and "
        "until the last one has switched"
    )
    remedy = "a host that lacks the key ignores this factory; if in doubt, run `vacnet key list` there"
    return Problem("key.maybe-missing", text, remedy)


# --- `vacnet peers list` -----------------------------------------------------------------------------------

PEER_COLUMNS = (
    Column(key="name", title="PEER"),
    Column(key="state", title="state"),
    Column(key="heard", title="heard", right=True),
    Column(key="round", title="round trip", right=True, drop=4),
    Column(key="delay", title="delay", right=True, drop=5),
    Column(key="key", title="key", drop=3),
    Column(key="version", title="version", drop=2),
    Column(key="address", title="address", drop=1),
    Column(key="from", title="from"),
    Column(key="note", title="note", drop=9, below=True, width=24),
)
STATES: Mapping[str, tuple[str, str, Tone]] = {
    Liveness.LIVE: (model.LIVE, "live", Tone.GOOD),
    Liveness.SILENT: (model.SILENT, "silent", Tone.BAD),
    Liveness.DEPARTED: (model.SILENT, "stopped", Tone.FAINT),
    Liveness.UNKNOWN: (model.SILENT, "never heard from", Tone.WARN),
}
"""The sign, name and tone of each state; the names are the same as in `vacnet factories`."""
NAME_CONFLICT = (model.ERROR, "conflict", Tone.BAD)
NO_PEERS = "No peers. To connect two hosts, run `vacnet peers add HOST` on one of them."


def peers_view(state: Peers, now: float) -> View:
    """Return the view of the peers that the daemon knows; `now` is in Unix seconds."""
    late = model.late_by(state.time, now)
    peers = sorted(state.peers, key=lambda peer: (not peer.configured, peer.name))
    warnings = state.warnings if state.other_warnings is None else state.other_warnings
    return View(
        facts=(model.title("peers of", state.factory), cell(f"at {model.clock(state.time)}", Tone.FAINT)),
        warnings=(*model.staleness(state.factory, state.time, now), *map(model.warning, warnings)),
        tables=(
            Table(columns=PEER_COLUMNS, rows=tuple(_peer_row(peer, late) for peer in peers), empty=NO_PEERS),
        ),
    )


def listed_view(names: tuple[str, ...], file: str, problems: tuple[str, ...] = ()) -> View:
    """Return the view of the peers file and its problems, for when no daemon answers."""
    rows = tuple(Row(cells={"name": cell(model.clean(name))}) for name in names)
    return View(
        facts=(model.title("peers listed in", file),),
        warnings=tuple(map(model.warning, problems)),
        tables=(Table(columns=PEER_COLUMNS[:1], rows=rows, empty="" if problems else NO_PEERS),),
    )


def _peer_row(peer: PeerState, late_seconds: float) -> Row:
    glyph, state, tone = STATES.get(peer.state, ("?", peer.state, Tone.WARN))
    if peer.state in {Liveness.LIVE, Liveness.UNKNOWN} and FactoryFlag.CONFLICT in peer.flags:
        glyph, state, tone = NAME_CONFLICT
    elif peer.removed or peer.is_away:
        glyph, state, tone = model.SILENT, "removed" if peer.removed else "away", Tone.FAINT
    heard = None if peer.heard_seconds is None else peer.heard_seconds + late_seconds
    note = peer.detail or peer.note
    missing = f"waiting for {plural(peer.rows_missing, 'change')} from this peer" if peer.rows_missing else ""
    cells = {
        "name": cell(model.clean(peer.name), Tone.STRONG),
        "state": model.with_sign(glyph, tone, state),
        "heard": cell(model.age(heard)),
        "round": cell(model.milliseconds(peer.round_trip_seconds)),
        "delay": cell(model.milliseconds(peer.delay_seconds)),
        "key": cell(model.clean(peer.key)),
        "version": cell(model.clean(peer.version)),
        "address": cell(model.clean(peer.address)),
        "from": cell("file" if peer.configured else "met"),
        "note": cell(model.clean("; ".join(filter(None, (note, missing))))),
    }
    return Row(cells=cells, stale=peer.state != Liveness.LIVE)


# --- `vacnet peers check` ----------------------------------------------------------------------------------

CHECK_COLUMNS = (
    Column(key="name", title="PEER"),
    Column(key="answers", title="answers"),
    Column(key="round", title="round trip", right=True, drop=2),
    Column(key="address", title="address", drop=1),
    Column(key="factory", title="factory", drop=3),
    Column(key="words", title="", drop=9, below=True, width=24),
)
CAUSE_COLUMNS = (
    Column(key="cause", title="WHY A PEER MAY NOT RESPOND"),
    Column(key="remedy", title="what to do on the peer's host", drop=9, below=True, width=30),
)
LIKELY_CAUSES = (
    ("the peer's host is down", "switch it on, or check its network"),
    ("the peer is not running", "run `systemctl status vacnet`"),
    ("a firewall blocks UDP", "run `vacnet peers check` there too, and check the firewalls on both hosts"),
    (
        "the peer has a different key or space name",
        (
            "see whether `vacnet health` reports wrong-key; run `vacnet key list` and `vacnet config "
            "check` on both hosts, and compare the output"
        ),
    ),
    (
        "the peer encrypts, but this key does not",
        (
            "compare the output of `vacnet key list` on both hosts; for an observer, make a key with "
            "`vacnet key new --role observe`, and add it"
        ),
    ),
    (
        "the peer responds from another address",
        "upgrade vacnet: before 0.44, a host responds from its first address, which NAT or a firewall drops",
    ),
    ("the peer excludes this factory", "check space.exclude in `vacnet config show`"),
)
"""Causes to check on the peer's host, the most likely first. They cannot be told apart from this host."""


class CheckedPeer(msgspec.Struct, frozen=True, kw_only=True):
    """A peer that was checked."""

    name: str
    """The name given with --peer or in the peers file, or the address of a discovered peer."""
    answers: bool
    address: str
    """The address that responded, or else the first that was tried. Empty if the name has no address."""
    factory: str
    """The factory that responded."""
    round_trip_seconds: float | None
    words: str
    """What is wrong, and what to do. Empty if nothing is wrong."""
    mute: bool = False
    """True if the peer sent nothing back, so that the reason can only be found on its host."""
    problem: Problem | None = None
    """`words` as separate fields."""
    away: bool = False
    """True if it does not respond, but its host is often off. It then does not fail the check."""


class PeerCheck(msgspec.Struct, frozen=True, kw_only=True):
    """What `vacnet peers check --json` prints."""

    schema: int = 1
    space: str
    peers: tuple[CheckedPeer, ...]


def check_view(checked: PeerCheck) -> View:
    """Return the view of peers that were asked, and the likely causes if one sent nothing back."""
    tables = [Table(columns=CHECK_COLUMNS, rows=tuple(map(_check_row, checked.peers)))]
    if any(peer.mute and not peer.away for peer in checked.peers):
        rows = tuple(
            Row(cells={"cause": cell(cause), "remedy": cell(remedy)}) for cause, remedy in LIKELY_CAUSES
        )
        tables.append(Table(columns=CAUSE_COLUMNS, rows=rows))
    return View(facts=(model.title("peers of space", checked.space),), tables=tuple(tables))


def _check_row(peer: CheckedPeer) -> Row:
    glyph, tone = (model.LIVE, Tone.GOOD) if peer.answers else (model.SILENT, Tone.BAD)
    answers = model.with_sign(glyph, tone, "yes" if peer.answers else "no")
    cells = {
        "name": cell(model.clean(peer.name), Tone.STRONG),
        "answers": model.with_sign(glyph, Tone.FAINT, "away") if peer.away else answers,
        "round": cell(model.milliseconds(peer.round_trip_seconds)),
        "address": cell(model.clean(peer.address)),
        "factory": cell(model.clean(peer.factory)),
        "words": cell(model.clean(peer.words)),
    }
    return Row(cells=cells)
