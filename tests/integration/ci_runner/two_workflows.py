"""Two workflows with Docker run at once on a real Gitea, and leave nothing. It fails if anything differs.

    python3 -m tests.integration.ci_runner.two_workflows VACNET CONFIG FOLDER [--slow-gitea]

Run it as root, in a network name space of its own or in a guest, beside a factory with two processors and
the settings in CONFIG. FOLDER must be one that jobs can read, with `layers` from `job_images.make_layers`.
A guest needs `GITEA`'s folder, `ACT`, docker-registry and `SOURCES`. This uses only the standard library.

`--slow-gitea` follows the page's advice for a slow Gitea. On an emulated processor, handing out a job can
take over ten seconds.
"""

from __future__ import annotations

import http.server
import json
import shutil
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from tests.engines.act import ACT
from tests.integration.ci_runner import job_images
from tests.integration.ci_runner.gitea_server import Gitea
from tools import waiting

SOURCES = ("tests/engines", "tests/integration/ci_runner", "tools/waiting.py")
"""What this program imports from the checkout."""
PATIENCE_SECONDS = 1500.0
"""Enough for an emulated processor."""
ADDRESS = "192.0.2.1"
"""Of the servers, because machines cannot reach the host's loopback."""
REGISTRY_PORT, MEETING_PORT = 5000, 8000
NAMES = ("red", "blue")
WORKFLOW = """\
on: workflow_dispatch
jobs:
  build:
    runs-on: vacnet
    container: ci/job
    defaults: {run: {shell: sh}}
    services:
      database: {image: ci/service, ports: ["5432:5432"], env: {OWNER: NAME}}
    steps:
      - name: check out
        run: git clone -q http://job:${{ secrets.GITHUB_TOKEN }}@ADDRESS:3000/$GITHUB_REPOSITORY .
      - name: build
        run: docker build -q -t built .
      - name: wait for the other workflow
        run: wget -q -O - http://ADDRESS:8000/
      - name: report
        run: |
          echo "SAW container $(test -e /.dockerenv && test ! -e /usr/bin/python3 && cat name)"
          echo "SAW service $(wget -q -O - http://database:5432/owner)"
          echo "SAW port $(docker run --rm --network host ci/base wget -q -O - http://127.0.0.1:5432/owner)"
          echo "SAW image $(docker run --rm built cat /copy)"
"""
DOCKERFILE = f"FROM {ADDRESS}:{REGISTRY_PORT}/ci/base\nCOPY name /\nRUN cp /name /copy\n"
_REGISTRY = "{version: 0.1, storage: {filesystem: {rootdirectory: HOME}}, http: {addr: ':5000'}}"


class Host:
    """The factory as its admin sees it, and the servers beside it."""

    def __init__(self, vacnet: str, config: Path, directory: Path, cleanup: ExitStack) -> None:
        self.vacnet, self.config, self.directory, self.cleanup = vacnet, config, directory, cleanup

    def ask(self, *words: str | Path) -> Any:
        return json.loads(subprocess.check_output([self.vacnet, *words, "--config", self.config, "--json"]))

    def has_logged(self, event: str) -> bool:
        return bool(
            subprocess.check_output([self.vacnet, "events", event, "--config", self.config, "--json"])
        )

    def machines(self) -> list[dict[str, Any]]:
        return self.ask("machines", "--ended", "100")["machines"]

    def serve(self, *words: str | Path, port: int, **options: Any) -> None:
        with (self.directory / f"{port}.log").open("ab") as log:
            server = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options)
        self.cleanup.enter_context(server)
        self.cleanup.callback(server.kill)  # after SIGTERM, Gitea may never exit

        def listens() -> bool:
            assert server.poll() is None, (self.directory / f"{port}.log").read_text()
            with socket.socket() as client:
                return client.connect_ex(("127.0.0.1", port)) == 0

        until(listens, f"{words[0]} listens")

    def install_example(self, gitea: Gitea, *, slow_gitea: bool) -> None:
        """Do what the page says, but edit the files before the factory sees them."""
        draft, token = self.directory / "draft", self.directory / "forge.token"
        program = self.directory / "gitea-runner"
        stand_in = Path(__file__).with_name("runner_stand_in").read_text()
        program.write_text(stand_in.replace('ACT = ""', f'ACT = "{ACT}"'))
        program.chmod(0o755)
        token.touch(mode=0o600)
        token.write_text(gitea.token)
        self.ask("config", "example", "ci-runner/docker", "--to", draft)
        of_forge = {
            "https://forge.example.org": gitea.url,
            f"{self.config}/forge.token": str(token),
            "/var/lib/vacnet-ci-runner": str(self.directory / "numbers"),
        }
        of_target = {
            "/opt/runner/gitea-runner": str(program),
            "# registry_mirror": "registry_mirror",
            "mirror.example.org": ADDRESS,
            "gitea/runner-images:ubuntu-latest": "ci/base",
            'patience = "30"': 'patience = "300"',
            "work_seconds = 5 ": "work_seconds = 60",  # asking would keep an emulated processor busy
        }
        _edit(draft / "files/ci-runner/forge.ini", of_forge)
        if slow_gitea:
            _edit(draft / "files/ci-runner/runner", {"FETCH_SECONDS = 5 ": "FETCH_SECONDS = 60 "})
        _edit(draft / "conf.d/ci-runner-docker.toml", of_target)
        for folder in ("files", "conf.d"):
            shutil.copytree(draft / folder, self.config / folder, dirs_exist_ok=True)


class Meeting(http.server.ThreadingHTTPServer):
    """Answers the jobs when both have asked, and we have looked at them."""

    def __init__(self) -> None:
        super().__init__((ADDRESS, MEETING_PORT), _Attendee)
        self.present: list[object] = []
        self.is_complete, self.is_over = threading.Event(), threading.Event()


class _Attendee(http.server.BaseHTTPRequestHandler):
    server: Meeting

    def do_GET(self) -> None:
        self.server.present.append(self)
        if len(self.server.present) == len(NAMES):
            self.server.is_complete.set()
        self.server.is_over.wait()
        self.send_response(200)
        self.end_headers()


def _edit(file: Path, changes: dict[str, str]) -> None:
    text = file.read_text()
    for old, new in changes.items():
        assert old in text, old
        text = text.replace(old, new)
    file.write_text(text)


def until(condition: Callable[[], object], what: str, seconds: float = PATIENCE_SECONDS) -> None:
    began = time.monotonic()
    waiting.until(condition, seconds, what, poll_seconds=1)
    print(f"waited {time.monotonic() - began:.0f} s until {what}")


def _of_processes(name: str) -> dict[int, str]:
    """Return a file of each process in /proc."""
    found = {}
    for file in Path("/proc").glob(f"[0-9]*/{name}"):
        with suppress(OSError):  # it has just ended
            found[int(file.parent.name)] = file.read_text(errors="replace")
    return found


def _traces(machines: list[Path]) -> dict[str, set[str]]:
    """Return what exists of the machines with these directories."""
    ours = tuple(str(one) for one in machines)
    mounts = _of_processes("mountinfo")
    named = [*_of_processes("cmdline").items(), *mounts.items()]
    for link in Path("/proc").glob("[0-9]*/fd/[12]"):  # helpers outside the sandbox write their logs there
        with suppress(OSError):  # it has just ended
            named.append((int(link.parts[2]), str(link.readlink())))
    pids = {pid for pid, text in named if any(one in text for one in ours)}
    stats = {pid: text.rpartition(")") for pid, text in _of_processes("stat").items()}
    while children := {pid for pid, stat in stats.items() if int(stat[2].split()[1]) in pids} - pids:
        pids |= children
    lines = {line for text in mounts.values() for line in text.splitlines()}
    groups = {text for pid, text in _of_processes("cgroup").items() if pid in pids}
    names = {name for text in groups for name in text.split() if any(one.name in name for one in machines)}
    return {
        "processes": {f"{stats[pid][0]})" for pid in pids & set(stats)},
        "mounts": {line for line in lines if any(one in line for one in ours)},
        "stores of layers": {str(path) for one in machines for path in one.rglob("layerdb")},
        "cgroups": {str(path) for name in names for path in _cgroup_folders(name.rpartition(":")[2])},
    }


def _cgroup_folders(name: str) -> list[Path]:
    top = Path("/sys/fs/cgroup")
    return [path for tree in (top, *top.iterdir()) if (path := Path(f"{tree}{name}")).is_dir()]


def start_servers(host: Host) -> tuple[Gitea, Meeting]:
    subprocess.run(["ip", "address", "replace", f"{ADDRESS}/32", "dev", "lo"], check=True)
    settings = host.directory / "registry.yml"
    settings.write_text(_REGISTRY.replace("HOME", str(host.directory / "registry")))
    host.serve("docker-registry", "serve", settings, port=REGISTRY_PORT)
    job_images.push(host.directory / "layers", f"http://{ADDRESS}:{REGISTRY_PORT}")
    meeting = host.cleanup.enter_context(Meeting())
    threading.Thread(target=meeting.serve_forever, daemon=True).start()
    host.cleanup.callback(meeting.shutdown)
    host.cleanup.callback(meeting.is_over.set)
    return Gitea(host, ADDRESS), meeting


def play(host: Host, *, slow_gitea: bool) -> None:
    gitea, meeting = start_servers(host)
    for name in NAMES:
        gitea.call("POST", "/orgs/team/repos", {"name": name, "auto_init": True, "private": True})
        gitea.commit(f"team/{name}", "name", f"{name}\n")
        gitea.commit(f"team/{name}", "Dockerfile", DOCKERFILE)
        gitea.dispatch(f"team/{name}", WORKFLOW.replace("NAME", name).replace("ADDRESS", ADDRESS))
    host.install_example(gitea, slow_gitea=slow_gitea)
    began = time.monotonic()

    def have_met() -> bool:
        if meeting.is_complete.wait(120):  # looking at the machines slows an emulated guest
            return True
        ended = [one["message"] for one in host.machines() if one["outcome"]]
        assert not ended, "\n".join([*ended, *(_log(gitea, name) for name in NAMES)])
        return False

    until(have_met, "both jobs run")
    directories = [Path(one["directory"]) for one in host.machines()]
    during = _traces(directories)
    meeting.is_over.set()
    assert all(during.values()), during
    for program in ("(dockerd)", "(slirp4netns)", "(httpd)", "(act)"):
        assert sum(program in one for one in during["processes"]) >= len(NAMES), (
            program,
            during["processes"],
        )

    until(lambda: not gitea.count("in_progress"), "the jobs end")
    until(lambda: all(one["outcome"] for one in host.machines()), "the machines end")
    print(f"both jobs were done {time.monotonic() - began:.0f} s after the example was installed")
    for name in NAMES:
        log = _log(gitea, name)
        seen = [line.partition("| SAW ")[2] for line in log.splitlines() if "| SAW " in line]
        assert seen == [f"{what} {name}" for what in ("container", "service", "port", "image")], log
    assert gitea.count("success") == len(NAMES)
    codes = [one["message"][:3] for one in host.machines()]
    if slow_gitea and host.has_logged("queues.bad"):  # without a count, machines probe for work
        codes = [code for code in codes if code != "300"]
    assert codes == ["200"] * len(NAMES)

    until(lambda: not any((host.directory / "numbers").iterdir()), "the epilogs have run")
    assert gitea.registrations() == 0
    with suppress(TimeoutError):  # the next line says what is left
        until(lambda: not any(_traces(directories).values()), "nothing is left", seconds=120)
    assert not any((left := _traces(directories)).values()), left
    assert not during["processes"] & {
        f"{text.rpartition(')')[0]})" for text in _of_processes("stat").values()
    }
    assert not [path for path in during["cgroups"] if Path(path).exists()]
    print("gone:", ", ".join(f"{len(found)} {what}" for what, found in during.items()))


def _log(gitea: Gitea, name: str) -> str:
    try:
        return "\n".join(gitea.log(NAMES.index(name) + 1, f"team/{name}"))
    except OSError as error:
        return f"{name} has no log: {error}"


if __name__ == "__main__":
    with ExitStack() as stack:
        here = Host(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]), stack)
        play(here, slow_gitea="--slow-gitea" in sys.argv[4:])
