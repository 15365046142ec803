"""The kind `postgresql` in the settings. Real servers are in tests/integration/queues."""

import pytest

from tests import wording
from vacnet.config.postgresql_address import SslMode, ignored_parameters, parse
from vacnet.config.queue import QUEUE
from vacnet.config.values import RefusedError

SOCKETS = "/var/run/postgresql"


def queue(url="postgresql://shop@db/shop", **keys):
    return QUEUE({"kind": "postgresql", "url": url, "query": "SELECT 0", **keys})


@pytest.mark.parametrize(
    ("url", "hosts"),
    [
        ("postgres://u@db", [("db", 5432)]),
        ("postgresql+psycopg2://u@db:6432/shop?pgbouncer=true", [("db", 6432)]),
        ("postgis://u@[fd00::5]:1/shop", [("fd00::5", 1)]),
        ("postgresql://u@a:1,b/shop?target_session_attrs=read-write", [("a", 1), ("b", 5432)]),
        ("postgresql://u@/shop?host=a,fd00::5&port=1,2", [("a", 1), ("fd00::5", 2)]),
        ("postgresql+psycopg://u@/shop?host=a:1&host=b:2", [("a", 1), ("b", 2)]),
        ("postgresql://u@/shop", [(SOCKETS, 5432)]),
        ("postgresql://u@%2Frun%2Fpg:1/shop", [("/run/pg", 1)]),
        ("postgresql://u@localhost:1/shop?host=/cloudsql/a:b:c", [("/cloudsql/a:b:c", 1)]),
    ],
)
def test_the_hosts_are_found_as_the_libraries_of_workers_write_them(url, hosts):
    assert list(parse(url).hosts) == hosts


@pytest.mark.parametrize(
    ("url", "login"),
    [
        ("postgresql://u@db", ("u", "", "u")),
        ("postgresql://u%40x:a%3Fb%25@db/my%20shop", ("u@x", "a?b%", "my shop")),
        ("postgresql://u:a/b@c#d?e+[:@db/shop?sslmode=disable", ("u", "a/b@c#d?e+[:", "shop")),
        ("postgresql://db:5432?user=u@x&password=a+b=&dbname=shop", ("u@x", "a+b=", "shop")),
    ],
)
def test_the_login_is_found_even_if_the_password_is_not_encoded(url, login):
    address = parse(url)
    assert (address.user, address.password, address.database) == login


@pytest.mark.parametrize(
    ("options", "mode"),
    [
        ("", SslMode.PREFER),
        ("ssl=true", SslMode.REQUIRE),
        ("sslmode=no-verify", SslMode.REQUIRE),
        ("sslmode=require&sslrootcert=/ca.pem", SslMode.VERIFY_CA),
        ("sslrootcert=system", SslMode.VERIFY_FULL),
        ("sslmode=require&channel_binding=require", SslMode.VERIFY_FULL),
    ],
)
def test_the_connection_is_as_well_protected_as_the_address_asks(options, mode):
    assert parse(f"postgresql://u@db/shop?{options}").ssl_mode is mode


@pytest.mark.parametrize("options", ["-c%20a%3D1%20--b%3DUTC+3", "-c+a%3D1+--b%3DUTC%2B3"])
def test_the_words_of_options_are_separated_as_by_libpq_or_by_sqlalchemy(options):
    assert parse(f"postgresql://u@db/shop?options={options}").server_options == "-c a=1 --b=UTC+3"


@pytest.mark.parametrize("scheme", ["ecto", "pgsql", "psql", "timescale"])
def test_the_schemes_of_other_libraries_mean_postgresql(scheme):
    assert parse(f"{scheme}://u:p@db/shop?pool_size=10") == parse("postgresql://u:p@db/shop")


@pytest.mark.parametrize(
    ("end", "database"),
    [("?database=shop", "shop"), ("/other?database=shop", "other")],
    ids=["alone", "both"],
)
def test_the_parameter_database_counts_only_without_a_path_as_in_asyncpg(end, database):
    assert parse(f"postgresql://u@db{end}").database == database


@pytest.mark.parametrize(
    ("parameter", "path"),
    [
        pytest.param("", "", id="none"),
        pytest.param("search_path=shop", "shop", id="asyncpg"),
        pytest.param("search_path=%22%24user%22%2C+shop", '"$user", shop', id="an encoded list"),
        pytest.param("currentSchema=a,b", "a,b", id="JDBC"),
        pytest.param("schema=My-Shop", '"My-Shop"', id="Prisma"),
        pytest.param("search_path=it's", "", id="a quote"),
        pytest.param("schema=a%5C", "", id="a backslash"),
        pytest.param("search_path=a,", "", id="no list"),
    ],
)
def test_the_search_path_is_found_as_the_libraries_of_workers_write_it(parameter, path):
    assert parse(f"postgresql://u@db/shop?{parameter}").search_path == path


@pytest.mark.parametrize(
    ("parameters", "names"),
    [
        pytest.param("sslmode=require&options=-ca%3D1&schema=shop", [], id="read"),
        pytest.param("pool_size=5&connect_timeout=3&pgbouncer=true&application_name=a", [], id="harmless"),
        pytest.param("serverVersion=16&charset=utf8", [], id="Symfony"),
        pytest.param("default_query_exec_mode=exec&binary_parameters=yes", [], id="Go behind a pooler"),
        pytest.param("reaping_frequency=10&advisory_locks=false", [], id="Rails"),
        pytest.param("role=", [], id="empty"),
        pytest.param("timezone=UTC&role=worker", ["role", "timezone"], id="settings of the server"),
        pytest.param("user=u&app.tenant=7", ["app.tenant"], id="a setting of the application"),
        pytest.param("sslaccept=strict", ["sslaccept"], id="stricter TLS"),
        pytest.param("search_path=it's", ["search_path"], id="a search path that is not understood"),
    ],
)
def test_a_parameter_that_may_matter_is_not_dropped_silently(parameters, names):
    assert ignored_parameters(f"postgresql://u@db/shop?{parameters}") == names


MISTAKES = {
    "other-scheme": {"url": "mysql://u:s3cret@db/shop"},
    "keywords": {"url": "host=db password=s3cret"},
    "no-user": {"url": "postgresql://db/shop?password=s3cret"},
    "no-host": {"url": "postgresql://u:s3cret"},
    "question-mark": {"url": "postgresql://u:s3cret?a=b@db/shop"},
    "large-port": {"url": "postgresql://u:s3cret@db:65536"},
    "too-few-ports": {"url": "postgresql://u:s3cret@a,b,c?port=1,2"},
    "too-many-hosts": {"url": "postgresql://u:s3cret@a,b,c,d,e,f"},
    "sslmode": {"url": "postgresql://u@db?sslmode=s3cret"},
    "passfile": {"url": "postgresql://u@db?passfile=/root/.pgpass"},
    "hostaddr": {"url": "postgresql://u@/shop?hostaddr=192.0.2.1"},
    "no-query": {"query": " \n"},
    "variable-in-query": {"query": "SELECT count(*) FROM jobs WHERE queue = '${QUEUE}'"},
}


@pytest.mark.parametrize("case", MISTAKES)
def test_a_mistake_is_refused_without_showing_the_password(case):
    with pytest.raises(RefusedError) as caught:
        queue(**MISTAKES[case])
    assert "s3cret" not in caught.value.why
    wording.check(caught.value.why)


def test_a_query_keeps_its_lines_and_dollar_signs():
    query = "SELECT count(*)\n\tFROM jobs WHERE name = $$a$$ OR name = $b$c$b$ OR args @? '$.b'"
    assert not queue(query=query).has_variables
    assert queue("${URL}", query=query).expanded({"URL": "postgres://u@db", "b": "x"}).query == query


def test_the_password_is_hidden_and_known_as_a_secret():
    written = queue("postgresql+psycopg2://u:s3cret@db/shop?sslpassword=other")
    assert written.without_secrets().url == "postgresql+psycopg2://***@db/shop?sslpassword=***"
    assert written.secrets() == {"s3cret", "other"}


def test_the_password_of_a_user_with_an_at_sign_is_known_as_a_secret():
    assert queue("postgresql://shop@example.org:s3cret@db:5432/shop").secrets() == {"s3cret"}
