"""Starts a testbed with the user's settings, and brings it their later changes."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from tools.space.settings import write_file
from tools.space.space import CHECKOUT
from tools.testbed import network
from tools.testbed.inside import host
from tools.testbed.inside.init import BOOTED, InitConfig
from tools.testbed.inside.survey import Needs, Survey
from tools.testbed.namespaces import start_marked
from tools.testbed.node import NUMBER_MAX, Node, NodePlan, Plan, SitePlan, TestbedError, shared_of
from tools.testbed.site import files, images, notes
from tools.testbed.site.servers import INTO_CONTAINER, relay_outside
from tools.testbed.testbed import KEY, Testbed, down, start_somehow
from vacnet.cli.config.check import SettingsChecked
from vacnet.host.settings import MAIN_FILE

_ADD_USER = 'id "$0" || useradd --system --home-dir /nonexistent --shell /usr/sbin/nologin -- "$0"'
_ADD_NETWORK = 'docker network inspect "$0" || docker network create --subnet "$1" "$0"'


def up_site(plan: Plan, count: int, *, ways: Sequence[str], image_name: str = "", source: str = "") -> Site:
    """Make a testbed whose plan has a site, and push the user's settings to its nodes.

    Raises:
        TestbedError: no way works, or the settings have errors. Nothing is left then.
    """
    if not shutil.which("socat"):
        raise TestbedError("socat is missing; as root: apt-get install socat")

    def start(site: Site) -> None:
        site.prepare(image_name, source, {})
        site.found_space(count)

    site = start_somehow(Site, plan, ways, start)
    try:
        site.push_first()
    except BaseException:
        down(plan.name, keep_image=not site.plan.host_usr)  # such an image takes minutes to make
        raise
    return site


class Site(Testbed):
    """A testbed whose nodes are hosts of the user's site. A new one has no settings until a push adds it."""

    path = host.PATH

    @property
    def site(self) -> SitePlan:
        return self.plan.site

    @property
    def shared(self) -> Path:
        return shared_of(self.plan.name)

    @property
    def copy(self) -> Path:
        """Return the copy of the user's files that is pushed. Only root may enter the directory above."""
        return self.shared / "private" / "site"

    def found_space(self, count: int) -> None:
        """Start the first nodes as one space without targets."""
        self.copy.parent.mkdir(parents=True, mode=0o700)
        self.shared.chmod(0o711)
        files.write_ssh_keys(self.shared)
        write_file(self.shared / host.HOSTS, "".join(self._host_lines()))
        script = Path(shutil.copy(INTO_CONTAINER, self.directory))
        for number, server in enumerate(self.site.servers):
            relay = relay_outside(server, host.socket_of(self.shared, number), script)
            start_marked(self.plan.name, "relay", relay)
        print("starting the nodes", flush=True)
        nodes = self.add(count)
        for node in nodes:
            files.write_member(node, (self.directory / KEY).read_bytes(), nodes)
        self._start_factories(nodes)
        self.wait_whole()

    def _host_lines(self) -> Iterator[str]:
        for number in range(1, NUMBER_MAX + 1):  # also of nodes that may be added
            node = self._node(NodePlan(number=number))
            yield f"{node.address} {node.factory} {node.name}\n"
        for name, address in host.addresses_of(self.site.servers).items():
            if name != address:
                yield f"{address} {name}\n"

    def push_first(self) -> None:
        """Push the user's settings to a new space, and say what will not work."""
        node = self.first_member()
        hindered = self._prepare_push(node)
        print("pushing your settings", flush=True)
        self.run(node, ["vacnet", "config", "push", f"--from={self.copy}", "--yes", "--allow-unstartable"])
        report = self.run(node, ["vacnet", "config", "check", "--json"])
        for problem in msgspec.json.decode(report, type=SettingsChecked).problems:
            if hindered.isdisjoint(problem.key.split(".")[:2]):
                print(f"warning: on a node: {problem}")

    def push(self, options: Sequence[str]) -> int:
        """Run `vacnet config push` with the user's files as they are now, and return its exit code."""
        node = self.first_member()
        is_undo = "--undo" in options
        if not is_undo:
            self._prepare_push(node)
        command = ["vacnet", "config", "push", *(() if is_undo else [f"--from={self.copy}"]), *options]
        code = subprocess.run(self.inside(node, command, terminal=sys.stdin.isatty()), check=False).returncode
        if is_undo or (code and "--undo-on-failure" in options):
            print(f"note: a rollback does not change {self.site.source}, so correct it before your next push")
        return code

    def load(self, names: Sequence[str]) -> None:
        """Copy images to the nodes: those named, or else those that the nodes' settings name.

        Raises:
            TestbedError: this computer does not have one.
        """
        if not names:
            needs = self._survey(self.first_member(), Path(host.CONFIG)).needs
            names = [one.image for one in needs if one.image and not one.obstacle]
        self._change(site=replace(self.site, images=_with(self.site.images, names)))
        images.load(self, self.running, dict.fromkeys(names))
        if missing := [why for name in dict.fromkeys(names) if (why := images.why_not_loadable(name))]:
            raise TestbedError("\n".join(missing))

    def _prepare_push(self, node: Node) -> set[str]:
        """Copy the user's files and give the nodes what those need. Return the targets that cannot work."""
        source = Path(self.site.source)
        files.copy_source(source, self.copy, node)
        survey = self._survey(node, self.copy)
        if survey.errors:
            raise TestbedError("\n".join(survey.errors).replace(str(self.copy), str(source)))
        obstacles = notes.obstacles(survey.needs, self.site.servers)
        targets = [one for one in survey.needs if one.is_target]
        left_out = {one.name for one in targets} & obstacles.keys() - set(self.site.tried)
        files.leave_out(self.copy, [one for one in targets if one.name in left_out])
        for name, why in obstacles.items():
            print(
                f"warning: {name} {'is left out' if name in left_out else 'cannot work'}: {why}", flush=True
            )
        tried = [one for one in targets if one.name not in left_out]
        for note in notes.differences(source, tried, self.site.servers):
            print(note, flush=True)
        self._remember(tried)
        self._equip(self.running)
        return set(obstacles)

    def _remember(self, tried: Sequence[Needs]) -> None:
        site = self.site
        site = replace(
            site,
            images=_with(site.images, [one.image for one in tried]),
            users=_with(site.users, [one.user for one in tried]),
            networks=_with(site.networks, [one.network for one in tried]),
            tried=_with(site.tried, [one.name for one in tried]),
        )
        self._change(site=site)

    def _survey(self, node: Node, directory: Path) -> Survey:
        program = [sys.executable, "-m", "tools.testbed.inside.survey", str(directory)]
        return msgspec.json.decode(self.run(node, ["env", f"--chdir={CHECKOUT}", *program]), type=Survey)

    def _equip(self, nodes: Sequence[Node]) -> None:
        """Give nodes what an admin installs on a real host, because no push brings it."""
        images.load(self, nodes, self.site.images)
        for node in nodes:
            files.install_credentials(self.copy, node)
            for user in self.site.users:
                self.run(node, ["sh", "-c", _ADD_USER, user])
            for number, name in enumerate(self.site.networks, start=1):
                self.run(node, ["sh", "-c", _ADD_NETWORK, name, f"10.200.{number}.0/24"])

    def _start_factories(self, nodes: Sequence[Node]) -> None:
        for node in nodes:
            (node.run / host.STARTED).touch()
        super()._wait_ready(nodes)

    def _wait_ready(self, nodes: Sequence[Node]) -> None:
        """Wait until nodes have booted, equip them, and start the factories of those that have settings."""
        for node in nodes:
            self._await((node.run / BOOTED).exists, node, "it has booted")
            network.apply(self.plan, self.runner, node)
        self._equip(nodes)
        self._start_factories([node for node in nodes if (node.config / MAIN_FILE).exists()])

    def _write_settings(self, node: Node, _peers: Sequence[Node]) -> None:
        files.write_own_settings(node, self.plan, self.site, self.shared)

    def _init_config(self, node: Node) -> InitConfig:
        config = host.HostConfig(address=node.address, shared=str(self.shared), servers=self.site.servers)
        return replace(super()._init_config(node), host=config)


def _with(known: Sequence[str], more: Sequence[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(filter(None, (*known, *more))))
