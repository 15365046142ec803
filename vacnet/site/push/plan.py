"""Decides what a push or an undo brings to which host. Nothing is changed here."""

from __future__ import annotations

import enum
import secrets
import time
from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from vacnet.command_errors import CommandError
from vacnet.config.text import clean
from vacnet.console.host_names import as_ranges
from vacnet.console.model import summarize_names
from vacnet.host.pushes import Push
from vacnet.host.shared_files import lineage
from vacnet.site.push.addressees import addressed, lacks_addressees, with_addressees
from vacnet.site.push.contents import Contents
from vacnet.site.push.destination import Destination, as_error, on_each
from vacnet.site.push.far.compare import is_empty_settings
from vacnet.site.push.far.end import OVERTAKEN
from vacnet.site.push.far.messages import Compare, History, Share, Tree, Version, digest_of

UNDOS_MAX = 5
EARLIER_MAX = 200


class Goal(enum.Enum):
    """What the hosts get."""

    PUSH = enum.auto()
    """What this host has."""
    UNDO_EDIT = enum.auto()
    """This host alone gets its last push, because it was edited since."""
    UNDO_PUSH = enum.auto()
    """An earlier version."""
    FINISH_UNDO = enum.auto()
    """An undo that has been made, and that some hosts may have missed."""
    DELIVER = enum.auto()
    """This host's last push, with nobody present."""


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
    tree: Tree
    back_to: int | None = None
    """The push whose settings an undo brings back."""
    push: Push
    history: History
    contents: tuple[str, ...]
    """The digests of all that a host stores."""
    due: tuple[Destination, ...]
    """The hosts that switch, this one among them if it must."""
    behind: frozenset[Destination] = frozenset()
    """The hosts that an undo leaves alone, because it would move them forward."""
    overwritten: tuple[Pushed, ...] = ()
    """Newer pushes that --force replaces."""
    is_own_source: bool = True
    """Whether the admin edits the settings on the own host, and not in a checkout."""


class Planner:
    """Compares the hosts with this one."""

    is_own_source = True

    def __init__(
        self, own: Destination, others: Sequence[Destination], contents: Contents, author: str, *, force: bool
    ) -> None:
        self._own = own
        self._others = tuple(others)
        self._contents = contents
        self._author = author
        self._force = force

    def plan(self, *, undo: bool, to: int | None = None) -> Plan:
        """Return the plan. Hosts that cannot take part get an error.

        Raises:
            CommandError: no host may switch.
        """
        present, history = self._share()
        if not undo:
            return self._plan_push(present, history)
        if history is None:
            raise CommandError(
                "push.no-undo", "this host has not made or received a push, so there is nothing to roll back"
            )
        return self._plan_undo(present, history, to)

    def _share(self) -> tuple[Tree, History | None]:
        if (shared := self._own.ask(Share())).tree is None:
            raise self._own.bad_answer()
        self._contents.add_tree(shared.tree, self._own)
        return shared.tree, shared.history

    def admit(self, plan: Plan, hosts: Sequence[Destination]) -> Plan:
        """Return the plan with hosts that have been set up since it was made."""
        on_each(hosts, lambda host: host.compare(Compare(plan.tree)), "comparing")
        return replace(plan, due=self._due(plan.push, (self._own, *self._reached())))

    def _plan_push(self, present: Tree, history: History | None) -> Plan:
        own = self._own
        tree = present
        if history:
            last = self._contents.stored_tree(history.tree, own)
            if present.paths.keys() <= last.paths.keys() and not own.compare(Compare(last)).differing:
                tree = last
        self._survey(Compare(tree))
        if own.survey.differing:
            raise as_error(OVERTAKEN.about(own.name))
        base, unknown, newer = self._relate(tree, present)
        if newer and not self._force:
            remedy = (
                "run `vacnet config push` on {} to update this host, or use --force to overwrite that push "
                "on all hosts"
            )
            raise refusal(newer, remedy)
        pushed = existing_push(tree, base, unknown) or self._new_push(tree, base, unknown)
        self._compare_unpushed(tree, pushed)
        plan = self._plan(Goal.PUSH, pushed, self._reached())
        return replace(plan, overwritten=newer)

    def _plan_undo(self, present: Tree, history: History, to: int | None) -> Plan:
        """Repeating an undo must finish it and never go further back, so only `to` can do that."""
        own = self._own
        version = history.versions[0]
        added = present.paths.keys() - self._contents.stored_tree(version.tree, own).paths.keys()
        discarded = tuple(sorted(added.difference(history.unshared)))
        survey = own.compare(Compare(self._restorable(version, present), discarded))
        if survey.push is None:
            raise own.bad_answer()
        if to is not None or not (survey.differing or survey.push.is_undo):
            version = _earlier_version(history, to)
        tree, kept = _with_kept(self._restorable(version, present), present, history.versions[0].kept)
        self._survey(Compare(tree, discarded))
        base, unknown, newer = self._relate(tree, present)
        # A push that was killed may have brought this host's edit to others.
        is_pushed = any(one.history.tree == digest_of(present) for one in self._pushes())
        if to is None and survey.differing and (newer or not is_pushed):
            plan = self._plan(Goal.UNDO_EDIT, Pushed(survey.push, history, own), ())
            return replace(plan, others=())
        if newer:
            raise refusal(newer, "run this command on {}")
        versions = (
            replace(version, tree=self._contents.add_tree(tree, own), kept=(*version.kept, *kept)),
            *(one for one in history.versions if one.number < version.number),
        )
        existing = existing_push(tree, base, unknown) if base and base.push.is_undo else None
        pushed = existing or self._new_push(tree, base, unknown, back_to=versions)
        behind = {host for host in self._reached() if is_behind(host, version)}
        hosts = [host for host in self._reached() if host not in behind]
        plan = self._plan(Goal.FINISH_UNDO if existing else Goal.UNDO_PUSH, pushed, hosts)
        return replace(plan, back_to=version.number, behind=frozenset(behind))

    def _plan(self, goal: Goal, pushed: Pushed, hosts: Sequence[Destination]) -> Plan:
        if self._own.survey.obstacle:
            raise as_error(self._own.survey.obstacle)
        trees = self._trees(pushed)
        push = pushed.push if goal is Goal.UNDO_EDIT else addressed(pushed.push, self._others)
        is_new_version = goal is Goal.PUSH and not push.is_undo
        return Plan(
            goal=goal,
            own=self._own,
            others=self._others,
            tree=self._own.wanted.tree,
            push=push,
            history=with_addressees(pushed.history, push) if is_new_version else pushed.history,
            contents=self._contents_of(trees),
            due=self._due(push, (self._own, *hosts)),
            is_own_source=self.is_own_source,
        )

    def _trees(self, pushed: Pushed) -> dict[str, Tree]:
        return {
            one.tree: self._contents.stored_tree(one.tree, pushed.host) for one in pushed.history.versions
        }

    @staticmethod
    def _contents_of(trees: Mapping[str, Tree]) -> tuple[str, ...]:
        return tuple(sorted(set(trees).union(*(tree.contents() for tree in trees.values()))))

    def _restorable(self, version: Version, present: Tree) -> Tree:
        """Return a version without its empty settings files: a factory refuses a file that becomes empty."""
        tree = self._contents.stored_tree(version.tree, self._own)
        paths = {
            path: entry
            for path, entry in tree.paths.items()
            if not is_empty_settings(path, entry) or present.paths.get(path) == entry
        }
        return replace(tree, paths=paths)

    def _compare_unpushed(self, tree: Tree, pushed: Pushed) -> None:
        """Compare the hosts that have had no push with all versions, in place of their last push."""
        hosts = [host for host in self._receivers() if host.survey.push is None]
        trees = self._trees(pushed).values() if hosts else ()
        known = {(path, entry.mode, entry.content) for one in trees for path, entry in one.paths.items()}
        obsolete = tuple(sorted({path for path, _, _ in known}.difference(tree.paths)))

        def compare(host: Destination) -> None:
            survey = host.compare(Compare(tree, obsolete)) if obsolete else host.survey
            edited = (
                path
                for path, entry in survey.differing.items()
                if entry and entry.kind != "directory" and (path, entry.mode, entry.content) not in known
            )
            host.survey = replace(survey, edited=tuple(edited))

        on_each(hosts, compare, "comparing")

    def _survey(self, wanted: Compare) -> None:
        self._own.compare(wanted)
        on_each(self._others, lambda host: host.compare(Compare(wanted.tree)), "comparing")

    def _reached(self) -> list[Destination]:
        return [host for host in self._others if host.error is None and host.is_compared]

    def _receivers(self) -> list[Destination]:
        """Return the hosts whose files are not the source of the push."""
        return self._reached()

    def _pushes(self) -> list[Pushed]:
        """Return each push that some host has, the newest first."""
        found: dict[str, Pushed] = {}
        for host in (self._own, *self._reached()):
            if host.survey.push and host.survey.history:
                found.setdefault(host.survey.push.id, Pushed(host.survey.push, host.survey.history, host))
        return sorted(found.values(), key=lambda one: -one.push.generation)

    def _relate(self, tree: Tree, present: Tree) -> tuple[Pushed | None, list[Pushed], tuple[Pushed, ...]]:
        """Return the base, the pushes that it does not include, and those of them that would be lost.

        The base is this host's last push, or a newer one of the same tree that has not reached it.
        """
        digest = digest_of(tree)
        pushes = self._pushes()
        base = next((one for one in pushes if one.host is self._own or one.history.tree == digest), None)
        unknown = [one for one in pushes if not (base and base.includes(one.push))]
        # A push that was killed may have reached others but not this host, whose files it has.
        harmless = {digest, digest_of(present)} if unknown else set()
        return base, unknown, tuple(one for one in unknown if one.history.tree not in harmless)

    def _new_push(
        self, tree: Tree, base: Pushed | None, unknown: Sequence[Pushed], back_to: Sequence[Version] = ()
    ) -> Pushed:
        """Return a push of the next generation, with a host that has its earlier versions."""
        replaced = sorted(filter(None, (base, *unknown)), key=lambda one: -one.push.generation)
        earlier = [one.push.id for one in replaced] + [
            name for one in replaced for name in one.history.earlier
        ]
        push = Push(
            generation=replaced[0].push.generation + 1 if replaced else 1,
            id=secrets.token_hex(8),
            time=time.time(),
            author=self._author,
            is_undo=bool(back_to),
        )
        versions = tuple(back_to)
        host = self._own
        if not back_to:
            before = replaced[0].history.versions if replaced else self._usual_version(tree)
            new = Version(push.generation, digest_of(tree))
            before = before[1:] if before and before[0].tree == new.tree else before
            versions = (new, *before[:UNDOS_MAX])
            host = replaced[0].host if replaced else host
        return Pushed(push, History(versions, tuple(dict.fromkeys(earlier))[:EARLIER_MAX]), host)

    def _usual_version(self, tree: Tree) -> tuple[Version, ...]:
        """Return what an undo of the site's first push goes back to: what most of the other hosts have."""
        hosts = [host for host in self._receivers() if not host.survey.obstacle]
        counts = Counter(digest_of(host.survey.differing) for host in hosts)
        usual = max(
            hosts,
            key=lambda host: (counts[digest_of(host.survey.differing)], not host.survey.differing),
            default=None,
        )
        if usual is None or not usual.survey.differing:
            return ()
        paths = {path: entry for path, entry in (tree.paths | usual.survey.differing).items() if entry}
        return (Version(0, self._contents.add_tree(replace(tree, paths=paths), usual)),)

    def _due(self, push: Push, hosts: Sequence[Destination]) -> tuple[Destination, ...]:
        """Return the hosts that switch, and give an error to those that would lose something or cannot."""
        due = []
        for host in hosts:
            survey = host.survey
            has_record = survey.push and survey.push.id == push.id and not lacks_addressees(survey.push, push)
            if survey.edited and not self._force and host is not self._own:
                host.error = self._edited(host)
            elif survey.obstacle:
                host.error = as_error(survey.obstacle)
            elif survey.differing or survey.is_interrupted or not has_record:
                due.append(host)
        return tuple(due)

    def _edited(self, host: Destination) -> CommandError:
        what = "edited by hand since its last push" if host.survey.push else "edited by hand, or out of date"
        text = f"{what}: {summarize_names(host.survey.edited)}"
        return CommandError("push.edited", text, self._how_to_overwrite(host))

    def _how_to_overwrite(self, _host: Destination) -> str:
        where = "on this host" if self.is_own_source else "in the checkout"
        return f"make the same edit {where}, or overwrite the edit with --force"


def existing_push(tree: Tree, base: Pushed | None, unknown: Sequence[Pushed]) -> Pushed | None:
    """Return the base, if it only has to be brought to the hosts that lack it."""
    digest = digest_of(tree)
    return base if base and all(one.history.tree == digest for one in (base, *unknown)) else None


def _earlier_version(history: History, number: int | None) -> Version:
    """Return the version that a push brought; without its number, the one before the last."""
    if number is None and len(history.versions) > 1:
        return history.versions[1]
    if found := next((one for one in history.versions if one.number == number), None):
        return found
    if number is None:
        text = "this host has no earlier settings to roll back to"
        raise CommandError("push.no-undo", text, "edit the settings, and push them")
    numbers = ", ".join(str(one.number) for one in history.versions)
    raise CommandError("push.no-undo", f"this host has no copy of push {number}", f"use one of {numbers}")


def _with_kept(tree: Tree, present: Tree, kept: Sequence[str]) -> tuple[Tree, list[str]]:
    """Return a tree with those of the `kept` files that it lacks, and their paths."""
    lacking = [path for path in kept if path in present.paths and path not in tree.paths]
    added = {one: present.paths[one] for path in lacking if tree.has_room(path) for one in lineage(path)}
    return replace(tree, paths=added | tree.paths), [path for path in lacking if path in added]


def last_good(versions: Sequence[Version]) -> Version | None:
    """Return the newest version that is not known to have failed."""
    return next((one for one in versions if not one.has_failed), None)


def check_not_replaced(push: Push, now: Push | None) -> None:
    if now and now.id != push.id:
        text = f"these settings are no longer active, because {describe(now)} has replaced them"
        raise CommandError("push.replaced", text)


def is_behind(host: Destination, version: Version) -> bool:
    """Return whether a host has never got as far as a version."""
    history = host.survey.history
    return bool(host.survey.differing) and (history is None or history.versions[0].number < version.number)


def describe(push: Push) -> str:
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(push.time))
    return f"{'undo' if push.is_undo else 'push'} {push.generation} by {clean(push.author)} at {when}"


def refusal(newer: Sequence[Pushed], remedy: str) -> CommandError:
    hosts = ",".join(as_ranges(one.host.name for one in newer))
    text = f"{hosts} has {describe(newer[0].push)}, which this host has not received, so nothing was changed"
    return CommandError("push.newer", text, remedy.format(newer[0].host.name))
