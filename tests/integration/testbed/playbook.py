"""The playbook of `conf/ansible` on the nodes of a testbed, run by the real ansible-playbook.

Only two things stand in for what a host has: a program that leads into a node takes the place of ssh, and
`restart` that of systemd. Ansible itself and the role are the real ones.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from tools.space.settings import write_file
from tools.space.space import CHECKOUT
from tools.testbed import Node, Testbed
from tools.testbed.containers import PATH
from tools.testbed.settings import GOSSIP_PORT
from tools.testbed.testbed import RELEASE

RUN_SECONDS = 1800.0
"""Five nodes one after the other, each with a package to install on a busy host."""
_SSH = """#!/bin/sh
# [OPTION...] NODE COMMAND; 255: it is not reached
while [ $# -gt 2 ]; do shift; done
case $1 in
{nodes}
*) exit 255 ;;
esac
$inside sh -c "$2"
code=$?
[ $code = 0 ] || $inside true 2>/dev/null || exit 255
exit $code
"""
_RESTART = """#!/bin/sh
# Ends the factory, which the node's first process starts again, and waits until it answers.
[ ! -x /usr/bin/vacnet ] || printf /usr/bin/vacnet >{node.directory}/{release}
before=$(cat {node.run}/factory.pid)
kill "$before"
while [ "$(cat {node.run}/factory.pid)" = "$before" ]; do sleep 0.1; done
until vacnet machines >/dev/null 2>&1; do sleep 0.1; done
"""
_RECAP = re.compile(r"^(\S+) +: ok=\d+ +changed=(\d+) +unreachable=(\d+) +failed=(\d+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Told:
    """What became of a run."""

    code: int
    text: str

    def _hosts(self, column: int) -> set[str]:
        return {found[1] for found in _RECAP.finditer(self.text) if int(found[column])}

    @property
    def changed(self) -> set[str]:
        """Return the hosts that were changed."""
        return self._hosts(2)

    @property
    def away(self) -> set[str]:
        """Return the hosts that were not reached."""
        return self._hosts(3)

    @property
    def failed(self) -> set[str]:
        """Return the hosts where something failed."""
        return self._hosts(4)


class Playbook:
    """The directory of an admin, with the nodes as its hosts."""

    def __init__(self, bed: Testbed, place: Path) -> None:
        """Copy what comes with vacnet, and have nodes instead of hosts."""
        self._home = place
        self.directory = place / "ansible"
        shutil.copytree(CHECKOUT / "conf" / "ansible", self.directory)
        self._write_program("ssh", _SSH.format(nodes="\n".join(_way_in(bed, node) for node in bed.nodes)))
        for node in bed.nodes:
            write_file(node.directory / "restart", _RESTART.format(node=node, release=RELEASE), 0o755)
            # The settings of a node are where the testbed has them, and the same for an admin's commands.
            bed.run(node, ["sh", "-c", f"rm -rf /etc/vacnet && ln -s {node.config} /etc/vacnet"])
        hosts = {node.name: {"vacnet_restart": f"{node.directory}/restart"} for node in bed.nodes}
        (self.directory / "hosts.yml").write_text(json.dumps({"vacnet": {"hosts": hosts}}))
        self._peers = [f"{bed.nodes[0].address}:{GOSSIP_PORT}"]

    def write(self, settings: Mapping[str, object] | None = None, **variables: object) -> None:
        """Write the variables of all hosts: the one file that an admin edits."""
        common = {"vacnet_peers": self._peers, "vacnet_files": "{{ playbook_dir }}/files"}
        common["vacnet_conf_d"] = "{{ playbook_dir }}/conf.d"
        given = {"vacnet_settings": settings or {}, **common, **variables}
        (self.directory / "group_vars/vacnet/settings.yml").write_text(json.dumps(given, indent=4))

    def add_program(self, target: str, script: str) -> None:
        """Add the program of a target, for all hosts."""
        path = self.directory / "files" / target / "payload"
        path.parent.mkdir(exist_ok=True)
        path.write_text(script)

    def run(self, *options: str) -> Told:
        """Run it to its end."""
        done = subprocess.run(
            ["ansible-playbook", "--inventory=hosts.yml", "site.yml", *options],
            cwd=self.directory,
            env=self._environment(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            timeout=RUN_SECONDS,
            check=False,
        )
        return Told(done.returncode, done.stdout)

    def _write_program(self, name: str, text: str) -> None:
        write_file(self._home / name, text, 0o755)

    def _environment(self) -> dict[str, str]:
        kept = {name: os.environ[name] for name in ("DOCKER_HOST", "PATH") if name in os.environ}
        return kept | {
            "HOME": str(self._home),
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_SSH_EXECUTABLE": str(self._home / "ssh"),
            "ANSIBLE_SSH_TRANSFER_METHOD": "piped",
            "ANSIBLE_PIPELINING": "1",
            "ANSIBLE_REMOTE_USER": "root",
            "ANSIBLE_NOCOLOR": "1",
        }


def _way_in(bed: Testbed, node: Node) -> str:
    """Return the case of a node; its own programs come before those of this checkout."""
    around = ["env", "--unset=DOCKER_HOST", f"VACNET_SOCKET={node.socket}", f"PATH={PATH}:{sys.prefix}/bin"]
    return f"{node.name}) inside='{shlex.join(bed.runner.inside(node, around))}' ;;"
