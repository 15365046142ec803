"""Counting with a `query` on real PostgreSQL servers."""

import asyncio
import os
import signal
import socket
import subprocess

import pytest

from tests import wording
from tests.integration.examples.site import Site
from tests.integration.queues.asking import uncounted
from tests.integration.queues.brokers import PASSWORD
from tests.integration.queues.postgresql_server import Postgresql
from tools.space.space import free_ports
from vacnet.brokers.counts import JOBS_MAX, Count
from vacnet.brokers.postgresql import CONNECTIONS_MAX
from vacnet.cli.checks.queues import QueueChecks

pytestmark = [pytest.mark.slow, pytest.mark.engine("postgresql")]
JOBS = """
    CREATE TABLE jobs (state text);
    INSERT INTO jobs VALUES ('waiting'), ('waiting'), ('waiting'), ('running'), ('running'), ('done');
    GRANT ALL ON jobs TO shop;
    CREATE TABLE private ();
    CREATE SCHEMA other AUTHORIZATION shop CREATE TABLE jobs (state text);
"""
QUERY = """
    SELECT count(*) FILTER (WHERE state = $$waiting$$),  -- a comment
           count(*) FILTER (WHERE state = 'running')
    FROM jobs;
"""
COUNT = Count(3, 2)


def with_jobs(site):
    server = Postgresql(site)
    server.sql(JOBS)
    return server


@pytest.fixture(scope="module")
def server(own_network):
    """One for all tests that leave it as it is."""
    with Site() as site:
        yield with_jobs(site)


@pytest.fixture
def ask(asker):
    return lambda url, query=QUERY: asker("postgresql", url, query=query)


@pytest.mark.parametrize(
    ("query", "count"),
    [
        (QUERY, COUNT),
        ("SELECT sum(1::bigint) FROM jobs", Count(6)),
        ("SELECT 0.2::float, '3'", Count(1, 3)),
        ("SELECT 1e30", Count(JOBS_MAX)),
    ],
)
async def test_the_query_gives_the_counts(server, ask, query, count):
    assert await ask(server.url, query).count() == count


async def test_a_queue_has_moved_if_fewer_jobs_wait(server, ask):
    server.sql("CREATE TABLE moving AS SELECT 2 AS jobs; GRANT SELECT ON moving TO shop")
    queue = ask(server.url, "TABLE moving")
    assert [await queue.count(), await queue.count()] == [Count(2), Count(2)]
    server.sql("UPDATE moving SET jobs = 1")
    assert await queue.count() == Count(1, has_moved=True)


async def test_the_check_warns_if_row_level_security_may_hide_the_jobs(server, ask):
    server.sql("CREATE TABLE guarded AS SELECT 1; ALTER TABLE guarded ENABLE ROW LEVEL SECURITY")
    server.sql("GRANT SELECT ON guarded TO shop")
    hidden = ask(server.url, "SELECT count(*) FROM guarded")
    empty = ask(server.url, "SELECT count(*) FROM other.jobs")
    ((_, warning),) = await QueueChecks("").check(hidden.target)
    assert (warning.code, await QueueChecks("").check(empty.target)) == ("queue.rows-hidden", [])
    wording.check(warning)


async def test_an_empty_queue_is_no_reason_to_search_for_similar_ones(server, ask):
    assert await uncounted(ask(server.url, "SELECT 0")) == []


async def test_a_socket_and_the_options_of_the_server_are_taken_from_the_address(server, ask):
    url = f"postgresql+psycopg://shop@/shop?host={server.directory}&port={server.port}&sslmode=require"
    assert await ask(url).count() == COUNT
    assert await ask(f"{server.url}?options=-c%20search_path%3Dother").count() == Count(0, 0)


BAD_QUERIES = {
    "no-table": ("SELECT count(*) FROM tasks", "queue.no-table"),
    "no-column": ("SELECT count(status) FROM jobs", "queue.bad-query"),
    "no-grant": ("SELECT count(*) FROM private", "queue.forbidden"),
    "syntax": ("SELEKT 1", "queue.bad-query"),
    "parameter": ("SELECT $1::int", "queue.bad-query"),
    "data-in-error": (f"SELECT '{PASSWORD}'::text::int", "queue.bad-query"),
    "write": ("WITH gone AS (DELETE FROM jobs RETURNING 1) SELECT count(*) FROM gone", "queue.query-writes"),
    "lock": ("SELECT 1 FROM jobs FOR UPDATE", "queue.query-writes"),
    "two-statements": ("COMMIT; DELETE FROM jobs", "queue.bad-query"),
    "commit-inside": ("DO $$ BEGIN COMMIT; DELETE FROM jobs; END $$", "queue.bad-query"),
    "no-row": ("SELECT 1 WHERE false", "queue.no-number"),
    "rows": ("SELECT count(*) FROM jobs GROUP BY state", "queue.no-number"),
    "columns": ("SELECT 1, 2, 3", "queue.no-number"),
    "null": ("SELECT sum(1) WHERE false", "queue.no-number"),
    "text": (f"SELECT '{PASSWORD}'", "queue.no-number"),
    "negative": ("SELECT -1", "queue.no-number"),
    "endless": ("SELECT generate_series(1, 1e12)", "queue.too-large"),
    "huge-error": ("SELECT repeat('x', 1000000)::int", "queue.too-large"),
    "slow": ("SELECT 1 FROM pg_sleep(600)", "queue.slow-query"),
}


@pytest.mark.parametrize("case", BAD_QUERIES)
async def test_a_bad_query_is_explained_and_changes_nothing(server, ask, case):
    query, code = BAD_QUERIES[case]
    problem = await ask(server.url, query).problem()
    assert problem.code == code
    wording.check(str(problem))
    assert await ask(server.url).count() == COUNT


BAD_ADDRESSES = {
    "password": (f"shop:{PASSWORD}x@PLACE/shop", "queue.wrong-password"),
    "database": (f"shop:{PASSWORD}@PLACE/{PASSWORD}", "queue.no-database"),
    "no-tls": (f"shop:{PASSWORD}@PLACE/shop?sslmode=require", "queue.no-tls"),
    "no-file": (f"shop:{PASSWORD}@PLACE/shop?sslmode=verify-ca&sslrootcert=/none", "queue.bad-file"),
    "option-name": (f"shop:{PASSWORD}@PLACE/shop?options=-c%20unknown%3D1", "queue.bad-options"),
    "option-value": (f"shop:{PASSWORD}@PLACE/shop?options=-c%20work_mem%3D{PASSWORD}", "queue.bad-options"),
    "option-syntax": (f"shop:{PASSWORD}@PLACE/shop?options=search_path%3Dother", "queue.bad-options"),
    "port": (f"shop:{PASSWORD}@127.0.0.1:1/shop", "queue.unreachable"),
}


@pytest.mark.parametrize("case", BAD_ADDRESSES)
async def test_a_bad_address_is_explained(server, ask, case):
    address, code = BAD_ADDRESSES[case]
    problem = await ask(f"postgresql://{address.replace('PLACE', server.place)}").problem()
    assert problem.code == code
    wording.check(str(problem))


async def test_the_variables_and_files_of_the_factorys_user_are_not_used(server, ask, monkeypatch, tmp_path):
    (tmp_path / ".pgpass").touch(0o600)
    (tmp_path / ".pgpass").write_text(f"*:*:*:*:{PASSWORD}")
    variables = {"HOME": str(tmp_path), "PGPASSFILE": str(tmp_path / ".pgpass"), "PGPASSWORD": PASSWORD}
    variables |= dict.fromkeys(("PGSSLMODE", "PGSSLNEGOTIATION", "PGTARGETSESSIONATTRS", "PGGSSLIB"), "x")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert await ask(f"postgresql://shop@{server.place}/shop").failure() == "queue.wrong-password"
    assert await ask(server.url).count() == COUNT


async def test_many_targets_share_few_connections_which_end_with_the_last_target(server, ask):
    queues = [ask(server.url, f"SELECT {number}") for number in range(256)]
    assert await asyncio.gather(*(one.count() for one in queues)) == list(map(Count, range(256)))
    sessions = server.sessions()
    assert 1 <= len(sessions) <= CONNECTIONS_MAX
    assert await ask(server.url, "SELEKT").failure() == "queue.bad-query"
    for one in queues[1:]:
        await one.counter.close()
    assert await queues[0].count() == Count(0)
    assert server.sessions() == sessions
    await queues[0].counter.close()
    await asyncio.to_thread(server.site.wait, lambda: not server.sessions(), "the connections end")


async def test_a_slow_query_does_not_hold_up_another_target(server, ask):
    slow = asyncio.create_task(ask(server.url, "SELECT 1 FROM pg_sleep(600)").failure())
    sleeps = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    await asyncio.to_thread(server.site.wait, lambda: server.sql(sleeps), "the slow query runs")
    assert await ask(server.url).count() == COUNT
    assert not slow.done()
    assert await slow == "queue.slow-query"


async def test_a_connection_that_has_gone_silent_is_replaced_within_the_poll(server, ask):
    queue = ask(server.url, "SELECT pg_backend_pid()")
    session = (await queue.count()).waiting
    os.kill(session, signal.SIGSTOP)
    try:
        assert (await queue.count()).waiting != session
    finally:
        os.kill(session, signal.SIGCONT)


async def test_counting_goes_on_after_a_restart(site, ask):
    server = with_jobs(site)
    queue = ask(server.url)
    assert await queue.count() == COUNT
    server.stop()
    server.start()
    assert await queue.count() == COUNT
    server.stop()
    assert await queue.failure() == "queue.unreachable"
    server.start()
    assert await queue.count() == COUNT


async def test_the_primary_among_several_hosts_is_counted_also_after_a_promotion(site, ask):
    primary = with_jobs(site)
    standby = Postgresql(site, standby_of=primary)
    problem = await ask(standby.url).problem()
    assert problem.code == "queue.standby"
    wording.check(str(problem))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        hosts = f"127.0.0.1:{silent.getsockname()[1]},{standby.place},{primary.place}"
        queue = ask(primary.url.replace(primary.place, hosts), "SELECT inet_server_port()")
        assert (await queue.count()).waiting == primary.port
        primary.stop()
        assert await queue.failure() == "queue.timeout"
        standby.sql("SELECT pg_promote()")
        assert (await queue.count()).waiting == standby.port


async def test_tls_is_used_and_checked_as_sslmode_says(site, ask):
    server = Postgresql(site)
    certificate, _ = server.offer_tls()

    def tls(options, host="127.0.0.1"):
        query = "SELECT ssl::int FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
        return ask(f"{server.url.replace('127.0.0.1', host)}?{options}", query)

    assert await tls("sslmode=disable").count() == Count(0)
    for options in ("", "sslmode=require", f"sslmode=verify-full&sslrootcert={certificate}"):
        assert await tls(options).count() == Count(1)
    assert await tls(f"sslmode=verify-ca&sslrootcert={certificate}", "localhost").count() == Count(1)
    assert (
        await tls(f"sslmode=verify-full&sslrootcert={certificate}", "localhost").failure() == "tls.untrusted"
    )
    by_ca_file = tls("sslmode=verify-full")
    assert await by_ca_file.failure() == "tls.untrusted"
    by_ca_file.ca_file = str(certificate)
    assert await by_ca_file.count() == Count(1)
    assert await ask(server.url, "SELECT repeat('x', 1000000)").failure() == "queue.too-large"


async def test_the_servers_rules_decide_on_tls_and_client_certificates(site, ask):
    server = with_jobs(site)
    server.admit("hostnossl all all 127.0.0.1/32 md5")
    server.offer_tls()
    queue = ask(server.url)
    assert await queue.count() == COUNT
    assert await ask(f"{server.url}?sslmode=require").failure() == "queue.forbidden"
    server.admit("hostssl all all 127.0.0.1/32 md5 clientcert=verify-ca")
    certificate, key = server.offer_tls()
    assert await queue.failure() == "queue.forbidden"
    assert await ask(f"{server.url}?sslcert={certificate}&sslkey={key}").count() == COUNT


@pytest.mark.engine("pgbouncer")
async def test_pgbouncer_passes_the_session_on_as_it_was(site, server, ask):
    (port,), settings, users = free_ports(1), site.directory / "pgbouncer.ini", site.directory / "users"
    users.write_text(f'"shop" "{PASSWORD}"\n')
    settings.write_text(
        f"[databases]\nshop = host=127.0.0.1 port={server.port}\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        f"auth_type = scram-sha-256\nauth_file = {users}\npool_mode = transaction\ndefault_pool_size = 1\n"
    )
    site.serve("/usr/sbin/pgbouncer", settings, port=port, user="nobody")
    url = server.url.replace(server.place, f"127.0.0.1:{port}")
    queues = ask(url), ask(url.replace("127.0.0.1", "localhost"))
    assert [await one.count() for one in queues * 3] == [COUNT] * 6
    state = "SELECT current_setting('statement_timeout'), current_setting('transaction_read_only'), count(*)"
    psql = [server.programs / "psql", "-XAt", "-c", f"{state} FROM pg_prepared_statements", url]
    assert await asyncio.to_thread(subprocess.check_output, psql) == b"0|off|0\n"
    assert await ask(url.replace(PASSWORD, "wrong")).failure() == "queue.wrong-password"
    assert await ask(f"{url}x").failure() == "queue.no-database"
    assert await ask(f"{url}?options=-c%20work_mem%3D1MB").failure() == "queue.bad-options"
