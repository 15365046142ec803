"""Settings directories that stand for hosts. The command and the far ends are real; only ssh is left out."""

import json
import os
import re
import stat
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

from tests import wording
from vacnet.api.client import Client, ClientError
from vacnet.cli.app import FactoryOptions
from vacnet.cli.push import course, run
from vacnet.exits import Exit
from vacnet.host.pushes import read_push
from vacnet.site.hosts import Host, Site
from vacnet.site.push import site_hosts
from vacnet.site.push import steps as push_steps
from vacnet.site.push.contents import Contents
from vacnet.site.push.far.end import FarEnd
from vacnet.site.push.far.messages import decode_request, encode
from vacnet.site.push.plan import Planner
from vacnet.site.push.steps import Steps

MAIN = """state_directory = "{config}-state"
[control]
socket = "/nonexistent/control.sock"
[space]
name = "example.org"
[factory]
name = "{name}"
[runtimes.process]
process_user = "nobody"
"""
APP = '[targets.app]\nmachine_model = "process"\nuser_data = "run.sh"\ntarget_share = {}\n'


def write(path: Path, text: str, mode: int = 0o644) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def set_version(config: Path, number: int) -> None:
    write(config / "conf.d/app.toml", APP.format(number))
    write(config / "files/app/run.sh", f"#!/bin/sh\necho {number}\n", 0o755)


def version(config: Path) -> int:
    """Return the version that a host has, which must be the same in both folders."""
    in_settings = (config / "conf.d/app.toml").read_text().split()[-1]
    assert (config / "files/app/run.sh").read_text().split()[-1] == in_settings
    return int(in_settings)


def listing(config: Path) -> dict[str, tuple[int, object]]:
    """Return what a reader finds in both folders."""
    found = {}
    for folder in ("conf.d", "files"):
        for directory, folders, files in os.walk(f"{config}/{folder}/"):
            for path in (Path(directory, name) for name in (*folders, *files)):
                mode = path.lstat().st_mode
                is_file, is_link = stat.S_ISREG(mode), stat.S_ISLNK(mode)
                content = path.read_bytes() if is_file else path.readlink() if is_link else None
                found[str(path.relative_to(config))] = mode, content
    return found


def check_wording(done):
    said = done.stdout + done.stderr
    wording.check(said, hide=re.findall(r"\d{4}-\d\d-\d\d \d\d:\d\d|(?<=\d-)[0-9a-f]{12}", said))


class _Pipes:
    def __init__(self, site, name):
        self._site, self._name, self._far_end = site, name, FarEnd(site.directory / name)

    def send(self, data, seconds):
        request = decode_request(data)
        self._site.before_request(self._name, request)
        self._reply = encode(self._far_end.answer(request))

    def line(self, seconds, limit):
        return self._reply

    def close(self):
        pass


class PushSite:
    """Hosts with version 1, as `tar` would have left them."""

    def __init__(self, directory: Path, vacnet, monkeypatch, count: int = 3, *, checks_starts: bool = False):
        self.directory, self._vacnet = directory, vacnet
        self.hosts = [directory / f"wn{number}" for number in range(1, count + 1)]
        self.down: set[Path] = set()
        self.may_be_away: set[Path] = set()
        self.live: set[Path] = set()
        """Those whose factories are live when a command begins."""
        self.before_request = lambda _name, _request: None
        self.logins = 0
        self.client = Client("/nonexistent/control.sock")
        for config in self.hosts:
            write(config / "vacnet.toml", MAIN.format(config=config, name=config.name))
            write(config / "space.key", f"member {bytes(range(32)).hex()}\n", 0o600)
            set_version(config, 1)
        monkeypatch.setattr(course, "find_site", self.find_site)
        monkeypatch.setattr(run, "host_problems", lambda _loaded: ())  # it would try ports and engines
        monkeypatch.setattr(site_hosts, "log_in", self._log_in)
        if not checks_starts:  # it takes a second on each host
            monkeypatch.setattr(push_steps, "is_checked", lambda _plan: False)
        monkeypatch.setenv("SUDO_USER", "alice")

    def find_site(self, names, options, _via=None):
        others = [one.name for one in self.hosts if one != options.config]
        return Site(
            own=Host(name=options.config.name, itself=True, is_trusted=True, state="live"),
            others=tuple(
                Host(
                    name=name,
                    ssh=name,
                    factory=name,
                    state="live" if self.directory / name in self.live else "unknown",
                    is_trusted=True,
                    is_named=bool(names),
                    may_be_away=self.directory / name in self.may_be_away,
                )
                for name in names or others
            ),
            config=options.config,
            client=self.client,
            is_cloud=False,
            excluded=frozenset(),
            peers=(),
            listens=(),
        )

    def let_gossip_say(self, state):
        """Let all other hosts be live at first, and in this state when a command asks again."""
        self.live = set(self.hosts[1:])
        peers = [SimpleNamespace(factory=one.name, state=state, heard_seconds=0) for one in self.live]
        self.client.peers = lambda: SimpleNamespace(peers=peers)

    def _log_in(self, _site, host, _program, **_):
        self.logins += 1
        if self.directory / host.name in self.down:
            raise ClientError("ssh.failed", f"ssh to {host.name} failed", exit_code=Exit.NO_DAEMON)
        return _Pipes(self, host.name)

    def run(self, *words, on: Path | None = None):
        return self._vacnet("config", "push", *words, "--config", on or self.hosts[0])

    def push(self, *words, on: Path | None = None) -> dict[str, str]:
        """Push without being asked, and return the code of each host's problem."""
        done = self.run("--yes", "--json", *words, on=on)
        assert done.stdout, done.stderr
        self.result = json.loads(done.stdout)
        codes = {one["factory"]: one["problem"]["code"] for one in self.result["hosts"] if one["problem"]}
        assert (done.returncode == 0) == (not codes)
        return codes

    def deploy(self, number: int, *words, on: Path | None = None) -> dict[str, str]:
        set_version(on or self.hosts[0], number)
        return self.push(*words, on=on)

    @contextmanager
    def staged(self, config: Path):
        """Yield the steps of a push from a host, at the point where all hosts have checked it."""
        hosts = site_hosts.SiteHosts(self.find_site((), FactoryOptions(config=config)))
        with closing(hosts), closing(Contents()) as contents:
            steps = Steps(
                Planner(hosts.own, hosts.others, contents, "", force=False).plan(undo=False), contents
            )
            assert steps.stage()
            yield steps

    def kept(self, config: Path) -> Path:
        return Path(next(one["kept"] for one in self.result["hosts"] if one["factory"] == config.name))

    def versions(self) -> list[int]:
        return list(map(version, self.hosts))

    def generations(self) -> list[int]:
        return [push.generation if (push := read_push(one)) else 0 for one in self.hosts]
