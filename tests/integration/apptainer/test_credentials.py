"""Machines of three kinds get a proxy and a token that is renewed; without them nothing new starts."""

import subprocess
from pathlib import Path

import pytest

from tests.integration.docker.conftest import put_image
from tests.integration.docker.docker_site import socket_of_engine
from tests.integration.factory.test_drain import running, vacnet
from tests.integration.process.process_site import busybox_image
from tests.unit.fetch.certificates import write_site
from tests.unit.fetch.test_tokens import jwt
from tools.space.space import Space
from tools.waiting import until

pytestmark = [pytest.mark.engine("apptainer"), pytest.mark.engine("docker")]

PATIENCE_SECONDS = 120.0
WORK = """\
#!/bin/sh
cat >"$JOBOUTPUTS/proxy.pem" <<EOF
##user_data_option_x509_proxy##
EOF
touch "$JOBOUTPUTS/job_started"
echo x 2>/dev/null >"$BEARER_TOKEN_FILE" && echo "can be changed" >"$JOBOUTPUTS/changed"
while :; do
    cat "$BEARER_TOKEN_FILE" >"$JOBOUTPUTS/new" && mv "$JOBOUTPUTS/new" "$JOBOUTPUTS/seen"
    sleep 0.2
done
"""
TARGET = """
[targets.{name}]
target_share = 1
{model}
user_data = "{root}/work"
user_data_proxy = true
files_directory = "{root}/files"
token_file = "{root}/token"
max_machines_per_factory = 1
max_wallclock_seconds = 3600
memory_per_processor = "64 MiB"
"""


@pytest.fixture
def member(root):
    root.chmod(0o755)
    (root / "work").write_text(WORK)
    write_site(root)
    models = {
        "pr": 'machine_model = "process"',
        "sc": f'machine_model = "apptainer"\nroot_image = "{busybox_image(root)}"',
        "dc": f'machine_model = "docker"\nroot_image = "{put_image(socket_of_engine())}"',
    }
    targets = (TARGET.format(name=name, model=model, root=root) for name, model in models.items())
    engine = f'[runtimes.docker]\nsocket = "{socket_of_engine()}"\nstop_grace_seconds = 1\n'
    space = Space.make(root / "s", 1, fragment=engine + "".join(targets))
    yield space.members[0]
    space.down()


def _outputs(member, name):
    return {
        machine.target: path.read_text()
        for machine in running(member)
        if (path := Path(machine.directory, "joboutputs", name)).exists()
    }


def _renew(root, member, token):
    """Replace the site's token and wait until all machines have it."""
    (root / "token").write_text(token)
    seen = dict.fromkeys(("dc", "pr", "sc"), token)
    until(lambda: _outputs(member, "seen") == seen, PATIENCE_SECONDS, "all have the token")


@pytest.mark.slow  # three engines start, and a factory twice
def test_machines_have_a_proxy_and_the_newest_token_also_after_a_restart(member, root):
    tokens = [jwt(number=number) for number in range(3)]
    (root / "token").write_text(tokens[0])
    member.start()
    _renew(root, member, tokens[0])
    assert _outputs(member, "changed") == {}
    for proxy in _outputs(member, "proxy.pem").values():
        (root / "proxy.pem").write_text(proxy)
        words = ["openssl", "verify", "-allow_proxy_certs", "-CAfile", "ca.pem", "-untrusted", "proxy.pem"]
        assert subprocess.run([*words, "proxy.pem"], cwd=root, check=False).returncode == 0

    machines = {machine.id for machine in running(member)}
    _renew(root, member, tokens[1])
    member.kill()
    member.start()
    _renew(root, member, tokens[2])
    assert {machine.id for machine in running(member)} == machines

    _check_secrecy(member, root, tokens)
    (root / "token").write_text(jwt(-60))
    expired = f"no usable token from token_file {root}/token: the token expired on 20"
    until(lambda: expired in vacnet(member, "health").stdout, PATIENCE_SECONDS, "it is noticed")
    (root / "x509cert.pem").unlink()
    missing = f"the certificate {root}/x509cert.pem cannot be used"
    until(lambda: missing in _text(vacnet(member, "why", "pr")), PATIENCE_SECONDS, "it is noticed")
    config = ("--config", str(member.config))
    for command in (
        ("targets",),
        ("health",),
        ("events",),
        ("doctor", *config),
        ("config", "check", *config),
    ):
        done = vacnet(member, *command)
        assert missing in _text(done), command
    assert len(running(member)) == 3


def _text(done):
    """Return what a command printed, on one line."""
    return " ".join((done.stdout + done.stderr).split())


def _check_secrecy(member, root, tokens):
    """Find no token and no key in the log, the record and the support archive."""
    archive = root / "support.tar.gz"
    assert vacnet(member, "support", str(archive), "--config", str(member.config)).returncode == 0
    told = subprocess.run(["tar", "xzOf", archive], capture_output=True, check=True).stdout
    kept = b"".join(path.read_bytes() for path in member.state.glob("vacnet.db*"))
    for place in (told, kept, member.log.read_bytes()):
        assert not any(token.encode() in place for token in tokens)
        assert b"PRIVATE KEY" not in place
