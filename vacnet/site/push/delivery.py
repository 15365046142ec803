"""Brings this host's last push to hosts that have missed it, with nobody there to look at a plan.

So it does less than a push: it sends only the copy that the last push has stored, and leaves out every host
about which there is any doubt. A host switches only while its push and its files are still as they were
compared, so it refuses a delivery that a newer push or an edit has overtaken.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import closing

from vacnet.api.deliveries import HAS_FAILED
from vacnet.command_errors import CommandError
from vacnet.host.pushes import Push
from vacnet.site.hosts import Host, Site
from vacnet.site.push.contents import Contents
from vacnet.site.push.destination import Destination, on_each
from vacnet.site.push.far.messages import Compare, Look, Version
from vacnet.site.push.plan import Goal, Plan, Planner, Pushed, describe, is_behind
from vacnet.site.push.site_hosts import SiteHosts
from vacnet.site.push.steps import Steps


def deliver(site: Site, push_id: str, *, dry_run: bool = False) -> Plan:
    """Deliver a push to the other hosts of `site`. The plan's hosts say what has become of each.

    Raises:
        CommandError: this host does not have that push, or must not deliver it.
        ClientError: this host's own settings cannot be read.
    """
    with closing(SiteHosts(site)) as hosts, closing(Contents()) as contents:
        planner = DeliveryPlanner(hosts.own, hosts.others, contents, "", force=False)
        plan = planner.plan_delivery(push_id, dict(zip(hosts.others, site.others, strict=True)))
        if not dry_run:
            Steps(plan, contents).deliver()
    return plan


class DeliveryPlanner(Planner):
    """Compares the hosts with the last push of this one, and never with its files."""

    def plan_delivery(self, push_id: str, hosts: Mapping[Destination, Host]) -> Plan:
        pushed = self._last_push(push_id)
        trees = self._trees(pushed)
        tree = trees[pushed.history.tree]
        on_each(self._others, lambda host: host.compare(Compare(tree)), "comparing")
        self._compare_unpushed(tree, pushed)
        lacking = [one for one in self._reached() if not (one.survey.push and one.survey.push.id == push_id)]
        for one in lacking:
            one.error = _why_not_for(one, hosts[one], pushed)
        return Plan(
            goal=Goal.DELIVER,
            own=self._own,
            others=self._others,
            tree=tree,
            push=pushed.push,
            history=pushed.history,
            contents=self._contents_of(trees),
            due=self._due(pushed.push, [one for one in lacking if one.error is None]),
        )

    def _how_to_overwrite(self, host: Destination) -> str:
        return f"to overwrite the edit, run `vacnet config push {host.name} --force`"

    def _last_push(self, push_id: str) -> Pushed:
        last = self._own.ask(Look())
        if last.push is None or last.history is None or last.push.id != push_id:
            raise CommandError("delivery.overtaken", "this host has just got another push")
        if last.history.versions[0].has_failed:
            raise CommandError(HAS_FAILED)
        return Pushed(last.push, last.history, self._own)


def _why_not_for(destination: Destination, host: Host, pushed: Pushed) -> CommandError | None:
    theirs = destination.survey.push
    push = pushed.push
    if theirs and not (theirs.generation < push.generation and pushed.includes(theirs)):
        text = f"it has {describe(theirs)}, which this host has not received"
        return CommandError("delivery.not-newest", text, "push from the host that has the right settings")
    needed: dict[int, Push | Version] = {push.generation: push}
    if push.is_undo and is_behind(destination, restored := pushed.history.versions[0]):
        needed[restored.number] = restored  # the undo would move it forward
    for number, addressees in needed.items():
        if not (_is_among(host, addressees.hosts) or (addressees.is_for_all and theirs)):
            remedy = f"run `vacnet config push {host.name}` if it should be"
            return CommandError("delivery.not-addressed", f"push {number} was not addressed to it", remedy)
    return None


def _is_among(host: Host, names: Iterable[str]) -> bool:
    """A push that knew no factory at a peer's address has the peer's name as it is written."""
    own = (host.name, *([host.peer.name_as_written] if host.peer else ()))
    return not {name.lower() for name in names}.isdisjoint(name.lower() for name in own)
