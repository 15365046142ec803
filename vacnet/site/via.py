"""Finds a site from a computer outside it, through a login on one of its hosts."""

from __future__ import annotations

import re
from pathlib import Path

from msgspec.structs import replace

from vacnet.api.answers import Route
from vacnet.api.client import SPACE_ANSWER_SECONDS, Client, ClientError
from vacnet.command_errors import CommandError, UsageError
from vacnet.config.peers_file import read_peers
from vacnet.config.text import clean, parse_address
from vacnet.config.toml import SourceFile
from vacnet.exits import Exit
from vacnet.site.hosts import Host, Site, confirmed_in
from vacnet.site.ssh.client import RelayClient
from vacnet.site.ssh.connection import LOGIN_SECONDS, Connection
from vacnet.site.ssh.login import log_in
from vacnet.site.ssh.messages import GREETING, Wanted
from vacnet.site.ssh.names import HOST

_USER = re.compile(r"\w[\w.@-]{0,255}", re.ASCII)
_RELAY = "import os, sys; os.execv(sys.argv[0], (sys.argv[0], 'relay'))"


def site_via(via: str, config: Path) -> Site:
    """Return a site without its other hosts, whose own host is `via`: a name for ssh, or USER@NAME.

    Raises:
        ClientError: the host cannot be reached, or has no settings in `config`.
        CommandError: `via` is not a host, or the host's peer list has errors.
    """
    user, at, name = via.rpartition("@")
    if not HOST.fullmatch(name) or (at and not _USER.fullmatch(user)):
        raise UsageError("hosts.invalid", f"--via {via!r} is not the name of a host", "use HOST or USER@HOST")
    site = Site(
        own=Host(name=name, ssh=name, itself=True, is_trusted=True),
        config=config,
        client=Client(),
        is_cloud=False,
        excluded=frozenset(),
        peers=(),
        listens=(),
        ssh_options=("-o", "ForwardAgent=no", *(("-l", user) if user else ())),
    )
    with log_in(site, site.own, "") as login:
        if (lists := (found := login.factory).lists) is None:
            raise login.bad_answer()
    peers, problems = read_peers(SourceFile(lists.peers_file, lists.peers.encode()))
    if problem := next((one for one in problems if one.fatal), None):
        text = clean(f"on {name}: {problem}")
        raise CommandError(problem.code, text, "nothing was changed", exit_code=Exit.BAD_SETTINGS)
    return replace(
        site,
        own=replace(site.own, name=clean(found.name)),
        client=_LoginClient(site, site.own, Wanted(found.name, is_whole_name=True, config=found.config)),
        excluded=frozenset(found.excluded),
        peers=peers,
        listens=tuple(filter(None, map(parse_address, lists.listens))),
        confirmed=confirmed_in(lists.confirmed),
    )


def client_in(site: Site, route: Route) -> Client:
    """Return a client of another factory, with the login of a push; raise ClientError if it is not chosen."""
    if (host := next((one for one in site.others if one.factory == route.factory), None)) is None:
        raise ClientError("host.not-chosen", clean(f"{route.factory} is not among the hosts of this command"))
    return _LoginClient(site, host, Wanted(route.factory, is_whole_name=True, config=route.config))


class _LoginClient(RelayClient):
    """Asks the factory as the user who may write its settings, which can be root through sudo."""

    def __init__(self, site: Site, host: Host, wanted: Wanted) -> None:
        super().__init__(host.ssh, "", SPACE_ANSWER_SECONDS)
        self._site = site
        self._of = host
        self._wanted = wanted

    def _connect(self) -> Connection:
        login = self._relay = log_in(self._site, self._of, _RELAY)
        login.await_greeting(GREETING, LOGIN_SECONDS)  # first, or Python would read ahead and lose the next
        self._say(login, self._wanted)
        return login
