"""One change of settings on 20 hosts with real sshd: by `vacnet config push`, and by our Ansible playbook.

Needs root. The hosts are the name spaces of the tests, which reach only each other.
"""

from __future__ import annotations

import json
import math
import shutil
import subprocess
import time
from collections.abc import Iterator
from itertools import count
from statistics import median

from tests.integration.hosts.site import SECONDS, Site, booted_site
from tools.bench.figure import Figure
from tools.bench.programs import why_missing
from tools.bench.table import BENCHES
from tools.space.space import CHECKOUT
from tools.waiting import until

HOSTS = 20
PUSHES = 5
PATIENCE_SECONDS = 3600.0
ETC, PLAYBOOK = "/etc/vacnet", "/srv/ansible"
TARGET = """
[targets.hello]
target_share = {version}
machine_model = "process"
user_data = "hello.sh"
work_command = "/bin/echo 0"

[targets.other]
target_share = 1
command = "/bin/true"
work_command = "/bin/echo 0"
"""
SCRIPT = "#!/bin/sh\necho version {version}\n"
ANSIBLE_SETTINGS = f"""
[defaults]
forks = {HOSTS}
interpreter_python = /usr/bin/python3

[ssh_connection]
pipelining = true
"""
"""The usual advice for speed. Connections are reused by default."""
AT_ONCE = "at-once.yml"
"""The playbook without `serial: 1`. It then no longer stops at the first host that is not well."""


def measure(_seconds: float) -> Iterator[Figure]:
    """Make a change with each tool, and time the command until it exits."""
    if problem := "; ".join(filter(None, map(why_missing, BENCHES["push"]))):
        yield Figure("push", math.nan, "", None, f"not measured: {problem}")
        return
    with booted_site(HOSTS) as site:
        changes = _Changes(site)
        # Each tool first makes a change that is not timed, so that the timed ones find their own files.
        changes.by_ansible(AT_ONCE)
        as_shipped, at_once = changes.by_ansible("site.yml"), changes.by_ansible(AT_ONCE)
        changes.by_push("--force")
        pushes = [changes.by_push() for _ in range(PUSHES)]
    how = f"median of {PUSHES}, {min(pushes):.1f} to {max(pushes):.1f} s"
    yield Figure(f"push to {HOSTS} hosts", median(pushes), "s", 0.2, f"{how}; the playbook", as_shipped)
    yield Figure(
        "the same", median(pushes), "s", None, "the playbook on all hosts at once, no pause", at_once
    )


class _Changes:
    """Each change gives a target another share and another script. The first host is the admin's."""

    def __init__(self, site: Site) -> None:
        self._site, self._admin, self._versions = site, site.hosts[0], count(1)
        names = [host.name for host in site.hosts]
        site.start_factories()
        shutil.copytree(CHECKOUT / "conf/ansible", self._admin.path(PLAYBOOK))
        variables = {
            "vacnet_files": f"{PLAYBOOK}/files",
            "vacnet_conf_d": f"{PLAYBOOK}/conf.d",
            "vacnet_peers": names,
        }
        playbook = self._admin.path(f"{PLAYBOOK}/site.yml").read_text(encoding="utf-8")
        for name, text in {
            "ansible.cfg": ANSIBLE_SETTINGS,
            "hosts.yml": json.dumps({"vacnet": {"hosts": dict.fromkeys(names)}}),
            "group_vars/vacnet/settings.yml": json.dumps(variables),
            AT_ONCE: playbook.replace("  serial: 1\n", "  vars: {vacnet_pause_seconds: 0}\n"),
        }.items():
            self._admin.write(f"{PLAYBOOK}/{name}", text)

    def by_ansible(self, playbook: str) -> float:
        return self._change(PLAYBOOK, "ansible-playbook", "--inventory=hosts.yml", playbook)

    def by_push(self, *flags: str) -> float:
        return self._change(ETC, "vacnet", "config", "push", "--yes", *flags)

    def _change(self, directory: str, *words: str) -> float:
        """Edit the files in a directory, and return the seconds that a command takes to deliver them."""
        version = next(self._versions)
        files = {
            "conf.d/hello.toml": TARGET.format(version=version),
            "files/hello/hello.sh": SCRIPT.format(version=version),
        }
        for name, text in files.items():
            self._admin.write(f"{directory}/{name}", text)
        command = self._admin.command("env", f"--chdir={directory}", "LC_ALL=C.UTF-8", *words)
        began = time.monotonic()
        done = subprocess.run(
            command, input="", capture_output=True, encoding="utf-8", timeout=PATIENCE_SECONDS, check=False
        )
        seconds = time.monotonic() - began
        if done.returncode:
            raise OSError(f"{words[0]} failed: {done.stdout[-2000:]}{done.stderr[-2000:]}")
        for host in self._site.hosts:
            if {name: host.path(f"{ETC}/{name}").read_text(encoding="utf-8") for name in files} != files:
                raise OSError(f"{words[0]} did not change the files of {host.name}")
        until(lambda: self._all_use(version), SECONDS, "all factories use the new settings")
        return seconds

    def _all_use(self, version: int) -> bool:
        space = self._admin.json("space")
        is_same = not any(one["settings_differ"] for one in space["factories"])
        shares = {one["name"]: one["share"] for one in space["targets"]}
        return is_same and math.isclose(shares.get("hello", 0), version / (version + 1), rel_tol=1e-4)
