"""The hosts of a site as destinations of a push, with those that must first be set up or upgraded."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from vacnet.api.client import ClientError, poll
from vacnet.command_errors import CommandError
from vacnet.gossip.liveness import Liveness
from vacnet.site.hosts import Host, Site
from vacnet.site.push.destination import UNREACHED, Destination
from vacnet.site.push.program import program
from vacnet.site.setup import install
from vacnet.site.ssh.connection import ENDING
from vacnet.site.ssh.login import BARE, Login, log_in
from vacnet.site.ssh.side_by_side import Failure

NOTICE_SECONDS = 200.0
"""Gossip notices a silent host within 15 s in a small space, and three minutes in the largest."""


class SiteHosts:
    """This host and the others. `close` it after use."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._installs = install.Plan()
        self._program = program()
        self._of = {
            host: Destination(host.name, partial(self._log_in, host)) for host in (site.own, *site.others)
        }
        for host, destination in self._of.items():
            destination.is_named = host.is_named
            destination.is_live = host.state == Liveness.LIVE
            destination.has_just_left = partial(self._has_just_left, host)
            destination.may_be_away = host.may_be_away
        self.all = tuple(self._of.values())
        self.own = self.all[0]
        self.own.delivers = self._delivers
        self.others = self.all[1:]

    def close(self) -> None:
        for destination in self.all:
            destination.close()

    def _log_in(self, host: Host) -> Login:
        destination = self._of[host]
        try:
            return log_in(self._site, host, self._program, is_new=destination.is_new)
        except ClientError as error:
            if host.may_be_away and destination.is_live and error.problem.code in UNREACHED:
                destination.is_live = not self._has_just_left(host)
            raise

    def _has_just_left(self, host: Host) -> bool:
        began = time.monotonic()
        with suppress(ClientError):  # without its own factory, this host cannot tell
            for answer in poll(self._site.client.peers, NOTICE_SECONDS):
                if isinstance(answer, ClientError) or ENDING.is_set():
                    break
                for state in (one for one in answer.peers if one.factory == host.factory):
                    has_left = state.state != Liveness.LIVE
                    if has_left or (state.heard_seconds or 0) < time.monotonic() - began:
                        return has_left
        return False

    def _delivers(self) -> bool:
        with suppress(ClientError):  # it has no factory, or an older one
            answer = self._site.client.deliveries(is_delivering=False)
            return answer.factory in answer.deliverers
        return False

    def plan_installs(self, package: Path | None) -> list[str]:
        """Look at the hosts that turned out to be bare; return a line for each thing to install."""
        bare = [host for host, one in self._of.items() if one.error and one.error.problem.code in BARE]
        if self._site.is_remote:
            self._note({host: _not_set_up(host, self._site.own) for host in bare})
        elif bare or package:
            self._installs = install.plan_installs(self._site, bare, package)
            self._note(self._installs.problems)
            for host in self._installs.new:
                self._of[host].error = None
                self._of[host].is_new = True
            for host, warning in install.unused_gpus(self._site, self._installs).items():
                self._of[host].warnings = (warning,)
        return self._installs.lines()

    def upgrade(self, on_upgraded: install.OnUpgraded) -> bool:
        """Upgrade the hosts with an older release, and return whether all have come back."""
        if self._installs.older:
            self.close()  # the new release must check the settings
        self._note(failed := install.upgrade(self._site, self._installs, on_upgraded))
        return not failed

    def prepare(self) -> list[Destination]:
        """Set the new hosts up as far as is needed to push to them, and return them."""
        self._note(install.prepare(self._site, self._installs))
        return [self._of[host] for host in self._installs.new]

    def start(self) -> list[Destination]:
        """Start the factories of the new hosts that have got the settings; return those that have joined."""
        ready = [host for host in self._installs.new if (one := self._of[host]).is_compared and not one.error]
        if ready:
            self._note(install.start(self._site, ready))
        return [one for host in ready if not (one := self._of[host]).error]

    def _note(self, errors: Mapping[Host, Failure]) -> None:
        for host, error in errors.items():
            self._of[host].error = error


def _not_set_up(host: Host, own: Host) -> CommandError:
    text = f"vacnet or its settings are missing on {host.name}, and --via does not set up hosts"
    return CommandError("host.not-set-up", text, f"run `vacnet config push` on {own.name}")
