"""The manual's recipes for reboots and for messages work as written, on three hosts with systemd."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from tests.integration.deploy.celery_site import MARKS, SECONDS, bare_hosts
from tests.integration.pages.blocks import ROOT, Block, blocks_of
from tools.waiting import until

pytestmark = [*MARKS, pytest.mark.timeout(1800)]
WELL = "vacnet health --space"
SERVERS = """
import asyncore, http.server, json, os, smtpd, threading

def keep(file, text):
    with open(file, "a") as received:
        print(json.dumps(text.decode()), file=received)

class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        text = self.rfile.read(int(self.headers["Content-Length"]))
        is_down = os.path.exists("/run/down")
        keep("/root/refused" if is_down else "/root/hooks", text)
        self.send_response(503 if is_down else 200)
        self.end_headers()

class Relay(smtpd.SMTPServer):
    def process_message(self, peer, sender, recipients, text, **options):
        keep("/root/mails", text)

Relay(("0.0.0.0", 25), None)
threading.Thread(target=asyncore.loop).start()
http.server.HTTPServer(("", 80), Hook).serve_forever()
"""
OFTEN = "[Timer]\nOnCalendar=*:*:0/5\n"


@pytest.fixture(scope="module")
def whole_site(package):
    with bare_hosts(3, package) as made:
        made.set_up(3, processors=2)
        yield made


@pytest.fixture
def site(whole_site):
    """All hosts are up and well, whatever the test before has done."""
    for host in whole_site.hosts.all:
        if host.is_off:
            host.boot()
        host.shell("systemctl disable --now vacnet-watch.timer || true; systemctl start vacnet")
        host.shell("rm -rf /var/lib/vacnet-watch; vacnet undrain")
    for host in whole_site.hosts.all:
        host.wait_for(WELL, "3 of 3")
    return whole_site


def recipe(page, section):
    return [block for block in blocks_of(ROOT / "docs" / page) if block.section == section]


def reboot_all(site, variables="", stays_away=None):
    """Run the recipe, and be the hosts' firmware. Return how it ended, and the hosts that shut down."""
    script, command = recipe("operating/maintenance.md", "Reboot all hosts")
    site.admin.do(script)
    shut_down = []
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(site.admin.run, f"{variables} {command.text}")

        def has_ended():
            for host in site.hosts.all[1:]:
                if host.is_off and host not in shut_down:
                    shut_down.append(host)
                    if host is not stays_away:
                        host.boot()
            return running.done()

        until(has_ended, SECONDS, "the script has ended")
    return running.result(), shut_down


def drain_reason(host):
    return json.loads(host.shell("curl -s --unix-socket /run/vacnet/control.sock http://x/v1/drain"))[
        "reason"
    ]


def test_all_hosts_reboot_in_turn_and_no_job_is_lost(site, record_property):
    hosts = site.hosts.all

    def all_hosts_work(jobs):
        return {job.host[:5] for job in jobs} == {host.name for host in hosts}

    site.start_flow(12)
    site.next_jobs(all_hosts_work, "all hosts work")
    done, shut_down = reboot_all(site)
    assert shut_down == hosts[1:], done.stdout
    until(lambda: site.admin.is_off, SECONDS, "the script's own host shuts down")
    site.admin.boot()
    site.next_jobs(all_hosts_work, "all hosts work again")
    site.hosts.second.wait_for(WELL, "3 of 3")
    record_property("told", f"{site.end_flow()} jobs ended once while all hosts rebooted")


def test_the_reboots_stop_at_a_host_that_stays_away(site):
    first, second, third = site.hosts.all
    done, shut_down = reboot_all(site, "PATIENCE=20", stays_away=second)
    assert (done.returncode, shut_down) == (1, [second])
    assert second.name in done.stdout.splitlines()[-1]
    assert [drain_reason(host) for host in (first, third)] == ["", ""]


def test_the_reboots_keep_an_earlier_drain(site):
    site.hosts.second.shell("vacnet drain --reason 'new memory'")
    done, shut_down = reboot_all(site)
    assert (done.returncode, shut_down) == (1, [])
    assert drain_reason(site.hosts.second) == "new memory"


@pytest.fixture
def servers(site):
    """The third host, as the chat server and the mail relay."""
    host = site.hosts.all[2]
    host.do(Block(SERVERS, "/root/servers.py"))
    host.shell("truncate --size 0 hooks refused mails; systemd-run --unit servers python3 /root/servers.py")
    host.wait_for("ss --listening --tcp --numeric", ":80 ")
    yield host
    host.shell("systemctl stop servers; rm -f /run/down")


def watch_from(host, by):
    watch, webhook, mail, *rest = recipe("operating/monitoring.md", "A mail or webhook when health changes")
    send = {"webhook": webhook, "mail": mail}[by]
    text = send.text.replace("https://chat.", "http://vac03.").replace("//mail.", "//vac03.")
    host.do(Block(OFTEN, "/etc/systemd/system/vacnet-watch.timer.d/often.conf"))
    for block in (watch, replace(send, text=text), *rest):
        host.do(block)
    wait_for_checks(host)


def wait_for_checks(host):
    """Wait until the timer has run two whole checks more."""
    starts = set()

    def has_checked():
        starts.add(host.shell("systemctl show --property ExecMainStartTimestampMonotonic vacnet-watch"))
        return len(starts) > 3

    until(has_checked, 180, "the timer has run three times")


def received(servers, file, count=0):
    def lines():
        return (servers.root / "root" / file).read_text().split("\n")[:-1]

    until(lambda: len(lines()) >= count, 180, f"{count} {file} have come")
    return [json.loads(line) for line in lines()]


def statuses(messages):
    return [re.search(r"vacnet (\w+), seen by", message)[1] for message in messages]


def test_each_change_of_health_is_sent_once_also_after_sending_has_failed(site, servers):
    first, second, _ = site.hosts.all
    watch_from(first, "webhook")
    second.shell("""vacnet drain --reason 'new "memory" $(id)'""")
    (message,) = received(servers, "hooks", 1)
    assert 'new "memory" $(id)' in json.loads(message)["text"]
    wait_for_checks(first)
    assert statuses(received(servers, "hooks")) == ["WARNING"]

    servers.shell("touch /run/down")
    second.shell("vacnet undrain")
    received(servers, "refused", 1)
    first.shell("systemctl stop vacnet")
    wait_for_checks(first)
    servers.shell("rm /run/down")
    wait_for_checks(first)
    assert statuses(received(servers, "hooks")) == ["WARNING", "OK", "CRITICAL"]


def test_the_death_of_a_watching_host_comes_by_mail_from_the_other(site, servers):
    first, second, _ = site.hosts.all
    for host in (first, second):
        watch_from(host, "mail")
    first.power_off()
    (mail,) = received(servers, "mails", 1)
    head, _, body = mail.partition("\n\n")
    assert f"Subject: vacnet WARNING, seen by {second.name}" in head
    assert first.name in body
