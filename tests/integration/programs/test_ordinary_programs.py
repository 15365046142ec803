"""Other people's programs, unchanged, in the sandbox of a real factory.

The host is like one of a large site: the machines' user comes from a module of NSS that is asked before the
files, has no home and no shell, and ssh's settings include a file of root's.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.engines.queues import postgresql_programs
from tests.integration.ci_runner.example import private_site
from tests.integration.examples.site import Site
from tools.space import Space
from tools.space.space import COMMAND
from tools.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.engine("bwrap"), pytest.mark.engine("programs")]

JOBS = Path(__file__).with_name("jobs")
PORT = 8000
PATIENCE_SECONDS = 600.0
HOST = """
mkdir -p host/etc/ssh/ssh_config.d host/work host/users
sed 's/^passwd:.*/passwd: extrausers files/; s/^group:.*/group: extrausers files/' /etc/nsswitch.conf \
    >host/etc/nsswitch.conf
echo 'BatchMode yes' >host/etc/ssh/ssh_config.d/site.conf
echo builder:x:4242:4242::/nonexistent:/usr/sbin/nologin >host/users/passwd
echo builder:x:4242: >host/users/group
mount -t overlay -o lowerdir=host/etc:/etc overlay /etc
mount --bind host/users /var/lib/extrausers
"""
SETTINGS = """
[targets.job]
target_share = 1
machine_model = "process"
sandbox = "bwrap"
process_user = "builder"
user_data = "{site}/job"
memory_per_processor = "2 GiB"
disk_gb_per_processor = 5
environment = {{ SITE = "{site}", PORT = "{port}", POSTGRESQL = "{postgresql}" }}
"""


@pytest.fixture
def site() -> Iterator[Site]:
    with private_site() as made:
        yield made


def _run(site: Site, name: str) -> None:
    """Run a job in a machine, and fail with its output unless all its steps succeed."""
    steps = (JOBS / f"{name}.sh").read_text()
    script = f'#!/bin/bash\nset -euo pipefail\n{steps}\necho "200 passed" >"$JOBOUTPUTS/shutdown_message"\n'
    (site.directory / "job").write_text(script)
    settings = SETTINGS.format(site=site.directory, port=PORT, postgresql=postgresql_programs())
    with Space.make(site.directory / "s", 1, processors=1, fragment=settings) as space:
        site.factories = space.members
        host = f'(cd {site.directory}; {HOST}); exec "$@"'
        space.member(1).start(("unshare", "--mount", "sh", "-ec", host, "sh", *COMMAND))
        space.wait_whole()
        until(lambda: bool(site.codes()), PATIENCE_SECONDS, "a machine ends")
        machine = site.machines()[0]
        assert machine.message == "200 passed", Path(machine.directory, "console.log").read_text()


def _serve(site: Site, folder: Path | str) -> None:
    site.serve(sys.executable, "-m", "http.server", "--directory", folder, str(PORT), port=PORT)


def _shell(site: Site, script: str) -> str:
    return subprocess.check_output(["sh", "-ec", script], cwd=site.directory, text=True)


@pytest.mark.engine("sshd")
def test_git_clones_and_pushes_over_ssh(site):
    _shell(site, "ssh-keygen -q -t ed25519 -N '' -f key; git init --quiet --bare app.git; mkdir -p /run/sshd")
    _shell(site, "cp key host_key; chmod 644 key")
    options = (f"HostKey={site.directory}/host_key", f"AuthorizedKeysFile={site.directory}/key.pub")
    options += (f"Port={PORT}", "PidFile=none", "StrictModes=no", "UsePAM=yes")
    options += ('ForceCommand=git-shell -c "$SSH_ORIGINAL_COMMAND"',)
    site.serve("/usr/sbin/sshd", "-De", "-f", "/dev/null", *(f"-o{one}" for one in options), port=PORT)
    _run(site, "git")
    assert _shell(site, "git -C app.git log --format=%ae main").startswith("builder@")


def test_maven_builds_a_program_that_finds_its_host(site):
    _serve(site, "/usr/share/maven-repo")
    _run(site, "maven")


@pytest.mark.engine("node")
def test_npm_installs_a_package_and_runs_a_script(site):
    package = {"name": "greeting", "version": "1.0.0"}
    (site.directory / "package").mkdir()
    (site.directory / "package/package.json").write_text(json.dumps(package))
    (site.directory / "package/index.js").write_text("module.exports = 'hello'")
    with tarfile.open(site.directory / "greeting.tgz", "w:gz") as archive:
        archive.add(site.directory / "package", "package")
    versions = {"1.0.0": {**package, "dist": {"tarball": f"http://127.0.0.1:{PORT}/greeting.tgz"}}}
    (site.directory / "greeting").write_text(json.dumps({"name": "greeting", "versions": versions}))
    _serve(site, site.directory)
    _run(site, "npm")


def test_pip_installs_into_a_virtual_environment(site):
    _serve(site, "/usr/share/python-wheels")
    _run(site, "pip")


def test_cargo_fetches_a_crate_and_builds(site):
    _shell(
        site,
        """git init --quiet greeting; cd greeting; mkdir src
        printf '[package]\nname = "greeting"\nversion = "1.0.0"\n' >Cargo.toml
        echo 'pub const TEXT: &str = "hello";' >src/lib.rs
        git add .; git -c user.name=test -c user.email=test@example.org commit --quiet --message first""",
    )
    site.serve("git", "daemon", "--export-all", f"--port={PORT}", f"--base-path={site.directory}", port=PORT)
    _run(site, "cargo")


@pytest.mark.engine("postgresql")
def test_a_postgresql_server_starts_and_knows_its_user(site):
    _run(site, "postgresql")


def test_chromium_renders_a_page_in_its_own_sandbox(site):
    (site.directory / "page.html").write_text("<script>document.write(`<p>${6 * 7}</p>`)</script>")
    _serve(site, site.directory)
    _run(site, "chromium")
