"""Three factories send mail with the manual's command, although the first of them dies."""

import email
import email.policy
import re
import tomllib

import pytest

from tests.integration.factory.test_drain import vacnet
from tests.integration.pages.blocks import ROOT
from tests.integration.queues.brokers import PASSWORD, Redis
from tools.space.space import Space, free_ports
from tools.waiting import until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.engine("redis"),
    pytest.mark.engine("mail"),
    pytest.mark.timeout(1200),
]

PATIENCE_SECONDS = 300
SERVER = ("/usr/bin/python3", "-m", "aiosmtpd")
FROM_A_JOB = "text-from-a-job"
PILOT = f"""#!/bin/sh
if [ -e "$1" ]; then echo "700 {FROM_A_JOB}" >"$JOBOUTPUTS/shutdown_message"; exit; fi
: >"$JOBOUTPUTS/job_started"
sleep 20
echo "200 done" >"$JOBOUTPUTS/shutdown_message"
"""
FAILING = """
[runtimes.process]
sandbox = "none"

[targets.pilot]
target_share = 1
machine_model = "process"
user_data = "{pilot}"
proof = "job_started"
backoff_seconds = 2
backoff_max_seconds = 10
max_machines_running = 2
memory_per_processor = "16 MiB"
"""
QUEUE = """
[targets.{kind}]
target_share = 1
machine_model = "process"
command = "/bin/sleep 600"
queue = {{ kind = "{kind}", url = "{url}" }}
"""


class Mails:
    """A mail server on loopback, and the manual's setting that sends to it."""

    def __init__(self, site):
        (port,) = free_ports(1)
        self._box = site.directory / "mails"
        handler = ("-c", "aiosmtpd.handlers.Mailbox", self._box)
        site.serve(*SERVER, "-n", "-l", f"127.0.0.1:{port}", *handler, port=port)
        example = re.search(
            r"```toml\n(.*?)```", (ROOT / "docs/operating/monitoring.md").read_text(), re.DOTALL
        )
        self.setting = example[1].replace("mail.example.org", f"127.0.0.1:{port}")
        assert f"127.0.0.1:{port}" in tomllib.loads(self.setting)["factory"]["alert_command"]

    def all(self):
        files = sorted(self._box.glob("new/*"), key=lambda file: file.stat().st_mtime)
        mails = (email.message_from_bytes(file.read_bytes(), policy=email.policy.default) for file in files)
        found = [(mail["Subject"], mail.get_body().get_content()) for mail in mails]
        assert all(subject == body.splitlines()[0] for subject, body in found)
        return [body for _, body in found]

    def about(self, kind, words):
        return [
            mail for mail in self.all() if re.search(rf"^{kind}: .*{re.escape(words)}", mail, re.MULTILINE)
        ]

    def wait(self, kind, words):
        until(lambda: bool(self.about(kind, words)), PATIENCE_SECONDS, f"a mail says {kind}: {words}")


def test_each_fault_and_its_end_come_once_or_twice_although_the_first_sender_dies(site, record_property):
    mails = Mails(site)
    redis = Redis(site)
    broken, pilot = site.directory / "broken", site.directory / "pilot"
    broken.touch()
    pilot.write_text(PILOT.replace("$1", str(broken)))
    queues = "".join(QUEUE.format(kind=kind, url=redis.url) for kind in ("rq", "celery"))
    settings = mails.setting + FAILING.format(pilot=pilot) + queues
    space = site.cleanup.enter_context(Space.make(site.directory / "s", 3, fragment=settings))
    space.start()
    first, second, _ = space.members
    dead_redis = f"Redis at 127.0.0.1:{redis.port} does not answer"
    faults = (dead_redis, "pilot: ", f"{first.name} is unreachable")

    redis.stop()
    mails.wait("Problem", dead_redis)
    assert f"Sent by {first.name}" in mails.all()[0]
    for options in ((), ("--space",)):
        line = vacnet(second, "health", *options).stdout
        assert line.count("Redis at") == 1, line
    first.kill()
    for words in faults:
        mails.wait("Problem", words)
    redis.start()
    broken.unlink()
    first.start()
    for words in faults:
        mails.wait("Over", words)

    record_property("told", "\n".join(mails.all()))
    counts = {
        (kind, words): len(mails.about(kind, words)) for kind in ("Problem", "Over") for words in faults
    }
    assert set(counts.values()) <= {1, 2}, counts
    assert [mail for mail in mails.all() if PASSWORD in mail or FROM_A_JOB in mail] == []
