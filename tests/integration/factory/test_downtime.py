"""A factory that follows GOCDB: drained by an outage that is to come, wherever an admin looks."""

import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from tests.integration.factory.test_drain import PATIENCE_SECONDS, due, running, vacnet
from tests.unit.fetch.test_gocdb import SITE, document, downtime
from tools.space import settings
from tools.waiting import until

FOLLOW = '[downtime]\ngocdb_url = "http://127.0.0.1:{port}/gocdbpi/public/"\nsite = "{site}"\n'


@pytest.fixture
def start():
    """Return when the outage begins: in two to three hours."""
    return (time.time() // 3600 + 3) * 3600


@pytest.fixture
def gocdb(start):
    """Serve one outage, and return the port."""
    times = [time.strftime("%Y-%m-%d %H:%M", time.gmtime(at)) for at in (start, start + 3600)]
    answer = document(downtime(FORMATED_START_DATE=times[0], FORMATED_END_DATE=times[1]))

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Length", str(len(answer)))
            self.end_headers()
            self.wfile.write(answer)

        def log_message(self, *_words):
            """Keep the output of the tests clean."""

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


@pytest.mark.slow  # a real factory starts machines, and settings are looked at every two seconds
def test_an_outage_to_come_drains_the_host_and_machines_know_when_it_begins(make_space, gocdb, start):
    factory = make_space(1).members[0]
    factory.start()
    until(lambda: len(running(factory)) == 2, PATIENCE_SECONDS, "two machines run")
    machines = running(factory)
    settings.add(factory, "downtime", FOLLOW.format(port=gocdb, site=SITE))
    until(lambda: factory.client().drain_state().draining, PATIENCE_SECONDS, "it is drained")
    until(
        lambda: all(abs(due(machine) - start) < 5 for machine in machines), PATIENCE_SECONDS, "they are told"
    )
    for words in (["space"], ["why", "worker"], ["health"], ["undrain"]):
        done = vacnet(factory, *words, COLUMNS="200")
        assert "Cooling is replaced & all racks are off" in done.stdout + done.stderr, words
    settings.add(factory, "downtime", "# none\n")
    until(lambda: not factory.client().drain_state().draining, PATIENCE_SECONDS, "it is free again")
    names = [event.name for event in factory.client().events(limit=1000).events]
    assert [name for name in names if name.startswith("downtime")] == ["downtime.drains", "downtime.over"]
