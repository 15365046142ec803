"""What the hosts are asked and told about a push after they have got it."""

from __future__ import annotations

from contextlib import suppress

from vacnet.api.client import ClientError
from vacnet.command_errors import CommandError
from vacnet.site.push.destination import on_each
from vacnet.site.push.far.messages import Judge, Look
from vacnet.site.push.plan import Plan, check_not_replaced


class Verdicts:
    """Of the push that a plan has brought."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan

    def check_in_force(self) -> None:
        """Raise CommandError if another push or an undo has been made since."""
        now = None
        with suppress(ClientError, CommandError):  # the host may be restarting
            now = self._plan.own.ask(Look()).push
        if now and now.id not in self._plan.history.earlier:  # else the host has missed this push
            check_not_replaced(self._plan.push, now)

    def record(self, *, has_failed: bool) -> None:
        """Note in the hosts' history how the rollout has ended, for later rollbacks."""
        plan = self._plan
        on_each((plan.own, *plan.others), lambda host: host.ask(Judge(plan.push.id, has_failed)), "recording")
