"""Carries out a plan: all hosts stage and check the new tree, and only then does any of them switch."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from vacnet.api.client import ClientError
from vacnet.command_errors import CommandError
from vacnet.config.text import clean
from vacnet.console.status_line import WaitingLine
from vacnet.site.push.contents import Contents
from vacnet.site.push.destination import Destination, as_error, on_each
from vacnet.site.push.far.check import REFUSED
from vacnet.site.push.far.end import OVERTAKEN, tree_name
from vacnet.site.push.far.messages import PIECE_BYTES, Begin, Discard, Stage, Switch, Write
from vacnet.site.push.plan import Goal, Plan
from vacnet.site.push.unstartable import StartRule, findings, is_checked
from vacnet.site.ssh.side_by_side import side_by_side

STOPS_ALL = frozenset({REFUSED, OVERTAKEN.code, "push.no-owner", "push.changed"})
"""Errors that are about the push itself. After any other, only that host is left out."""


class Steps:
    """The steps of one push."""

    def __init__(self, plan: Plan, contents: Contents) -> None:
        self._plan = plan
        self._contents = contents
        self._names = {host: tree_name(plan.push.generation) for host in plan.due}
        self._asks_for_starts = is_checked(plan)

    def stage(self) -> bool:
        """Bring the tree to the hosts, and let them check it. Return whether they may switch."""
        on_each(self._plan.due, self._stage_beside_deliveries, "checking")
        return self._plan.own.error is None and not any(map(_stops_all, self._plan.due))

    def may_start(self, rule: StartRule) -> bool:
        """Return False if no host could start a changed target. Each host's error then says why."""
        if refusals := rule.refusals(self._plan):
            self.discard()
        for host, problem in refusals.items():
            host.error = as_error(problem)
        return not refusals

    def switch(self) -> bool:
        """Put the tree in force; return False if another push was faster.

        One host switches before all others. Two pushes at once choose the same one, so only one goes on.
        """
        plan = self._plan
        own = self._plan.own
        ahead = sorted((host for host in plan.due if host is not own), key=lambda host: host.name)
        for host in ahead:
            on_each([host], self._switch_beside_deliveries, "switching")
            if _stops_all(host):
                return False
            if host.has_switched:
                break
        if own in plan.due and self._concerns_own():
            on_each([own], self._switch_beside_deliveries, "switching")
        on_each(
            [host for host in ahead if not host.has_switched], self._switch_beside_deliveries, "switching"
        )
        return True

    def deliver(self) -> None:
        """Stage and switch each host by itself: others have the push already, so none can stop it."""

        def deliver(host: Destination) -> None:
            self._stage(host)
            self._switch(host)

        on_each(self._plan.due, deliver, "delivering")

    def discard(self) -> None:
        """Remove what was staged but is not in force. What stays behind, a later push removes."""

        def discard(host: Destination) -> None:
            with suppress(ClientError, CommandError):
                host.ask(Discard(self._names[host]))
            host.close()

        if left := [host for host in self._plan.due if not host.has_switched and host.error is None]:
            side_by_side(left, discard, "tidying up")

    def _concerns_own(self) -> bool:
        """A push that no other host has taken stays an edit of this host, so that none is said to lack it.

        Hosts that are down must learn of it, though, and a delivery gets it past a fault of the network. The
        site's first push has yet to save their settings.
        """
        plan = self._plan
        is_taken = all(host.is_away for host in plan.others) or any(not host.error for host in plan.others)
        if is_taken or plan.own.survey.differing or plan.own.survey.is_interrupted:
            return True
        if plan.push.generation == 1:
            return False
        if all(host.is_unreached for host in plan.others) and plan.own.delivers():
            return True
        with WaitingLine("finding out whether the other hosts are down"):
            return all(host.is_down() for host in plan.others)

    def _stage_beside_deliveries(self, host: Destination) -> None:
        try:
            self._stage(host)
        except CommandError as error:
            if not self._has_just_caught_up(host, error):
                raise
            self._stage(host)

    def _switch_beside_deliveries(self, host: Destination) -> None:
        try:
            self._switch(host)
        except CommandError as error:
            if not self._has_just_caught_up(host, error):
                raise
            self._stage(host)
            self._switch(host)

    def _has_just_caught_up(self, host: Destination, error: CommandError) -> bool:
        """Compare an overtaken host again. It may only have got the push that this one replaces."""
        base, before = self._plan.own.survey.push, host.survey.push
        if error.problem.code != OVERTAKEN.code or base is None or (before and before.id == base.id):
            return False
        now = host.compare(host.wanted)
        return now.push is not None and now.push.id == base.id and not (now.edited or now.obstacle)

    def _stage(self, host: Destination) -> None:
        plan = self._plan
        name = self._names[host]
        survey = host.survey
        begin = Begin(
            name=name,
            wanted=host.wanted,
            seen=survey.seen,
            push=plan.push,
            history=plan.history,
            contents=plan.contents,
            keeps_old=keeps_old(plan, host),
        )
        missing = set(host.ask(begin).missing).intersection(plan.contents)
        try:
            for pieces in _batches(self._contents.pieces(missing)):
                host.ask(Write(name, tuple(pieces)))
        except CommandError:
            host.ask(Discard(name))
            raise
        reply = host.ask(Stage(name, asks_for_starts=self._asks_for_starts))
        host.starts = reply.starts
        host.warnings = tuple(dict.fromkeys((*host.warnings, *map(clean, reply.warnings), *findings(host))))

    def _switch(self, host: Destination) -> None:
        host.old_tree = clean(host.ask(Switch(self._names[host], self._plan.push.id)).old_tree)
        host.has_switched = True


def keeps_old(plan: Plan, host: Destination) -> bool:
    """Return whether a host has files that no undo brings back, so that its old tree must stay."""
    survey = host.survey
    is_in_history = survey.history is not None and any(
        one.tree == survey.history.tree for one in plan.history.versions
    )
    was_overwritten = survey.push is not None and any(
        one.push.id == survey.push.id for one in plan.overwritten
    )
    is_lost = bool(survey.edited) or (was_overwritten and not is_in_history)
    return bool(survey.differing) and (is_lost or (host is plan.own and plan.goal is not Goal.PUSH))


def _stops_all(host: Destination) -> bool:
    return host.error is not None and host.error.problem.code in STOPS_ALL


def _batches(pieces: Iterable[tuple[str, bytes]]) -> Iterator[Sequence[tuple[str, bytes]]]:
    batch = []
    size = 0
    for piece in pieces:
        batch.append(piece)
        size += len(piece[1]) + len(piece[0])
        if size >= PIECE_BYTES:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch
