"""Adds bare hosts to the space, and upgrades others with a package, for `vacnet config push`."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from vacnet.api.answers import PeerState
from vacnet.api.client import ClientError, poll
from vacnet.command_errors import CommandError
from vacnet.config.key_file import ENCRYPTED_SINCE, format_key, is_encrypting
from vacnet.config.text import is_named, parse_ip
from vacnet.console.host_names import as_ranges
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit
from vacnet.gossip.liveness import Liveness
from vacnet.host.load_config import join_problems, load_config
from vacnet.quantities import plural
from vacnet.site.hosts import Host, Site
from vacnet.site.releases import is_older
from vacnet.site.setup import new_settings
from vacnet.site.setup.failed_upgrades import failed_upgrades, note_begun, note_succeeded
from vacnet.site.setup.package import Package, read_package
from vacnet.site.setup.root_steps import Facts, run_step, send_package, survey, unit_of
from vacnet.site.ssh.connection import ENDING
from vacnet.site.ssh.far_end import USUAL
from vacnet.site.ssh.login import log_in
from vacnet.site.ssh.side_by_side import Failure, side_by_side

LIVE_SECONDS = 60.0
OnUpgraded = Callable[[Host, Package], None]


class Plan(msgspec.Struct, kw_only=True):
    """What is to be installed where."""

    package: Package | None = None
    new: tuple[Host, ...] = ()
    older: tuple[Host, ...] = ()
    """In the order of their upgrade: first those that have failed before, and otherwise this host last."""
    problems: dict[Host, Failure] = {}
    facts: dict[Host, Facts] = {}
    configs: dict[Host, str] = {}
    """The settings directories of the hosts that are not bare."""
    failed_before: frozenset[Host] = frozenset()

    def has_failed(self, host: Host) -> bool:
        """Return whether an earlier upgrade has broken a host; repeating the push must not break the next."""
        is_down = self.has_package(host) and self.facts[host].is_started and host.state != Liveness.LIVE
        return is_down or host in self.failed_before

    def has_package(self, host: Host) -> bool:
        facts = self.facts.get(host)
        return bool(facts and self.package and facts.installed == self.package.version)

    def gets_package(self, host: Host) -> bool:
        facts = self.facts[host]
        if self.package is None or not facts.takes(self.package):
            return False
        return is_older(facts.installed, self.package.version) if facts.installed else not facts.has_vacnet

    def lines(self) -> list[str]:
        version = self.package.version if self.package else ""
        steps: dict[str, list[str]] = {}
        for host in self.new:
            install = f"install vacnet {version}, " if self.gets_package(host) else ""
            step = (
                f"new host: {install}write its settings, copy the key, create the process users, and start "
                "its factory"
            )
            steps.setdefault(step, []).append(host.name)
        for host in self.older:
            step = f"upgrade from {self.facts[host].installed} to {version}, one host at a time"
            if self.has_package(host):
                step = f"check whether it has recovered from its upgrade to {version}"
            steps.setdefault(step, []).append(host.name)
        return [f"{','.join(as_ranges(names))}: {step}" for step, names in steps.items()]


# --- planning -----------------------------------------------------------------------------------------------


def plan_installs(site: Site, bare: Sequence[Host], package: Path | None) -> Plan:
    """Look at the bare hosts and, with a package, at all others; change nothing."""
    plan = Plan(package=read_package(package) if package else None)
    is_bare = set(bare).__contains__
    members = [one for one in (*site.others, site.own) if not is_bare(one)] if package else []

    def examine(host: Host) -> Facts:
        if not is_bare(host):
            with log_in(site, host, "") as login:  # this refuses a host of another space
                plan.configs[host] = login.factory.config
        return survey(host, plan.configs.get(host, str(USUAL)))

    hosts = (*bare, *members)
    for host, facts in zip(hosts, side_by_side(hosts, examine, "inspecting the hosts"), strict=True):
        if not isinstance(facts, Facts):
            plan.problems[host] = facts
            continue
        plan.facts[host] = facts
        if problem := _why_not_new(site, plan, host) if is_bare(host) else _why_not_upgraded(plan, host):
            plan.problems[host] = problem
    fine = [one for one in hosts if one not in plan.problems]
    plan.new = tuple(filter(is_bare, fine))
    if package:
        plan.failed_before = failed_upgrades(site)
    packaged = (one for one in fine if not is_bare(one) and plan.facts[one].installed)
    due = (
        one for one in packaged if plan.gets_package(one) or (plan.has_package(one) and plan.has_failed(one))
    )
    plan.older = tuple(sorted(due, key=lambda one: not plan.has_failed(one)))
    if (plan.new or plan.older) and site.own.state != Liveness.LIVE:
        text = "this host's factory does not respond, so vacnet cannot check that other factories start"
        raise CommandError(
            "host.no-observer", text, "start the factory, and push again", exit_code=Exit.NO_DAEMON
        )
    return plan


def _why_not_new(site: Site, plan: Plan, host: Host) -> Failure | None:
    facts = plan.facts[host]
    if not facts.is_unfinished and (host.state == Liveness.LIVE or facts.has_settings):
        text = f"{host.name} already has a factory or settings, so it is not set up as a new host"
        remedy = (
            "on that host, link `vacnet` into /usr/local/bin, and link the settings directory as "
            f"{USUAL}-NAME if it is elsewhere. To start afresh instead, stop its factory and move {USUAL} "
            "aside"
        )
        if not facts.has_settings:
            remedy = f"if you have just stopped its factory, push again in half a minute. Otherwise, {remedy}"
        return ClientError("host.not-bare", text, remedy)
    if host.peer is None or site.is_cloud:
        text = f"{host.name} has no factory yet"
        where = "on a host whose factory does not manage a cloud" if site.is_cloud else "here"
        remedy = f"to add it, run `vacnet peers add {host.ssh}` and `vacnet config push` {where}"
        return ClientError("host.not-listed", text, remedy, exit_code=Exit.NO_INPUT)
    if not facts.has_systemd:
        text = f"{host.name} does not have systemd, which is needed to start its factory"
        return ClientError(
            "host.no-systemd", text, "set the host up by hand, with `vacnet config init --key FILE`"
        )
    if plan.package and plan.gets_package(host):
        return _why_too_old(site, host, plan.package.release)
    return _why_too_old(site, host, facts.release) if facts.has_vacnet else _why_no_vacnet(plan, host)


def _why_too_old(site: Site, host: Host, release: str) -> Failure | None:
    if release and is_older(release, ENCRYPTED_SINCE) and is_encrypting(load_config(site.config).keys):
        text = f"{host.name} would run vacnet {release}, which cannot use this space's encrypted key"
        remedy = f"install {ENCRYPTED_SINCE} or newer there, or pass a newer deb or rpm with --package"
        return ClientError("host.too-old", text, remedy)
    return None


def _why_no_vacnet(plan: Plan, host: Host) -> Failure:
    if plan.package:
        return _other_kind(host, plan.package)
    text = f"vacnet is not installed on {host.name}"
    remedy = (
        "pass a deb or an rpm with --package, or install vacnet there in a directory that is in the PATH of "
        "ssh logins"
    )
    return ClientError("host.needs-package", text, remedy, exit_code=Exit.NO_INPUT)


def _why_not_upgraded(plan: Plan, host: Host) -> Failure | None:
    facts = plan.facts[host]
    package = plan.package
    assert package is not None  # noqa: S101 (without one, members are not examined)
    if facts.installed:
        is_stuck = is_older(facts.installed, package.version) and not facts.takes(package)
        return _other_kind(host, package) if is_stuck else None
    if host.version and is_older(host.version, package.release):
        text = (
            f"{host.name} has release {host.version}, which was not installed from a package, so the push "
            "cannot upgrade it"
        )
        return ClientError("host.no-package", text, "upgrade it in the same way as you installed it")
    return None


def _other_kind(host: Host, package: Package) -> ClientError:
    text = f"{host.name} has no {'apt-get' if package.kind == 'deb' else 'dnf'} to install the {package.kind}"
    return ClientError("host.other-package", text, "push to that host with the other kind of package")


# --- upgrading ----------------------------------------------------------------------------------------------


def upgrade(site: Site, plan: Plan, on_upgraded: OnUpgraded) -> dict[Host, Failure]:
    """Upgrade one host after another, until one fails; return those that were not upgraded."""
    package = plan.package
    if package is None or not plan.older:
        return {}
    failed: dict[Host, Failure] = {}
    culprit = next(filter(plan.has_failed, plan.problems), None)  # the others are first in `older`
    for count, host in enumerate(plan.older, start=1):
        if culprit:
            text = f"{host.name} was not upgraded, because {culprit.name} has not recovered from its upgrade"
            failed[host] = ClientError(
                "upgrade.stopped", text, "fix that host, or push to the other hosts by name"
            )
            continue
        try:
            with WaitingLine(f"upgrading {host.name}, {count} of {len(plan.older)}"):
                note_begun(site, host)
                config = plan.configs[host]
                must_be_valid = "true" if plan.has_failed(host) else ""
                send_package(host, package, "upgrade", unit_of(config), config, must_be_valid)
                if host.state == Liveness.LIVE or plan.facts[host].is_started:
                    _await_live(site, host, package.release)
                note_succeeded(site, host)
        except ClientError as error:
            failed[host] = error
            culprit = host
            continue
        on_upgraded(host, package)
    return failed


def _await_live(site: Site, host: Host, release: str = "") -> None:
    """Wait until this host's factory hears from another; raise ClientError if it does not."""
    began = time.monotonic()

    def is_back(state: PeerState) -> bool:
        is_meant = state.name == host.peer.name_as_written if host.peer else state.factory == host.factory
        is_news = state.heard_seconds is not None and state.heard_seconds < time.monotonic() - began
        return is_meant and is_news and state.state == Liveness.LIVE and release in {"", state.version}

    for answer in poll(site.client.peers, LIVE_SECONDS):
        if not isinstance(answer, ClientError) and (host.itself or any(map(is_back, answer.peers))):
            return
        if ENDING.is_set():
            break
    text = f"{host.name} has started, but is not live in the space after {LIVE_SECONDS:g} s"
    remedy = "run `vacnet peers check` to find the cause, such as a firewall, and then push again"
    raise ClientError("host.not-live", text, remedy, exit_code=Exit.TOO_SLOW)


def unused_gpus(site: Site, plan: Plan) -> dict[Host, str]:
    """Return a warning for each new host that has GPUs, unless the site's settings make it offer some."""
    found = {host: count for host in plan.new if (count := plan.facts[host].gpus)}
    own = load_config(site.config).settings if found else None
    if own and own.factory.gpus and not new_settings.is_only_here(site, own, "factory.gpus"):
        return {}
    return {
        host: f"it has {plural(count, 'GPU')}, but offers none; to use {'them' if count > 1 else 'it'}, "
        f"set gpus = {count} under [factory] in {USUAL}/vacnet.toml there"
        for host, count in found.items()
    }


# --- adding -------------------------------------------------------------------------------------------------


def prepare(site: Site, plan: Plan) -> dict[Host, Failure]:
    """Give the new hosts all but the shared settings; return those on which that failed."""
    if not plan.new:
        return {}
    loaded = load_config(site.config)
    if (own := loaded.settings) is None or not loaded.keys:
        problem = join_problems(loaded.problems).about("no host can be added")
        return dict.fromkeys(plan.new, CommandError(problem, exit_code=Exit.BAD_SETTINGS))
    keys = "".join(f"{format_key(key.secret, key.role, encrypts=key.encrypts)}\n" for key in loaded.keys)
    users = [word for pair in new_settings.process_users(own).items() for word in pair]
    peers = new_settings.peers_file(site)
    names = _factory_names(site, plan)

    def prepare_one(host: Host) -> None:
        if plan.package and plan.gets_package(host):
            send_package(host, plan.package, "install_package")
        run_step(host, "adding users", "add_users", *users)
        settings = new_settings.main_file(site, own, host, plan.facts[host], names[host])
        run_step(host, "writing the settings", "write_settings", settings, keys, peers)

    return _failures(plan.new, prepare_one, "setting up")


def _factory_names(site: Site, plan: Plan) -> dict[Host, str]:
    """Name each after its host or, if hosts made from one image share that name, after the peer."""
    taken = Counter(one.name for one in (site.own, *site.others) if one not in plan.new)
    taken.update(plan.facts[one].node for one in plan.new)
    names = {}
    for host in plan.new:
        node = plan.facts[host].node
        listed = host.peer.host if host.peer else ""
        is_fine = is_named(node) and taken[node] == 1
        names[host] = node if is_fine or parse_ip(listed) else listed
    return names


def start(site: Site, hosts: Sequence[Host]) -> dict[Host, Failure]:
    """Start the factories of new hosts, and wait until they are live; return those that are not."""

    def start_one(host: Host) -> None:
        run_step(host, "starting the factory", "start")
        _await_live(site, host)
        run_step(host, "finishing", "finish")

    return _failures(hosts, start_one, "starting")


def _failures(hosts: Sequence[Host], work: Callable[[Host], None], doing: str) -> dict[Host, Failure]:
    results = zip(hosts, side_by_side(hosts, work, doing), strict=True)
    return {host: error for host, error in results if error is not None}
