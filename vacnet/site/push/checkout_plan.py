"""Decides what a push brings to which host if no host's own files are its source."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from vacnet.command_errors import CommandError
from vacnet.site.push.checkout import Checkout
from vacnet.site.push.destination import Destination, on_each
from vacnet.site.push.far.messages import Compare, Look, Tree
from vacnet.site.push.plan import Goal, Plan, Planner, existing_push, refusal


def most_recent(hosts: Sequence[Destination]) -> Destination:
    """Return the first host that has the latest push: the others may have outdated secrets and history.

    Raises:
        ClientError, CommandError: no host can be reached.
    """
    generations: dict[Destination, int] = {}

    def look(host: Destination) -> None:
        generations[host] = push.generation if (push := host.ask(Look()).push) else 0

    on_each(hosts, look, "logging in")
    if not generations and hosts[0].error:
        raise hosts[0].error
    return max((host for host in hosts if host in generations), key=generations.__getitem__)


class CheckoutPlanner(Planner):
    """Compares all hosts with a checkout. The own host only supplies what the checkout lacks."""

    is_own_source = False

    def plan_checkout(self, checkout: Checkout) -> Plan:
        """Return the plan. Hosts that cannot take part get an error.

        Raises:
            CommandError: no host may switch.
        """
        own = self._own
        present, history = self._share()
        sent = checkout.tree(present)
        tree = self._with_needed_files(checkout, sent, present)
        if history and (last := self._contents.stored_tree(history.tree, own)).paths == tree.paths:
            tree = last
            self._survey(Compare(tree))
        base, unknown, newer = self._relate(tree, present)
        if newer and not self._force:
            raise refusal(newer, "use --force to overwrite that push on {} and all other hosts")
        pushed = existing_push(tree, base, unknown) or self._new_push(tree, base, unknown)
        self._compare_unpushed(tree, pushed)
        if own.survey.edited and not self._force:
            raise CommandError(self._edited(own).problem.about(own.name))
        kept = (path for path in tree.paths.keys() - sent.paths if tree.paths[path].kind != "directory")
        (version, *earlier) = pushed.history.versions
        history = pushed.history
        history = replace(history, versions=(replace(version, kept=tuple(sorted(kept))), *earlier))
        plan = self._plan(Goal.PUSH, replace(pushed, history=history), self._reached())
        return replace(plan, overwritten=newer)

    def _with_needed_files(self, checkout: Checkout, tree: Tree, present: Tree) -> Tree:
        """Return the tree with the files that it needs from the hosts, and compare the hosts with it."""
        tree = replace(tree, paths=tree.paths | checkout.needed_from(present.paths, tree))
        self._survey(Compare(tree))
        compared = tree
        referred = {path for host in self._receivers() for path in host.survey.referred}
        for host in self._receivers():  # the own host may have lost a file that the others still have
            removed = {path: entry for path, entry in host.survey.differing.items() if entry}
            if needed := checkout.needed_from(removed, tree, referred):
                self._contents.add_tree(Tree(needed), host)
                tree = replace(tree, paths=tree.paths | needed)
        if tree is not compared:
            self._survey(Compare(tree))
        self._contents.add_tree(tree, self._own)
        return tree

    def _receivers(self) -> list[Destination]:
        return [self._own, *self._reached()]
