"""Counting with a `query`, and logging in for it."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from tests.integration.examples.site import Site
from tests.integration.queues.brokers import PASSWORD, make_certificate
from tests.unit.brokers.postgresql_replay import Postgresql, RealServers
from tests.unit.brokers.replay import REAL, REPLAYED, Recording, check_wording
from tools.waiting import eventually
from vacnet.brokers.connections import RECONNECT_SECONDS
from vacnet.brokers.counts import Count
from vacnet.brokers.postgresql import CONNECTIONS_MAX, PATIENCE_SECONDS
from vacnet.brokers.postgresql_login import SEARCH_SECONDS

JOBS = "SELECT count(*) FROM jobs"
ENGINES = [pytest.mark.engine("postgresql"), pytest.mark.engine("pgbouncer")]


@pytest.fixture(scope="module")
def real_servers(own_network):
    with Site() as site:
        yield RealServers(site)


@pytest.fixture(params=[pytest.param(REAL, marks=ENGINES), REPLAYED])
def real(request):
    return request.getfixturevalue("real_servers") if request.param == REAL else None


@pytest.fixture
async def start(real, request, clock):
    """Return a function that starts a server with a role, as for `Postgresql`."""
    async with AsyncExitStack() as cleanup:

        async def start_one(role):
            server = Postgresql(Recording(request.node, role), real, role)
            await server.start()
            cleanup.push_async_callback(server.finish)
            return server

        yield start_one


@pytest.fixture
async def server(start):
    return await start("primary")


@pytest.fixture
def ask(queue):
    return lambda url, query=JOBS: queue(url, "postgresql", query=query)


# --- the query --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("query", "count"),
    [
        pytest.param(JOBS, Count(1), id="waiting jobs"),
        pytest.param("SELECT 3, 2", Count(3, 2), id="running jobs too"),
        pytest.param("SELECT 0, 0", Count(0, 0), id="no jobs"),
        pytest.param("SELECT 0.2::float, '3'", Count(1, 3), id="other types"),
    ],
)
async def test_the_query_gives_the_counts(server, ask, query, count):
    assert await ask(server.url, query).count() == count


@pytest.mark.parametrize(
    ("waiting", "running", "has_moved"),
    [
        pytest.param(2, 1, False, id="nothing happens"),
        pytest.param(3, 1, False, id="a job arrives"),
        pytest.param(1, 1, True, id="fewer wait"),
        pytest.param(2, 0, True, id="a job ends"),
    ],
)
async def test_a_queue_has_moved_if_fewer_wait_or_another_number_runs(
    server, ask, waiting, running, has_moved
):
    await server.sql("UPDATE counts SET waiting = 2, running = 1")
    jobs = ask(server.url, "TABLE counts")
    await jobs.count()
    await server.sql(f"UPDATE counts SET waiting = {waiting}, running = {running}")  # noqa: S608
    assert await jobs.has_moved() is has_moved


BAD_QUERIES = {
    "no table": ("SELECT count(*) FROM tasks", "queue.no-table"),
    "no grant": ("SELECT count(*) FROM private", "queue.forbidden"),
    "syntax": ("SELEKT 1", "queue.bad-query"),
    "a parameter": ("SELECT $1::int", "queue.bad-query"),
    "data in the error": ("SELECT 'private data'::text::int", "queue.bad-query"),
    "a lock": ("SELECT 1 FROM jobs FOR UPDATE", "queue.query-writes"),
    "cancelled": ("SELECT pg_cancel_backend(pg_backend_pid()), pg_sleep(9)", "queue.slow-query"),
    "no row": ("SELECT 1 WHERE false", "queue.no-number"),
    "two rows": ("VALUES (1), (2)", "queue.no-number"),
    "three columns": ("SELECT 1, 2, 3", "queue.no-number"),
    "null": ("SELECT sum(1) WHERE false", "queue.no-number"),
    "text": ("SELECT 'private data'", "queue.no-number"),
}


@pytest.mark.parametrize("case", BAD_QUERIES)
async def test_a_bad_query_is_explained_and_keeps_the_connection(server, ask, case):
    query, code = BAD_QUERIES[case]
    good = ask(server.url)
    await good.count()
    problem = await ask(server.url, query).problem()
    assert problem.code == code
    check_wording(problem)
    await good.count()
    assert server.accepted == 1


async def test_a_session_that_the_server_ends_is_not_blamed_on_the_query(server, ask):
    query = "SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(9)"
    assert await ask(server.url, query).failure() == "queue.not-understood"


async def test_the_limit_on_a_result_holds_for_each_poll_anew(server, ask, monkeypatch):
    monkeypatch.setattr("vacnet.brokers.postgresql_login.BYTES_MAX", 500)
    small = ask(server.url)
    for _ in range(5):
        await small.count()
    assert server.accepted == 1
    assert await ask(server.url, "SELECT repeat('x', 500)").failure() == "queue.too-large"


@pytest.mark.parametrize(
    ("query", "codes"),
    [
        pytest.param("SELECT count(*) FROM guarded", ["queue.rows-hidden"], id="hidden"),
        pytest.param("SELECT count(*) FROM jobs WHERE false", [], id="really empty"),
        pytest.param("SELECT count(*) + 1 FROM guarded", [], id="some jobs are seen"),
    ],
)
async def test_the_check_warns_if_row_level_security_may_hide_all_jobs(server, ask, query, codes):
    assert [one.code for one in await ask(server.url, query).findings()] == codes


# --- parameters of the address ----------------------------------------------------------------------


@pytest.mark.parametrize("role", ["primary", "transaction"], ids=["direct", "PgBouncer"])
@pytest.mark.parametrize("parameter", ["search_path=%22Mail%22", "schema=Mail"])
async def test_the_query_sees_the_schema_of_the_workers(start, ask, role, parameter):
    server = await start(role)
    assert await ask(f"{server.url}?{parameter}").waiting() == 5
    assert await ask(server.url).waiting() == 1


async def test_a_table_outside_the_schema_of_the_workers_is_still_found(server, ask):
    assert await ask(f"{server.url}?schema=Mail", "SELECT count(*) FROM counts").waiting() == 1


async def test_the_schema_is_also_found_if_the_usual_search_path_is_empty(server, ask):
    assert await ask(f"{server.url}?schema=Mail&options=-csearch_path%3D").waiting() == 5


async def test_the_check_names_the_parameters_that_are_ignored(server, ask):
    (problem,) = await ask(f"{server.url}?role=worker&pool_size=5&timezone=UTC").findings()
    assert problem.code == "queue.ignored-parameter"
    check_wording(problem)


# --- the login --------------------------------------------------------------------------------------

BAD_LOGINS = {
    "password": ("primary", "shop:wrong@PLACE/shop", "queue.wrong-password"),
    "user": ("primary", "banned@PLACE/shop", "queue.forbidden"),
    "database": ("primary", "shop:PASSWORD@PLACE/none", "queue.no-database"),
    "no connection left": ("primary", "crowded:PASSWORD@PLACE/shop", "queue.no-connections"),
    "options": ("primary", "shop:PASSWORD@PLACE/shop?options=-cunknown%3D1", "queue.bad-options"),
    "no TLS": ("primary", "shop:PASSWORD@PLACE/shop?sslmode=require", "queue.no-tls"),
    "no file": ("primary", "shop@PLACE/shop?sslmode=verify-ca&sslrootcert=/none", "queue.bad-file"),
    "no certificate": ("primary", "shop@PLACE/shop?sslcert=/dev/null", "queue.bad-file"),
    "standby": ("standby", "shop:PASSWORD@PLACE/shop", "queue.standby"),
    "PgBouncer's password": ("transaction", "shop:wrong@PLACE/shop", "queue.wrong-password"),
    "PgBouncer's database": ("transaction", "shop:PASSWORD@PLACE/none", "queue.no-database"),
    "PgBouncer in statement mode": ("statement", "shop:PASSWORD@PLACE/shop", "queue.no-transactions"),
}


@pytest.mark.parametrize("case", BAD_LOGINS)
async def test_a_refusal_is_explained(start, ask, case):
    role, address, code = BAD_LOGINS[case]
    server = await start(role)
    url = f"postgresql://{address}".replace("PLACE", server.place).replace("PASSWORD", PASSWORD)
    problem = await ask(url).problem()
    assert problem.code == code
    check_wording(problem)


async def test_a_server_that_is_down_is_explained(server, ask):
    server.stop()
    problem = await ask(server.url).problem()
    assert problem.code == "queue.unreachable"
    check_wording(problem)


async def test_a_login_with_too_many_bytes_is_ended(server, ask, monkeypatch):
    monkeypatch.setattr("vacnet.brokers.postgresql_link.BYTES_MAX", 100)
    assert await ask(server.url).failure() == "queue.too-large"


def with_hosts(*servers):
    return servers[0].url.replace(servers[0].place, ",".join(one.place for one in servers))


async def test_the_primary_among_several_hosts_is_counted(start, server, ask):
    assert await ask(with_hosts(await start("standby"), server)).waiting() == 1


async def test_the_host_that_is_down_is_named_rather_than_its_standby(start, server, ask):
    server.stop()
    assert await ask(with_hosts(await start("standby"), server)).failure() == "queue.unreachable"


async def test_a_first_host_that_hangs_is_passed_over(start, server, ask, clock):
    hung = await start("standby")
    hung.hang()
    poll = asyncio.create_task(ask(with_hosts(hung, server)).waiting())
    await eventually(lambda: hung.requests)
    clock.advance(SEARCH_SECONDS)
    assert await poll == 1


async def test_the_last_host_may_take_the_rest_of_the_time(start, server, ask, clock):
    down = await start("standby")
    down.stop()
    server.hang()
    poll = asyncio.create_task(ask(with_hosts(down, server)).waiting())
    await eventually(lambda: server.requests)
    clock.advance(SEARCH_SECONDS)
    server.resume()
    assert await poll == 1


# --- TLS --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("host", "parameters", "tls_connections"),
    [
        pytest.param("127.0.0.1", "sslmode=disable", 0, id="disable"),
        pytest.param("127.0.0.1", "", 1, id="by default"),
        pytest.param("localhost", "sslmode=require", 1, id="require checks nothing"),
        pytest.param("localhost", "sslmode=verify-ca&sslrootcert=CA", 1, id="verify-ca checks no name"),
        pytest.param("127.0.0.1", "sslmode=verify-full&sslrootcert=CA", 1, id="verify-full"),
        pytest.param("127.0.0.1", "sslrootcert=/none", 1, id="an authority that is not needed"),
    ],
)
async def test_tls_is_used_as_sslmode_says(server, ask, certificate, host, parameters, tls_connections):
    server.tls = certificate.for_server()
    url = f"{server.url}?{parameters}".replace("127.0.0.1", host).replace("=CA", f"={certificate.path}")
    await ask(url).count()
    assert server.tls_connections == tls_connections


@pytest.mark.parametrize(
    ("host", "parameters"),
    [
        pytest.param("127.0.0.1", "sslmode=verify-ca", id="unknown authority"),
        pytest.param("localhost", "sslmode=verify-full&sslrootcert=CA", id="another name"),
    ],
)
async def test_a_certificate_that_fails_the_check_is_refused(server, ask, certificate, host, parameters):
    server.tls = certificate.for_server()
    url = f"{server.url}?{parameters}".replace("127.0.0.1", host).replace("=CA", f"={certificate.path}")
    problem = await ask(url).problem()
    assert problem.code == "tls.untrusted"
    assert "sslcert" not in problem.remedy


async def test_ca_file_is_trusted_without_sslrootcert(server, ask, certificate):
    server.tls = certificate.for_server()
    jobs = ask(f"{server.url}?sslmode=verify-full")
    jobs.ca_file = str(certificate.path)
    assert await jobs.waiting() == 1


async def test_sslrootcert_replaces_the_other_authorities(server, ask, certificate, tmp_path):
    server.tls = certificate.for_server()
    other, _ = make_certificate(tmp_path)
    jobs = ask(f"{server.url}?sslmode=verify-ca&sslrootcert={other}")
    jobs.ca_file = str(certificate.path)
    assert await jobs.failure() == "tls.untrusted"


async def test_a_client_certificate_is_presented(server, ask, certificate):
    server.tls = certificate.for_server(needs_one_from_client=True)
    url = f"{server.url}?sslmode=require&sslcert={certificate.path}&sslkey={certificate.key}"
    assert await ask(url).waiting() == 1


@pytest.mark.parametrize(
    ("login", "parameters", "has_tls", "attempts"),
    [
        pytest.param("banned", "", True, 2, id="the rules refuse"),
        pytest.param("banned", "sslmode=require", True, 1, id="TLS is required"),
        pytest.param("banned", "", False, 1, id="there was no TLS"),
        pytest.param("shop:wrong", "", True, 1, id="the password is wrong"),
    ],
)
async def test_a_refused_login_is_repeated_without_tls_only_if_that_may_help(
    server, ask, certificate, login, parameters, has_tls, attempts
):
    server.tls = certificate.for_server() if has_tls else None
    await ask(f"postgresql://{login}@{server.place}/shop?{parameters}").failure()
    assert server.accepted == attempts


# --- connections ------------------------------------------------------------------------------------


async def test_targets_share_a_connection_until_the_last_one_is_gone(server, ask):
    first = ask(server.url, "SELECT 1")
    second = ask(server.url, "SELECT 2")
    await first.count()
    await second.count()
    await first.counter.close()
    await second.count()
    assert server.accepted == 1
    await second.counter.close()
    await eventually(lambda: not server.clients, "the connection is closed")


async def test_an_old_connection_is_replaced_although_targets_still_use_it(server, ask, clock):
    await ask(server.url).count()
    clock.advance(RECONNECT_SECONDS)
    await ask(server.url).count()
    assert server.accepted == 2


async def test_a_lost_connection_costs_no_count(server, ask):
    jobs = ask(server.url)
    await jobs.count()
    server.disconnect()
    assert await jobs.waiting() == 1


async def test_slow_queries_take_only_a_few_connections(server, ask, clock):
    queues = [ask(server.url) for _ in range(CONNECTIONS_MAX + 2)]
    for one in queues:
        await one.count()
    server.hang()
    polls = asyncio.gather(*(one.count() for one in queues))
    await eventually(lambda: server.held)
    clock.advance(PATIENCE_SECONDS)
    await eventually(lambda: server.held == CONNECTIONS_MAX)
    server.resume()
    await polls
    assert server.accepted == CONNECTIONS_MAX
