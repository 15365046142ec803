"""What the commands for keys check about encryption: who is too old for it, and which keys defeat it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from vacnet.api.answers import Peers
from vacnet.api.client import ClientError
from vacnet.cli.app import FactoryOptions
from vacnet.cli.output import client_for
from vacnet.command_errors import CommandError
from vacnet.config.key_file import ENCRYPTED_SINCE, Key, is_encrypting
from vacnet.console.model import summarize_names
from vacnet.gossip.security import key_id
from vacnet.problems import Problem
from vacnet.site.releases import is_older, runs_old_release


def check_switch(keys: Sequence[Key], new: Key, options: FactoryOptions) -> None:
    """Raise CommandError if sending with `new` would end encryption, or begin it too early for a member."""
    if new.role != "member" or new.encrypts == is_encrypting(keys):
        return
    refused = f"refusing to use key {key_id(new.secret).hex()}"
    if not new.encrypts:
        text = f"{refused}, because that would turn encryption off"
        remedy = (
            "create an encrypted key with `vacnet key new --encrypt`, or use --force to turn encryption off"
        )
        raise CommandError("keys.ends-encryption", text, remedy)
    anyway = f"if all hosts have vacnet {ENCRYPTED_SINCE} or newer, use --force"
    try:
        peers = client_for(options).peers()
    except ClientError as error:
        text = f"{refused}, because the other hosts' releases are unknown: {error.problem.text}"
        raise CommandError(
            "keys.members-unknown", text, f"start the factory. Alternatively, {anyway}"
        ) from error
    old = [
        f"{one.factory or one.name} ({one.version or 'release unknown'})"
        for one in peers.peers
        if is_older(one.version, ENCRYPTED_SINCE)
    ]
    if names := [*([peers.factory] if runs_old_release(peers) else []), *sorted(old)]:
        text = f"{refused}, because encryption may disconnect {summarize_names(names)}"
        remedy = (
            "upgrade and restart vacnet on those hosts, or run `vacnet peers remove` for a host that no "
            f"longer exists; {anyway}"
        )
        raise CommandError("keys.member-too-old", text, remedy)


def clear_senders(peers: Peers) -> Problem | None:
    """Return a warning about live factories that send in the clear, if the one that answered encrypts."""
    if not any(key.seals and key.encrypts for key in peers.keys):
        return None
    names = sorted(name for key in peers.keys if not key.encrypts for name in key.peers)
    if not names:
        return None
    text = f"gossip from {summarize_names(names)} is not encrypted"
    remedy = (
        "run `vacnet key rotate --encrypt`, or `vacnet key use` with the encrypted key on each of those hosts"
    )
    return Problem("key.peers-send-clear", text, remedy)


def unencrypted_keys(keys: Sequence[Key]) -> Iterator[tuple[Key, Problem]]:
    """Yield what is wrong with each unencrypted key of a file that has an encrypted member key."""
    encrypted = next((key for key in keys if key.encrypts and key.role == "member"), None)
    if encrypted is None:
        return
    sending = next(key for key in keys if key.role == "member")
    for key in (key for key in keys if not key.encrypts):
        name = key_id(key.secret).hex()
        drop = f"`vacnet key drop {name}`"
        if key is sending:
            text = f"this host still sends unencrypted gossip, with key {name}"
            use = f"`vacnet key use {key_id(encrypted.secret).hex()}`"
            yield key, Problem("key.sends-clear", text, f"once all hosts have the encrypted key, run {use}")
        elif key.role == "member":
            text = f"member key {name} is not encrypted, so anyone who uses it gets unencrypted replies"
            yield key, Problem("key.answers-clear", text, f"once no host sends with this key, run {drop}")
        elif sending.encrypts:
            text = f"observe key {name} is not encrypted, so factories do not respond to it"
            remedy = (
                f"give its users a new key from `vacnet key new --role observe --encrypt`, and run {drop}"
            )
            yield key, Problem("key.observe-ignored", text, remedy)
