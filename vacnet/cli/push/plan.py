"""Decides what a push or an undo brings to which host. Nothing is changed here."""

from __future__ import annotations

import enum
import secrets
import time
from collections import Counter
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from vacnet.cli.errors import CommandError
from vacnet.cli.push.contents import Contents
from vacnet.cli.push.destination import Destination, as_error, on_each
from vacnet.cli.push.far.end import OVERTAKEN
from vacnet.cli.push.far.messages import Compare, History, Share, Tree, digest_of
from vacnet.config.text import clean
from vacnet.console.host_names import as_ranges
from vacnet.pushes import Push

UNDOS_MAX = 5
EARLIER_MAX = 200
EDITS_NAMED = 5


class Goal(enum.Enum):
    """What the hosts get."""

    PUSH = enum.auto()
    """What this host has."""
    UNDO_EDIT = enum.auto()
    """The last push, because this host was edited since."""
    UNDO_PUSH = enum.auto()
    """What was there before the last push."""
    FINISH_UNDO = enum.auto()
    """The last push, which was an undo that some hosts have missed."""


class Pushed(msgspec.Struct, frozen=True):
    """A push, and a host that has it."""

    push: Push
    history: History
    host: Destination

    def includes(self, other: Push) -> bool:
        """Return whether this is the other push, or was made in the knowledge of it."""
        earlier = self.history.earlier
        is_forgotten = (
            len(earlier) >= EARLIER_MAX and other.generation < self.push.generation - EARLIER_MAX // 2
        )
        return other.id == self.push.id or other.id in earlier or is_forgotten


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """A push that is ready to be shown and carried out."""

    goal: Goal
    own: Destination
    others: tuple[Destination, ...]
    wanted: Compare
    """For this host. The others get its tree."""
    push: Push
    history: History
    contents: tuple[str, ...]
    """The digests of all that a host stores."""
    due: tuple[Destination, ...]
    """The hosts that switch, this one among them if it must."""
    last: Push | None
    """This host's last push."""
    overwritten: tuple[Pushed, ...]
    """Newer pushes that --force replaces."""


class Planner:
    """Compares the hosts with this one."""

    def __init__(
        self, own: Destination, others: Sequence[Destination], contents: Contents, author: str, *, force: bool
    ) -> None:
        self._own, self._others, self._contents = own, tuple(others), contents
        self._author, self._force = author, force

    def plan(self, *, undo: bool) -> Plan:
        """Return the plan. Hosts that cannot take part get an error.

        Raises:
            CommandError: no host may switch.
        """
        own, shared = self._own, self._own.ask(Share())
        if shared.tree is None:
            raise own.bad_answer()
        present = self._contents.add_tree(shared.tree, own)
        goal, wanted = self._choose(shared.tree, shared.history, undo=undo)
        if goal is Goal.PUSH and own.survey.differing:
            raise as_error(OVERTAKEN.about(own.name))
        if own.survey.obstacle:
            raise as_error(own.survey.obstacle)
        digest = digest_of(wanted.tree)
        base = self._base(digest)
        unknown = [one for one in self._pushes() if not (base and base.includes(one.push))]
        # A push that was killed may have reached others but not this host, whose files it has.
        newer = tuple(one for one in unknown if one.history.tree not in {digest, present})
        if newer and not self._force:
            raise _refusal(newer)
        if base and base.history.tree == digest and all(one.history.tree == digest for one in unknown):
            push, history = base.push, base.history
        else:
            push, history, base = self._new_push(goal, wanted.tree, base, unknown)
        trees = (digest, *history.before)
        files = (self._contents.stored_tree(one, base.host if base else own).contents() for one in trees)
        return Plan(
            goal=goal,
            own=own,
            others=self._others,
            wanted=wanted,
            push=push,
            history=history,
            contents=tuple(sorted(set(trees).union(*files))),
            due=self._due(goal, push),
            last=own.survey.push,
            overwritten=newer,
        )

    def admit(self, plan: Plan, hosts: Sequence[Destination]) -> Plan:
        """Return the plan with hosts that have been set up since it was made."""
        on_each(hosts, lambda host: host.compare(Compare(plan.wanted.tree)), "comparing")
        return replace(plan, due=self._due(plan.goal, plan.push))

    def _choose(self, present: Tree, history: History | None, *, undo: bool) -> tuple[Goal, Compare]:
        """Choose the tree, and compare all hosts with it."""
        own = self._own
        if history is None:
            if undo:
                raise CommandError("push.no-undo", "this host has had no push, so there is none to undo")
            return Goal.PUSH, self._survey(Compare(present))
        last = self._contents.stored_tree(history.tree, own)
        added = present.paths.keys() - last.paths.keys()
        if not undo:
            is_edited = bool(added or own.compare(Compare(last)).differing)
            return Goal.PUSH, self._survey(Compare(present if is_edited else last))
        wanted = Compare(last, tuple(sorted(added.difference(history.unshared))))
        if own.compare(wanted).differing:
            return Goal.UNDO_EDIT, self._survey(wanted)
        if (push := own.survey.push) and push.is_undo:
            self._survey(wanted)
            if any(host.survey.differing for host in self._lagging(push)):
                return Goal.FINISH_UNDO, wanted
        if not history.before:
            text = "this host has no settings from before its last push"
            raise CommandError("push.no-undo", text, "edit the settings, and push them")
        return Goal.UNDO_PUSH, self._survey(Compare(self._contents.stored_tree(history.before[0], own)))

    def _survey(self, wanted: Compare) -> Compare:
        self._own.compare(wanted)
        on_each(self._others, lambda host: host.compare(Compare(wanted.tree)), "comparing")
        return wanted

    def _reached(self) -> list[Destination]:
        return [host for host in self._others if host.error is None and host.is_compared]

    def _lagging(self, push: Push) -> list[Destination]:
        """Return the hosts that lack a push, and could get it."""
        behind = (
            host for host in self._reached() if not (host.survey.push and host.survey.push.id == push.id)
        )
        return [host for host in behind if not host.survey.edited and not host.survey.obstacle]

    def _pushes(self) -> list[Pushed]:
        """Return each push that some host has, the newest first."""
        found: dict[str, Pushed] = {}
        for host in (self._own, *self._reached()):
            if host.survey.push and host.survey.history:
                found.setdefault(host.survey.push.id, Pushed(host.survey.push, host.survey.history, host))
        return sorted(found.values(), key=lambda one: -one.push.generation)

    def _base(self, digest: str) -> Pushed | None:
        """Return this host's last push, or a newer one of the same tree that has not reached it."""
        return next(
            (one for one in self._pushes() if one.host is self._own or one.history.tree == digest), None
        )

    def _new_push(
        self, goal: Goal, tree: Tree, base: Pushed | None, unknown: Sequence[Pushed]
    ) -> tuple[Push, History, Pushed | None]:
        """Return a push of the next generation, and the one from whose history it continues."""
        replaced = sorted(filter(None, (base, *unknown)), key=lambda one: -one.push.generation)
        parent = base if goal is not Goal.PUSH else next(iter(replaced), None)
        digest = digest_of(tree)
        if parent is None:
            before = self._usual_tree(tree)
        elif goal is Goal.PUSH:
            before = (parent.history.tree, *parent.history.before)
        else:
            before = parent.history.before
        earlier = [one.push.id for one in replaced] + [
            name for one in replaced for name in one.history.earlier
        ]
        push = Push(
            generation=replaced[0].push.generation + 1 if replaced else 1,
            id=secrets.token_hex(8),
            time=time.time(),
            author=self._author,
            is_undo=goal is not Goal.PUSH,
        )
        before = before[1:] if before[:1] == (digest,) else before
        return push, History(digest, before[:UNDOS_MAX], tuple(dict.fromkeys(earlier))[:EARLIER_MAX]), parent

    def _usual_tree(self, tree: Tree) -> tuple[str, ...]:
        """Return what an undo of the site's first push goes back to: what most of the other hosts have."""
        hosts = [host for host in self._reached() if not host.survey.obstacle]
        counts = Counter(digest_of(host.survey.differing) for host in hosts)
        usual = max(
            hosts,
            key=lambda host: (counts[digest_of(host.survey.differing)], bool(host.survey.differing)),
            default=None,
        )
        if usual is None or not usual.survey.differing:
            return ()
        paths = {path: entry for path, entry in (tree.paths | usual.survey.differing).items() if entry}
        return (self._contents.add_tree(replace(tree, paths=paths), usual),)

    def _due(self, goal: Goal, push: Push) -> tuple[Destination, ...]:
        """Return the hosts that switch, and give an error to those that would lose something or cannot."""
        last = self._own.survey.push
        # Undoing an edit must not spread a push that was meant for some hosts only.
        is_local = goal is Goal.UNDO_EDIT and last is not None and last.id == push.id
        due = []
        for host in (self._own, *([] if is_local else self._reached())):
            survey = host.survey
            if survey.edited and not self._force and host is not self._own:
                host.error = _edited(host)
            elif survey.obstacle:
                host.error = as_error(survey.obstacle)
            elif survey.differing or survey.is_interrupted or not survey.push or survey.push.id != push.id:
                due.append(host)
        return tuple(due)


def describe(push: Push) -> str:
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(push.time))
    return f"{'undo' if push.is_undo else 'push'} {push.generation} by {clean(push.author)} at {when}"


def _refusal(newer: Sequence[Pushed]) -> CommandError:
    hosts = ",".join(as_ranges(one.host.name for one in newer))
    text = f"{hosts} has {describe(newer[0].push)}, which this host has not got, so nothing was changed"
    remedy = (
        f"run `vacnet config push` on {newer[0].host.name} to get it here, or overwrite it on all hosts with "
        "--force"
    )
    return CommandError("push.newer", text, remedy)


def _edited(host: Destination) -> CommandError:
    edited = host.survey.edited
    more = f" and {len(edited) - EDITS_NAMED} more" if len(edited) > EDITS_NAMED else ""
    text = f"edited by hand since its last push: {clean(', '.join(edited[:EDITS_NAMED]))}{more}"
    return CommandError("push.edited", text, "make the same edit here, or overwrite it with --force")
