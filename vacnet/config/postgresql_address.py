"""Parses the address of a PostgreSQL database, as libpq and the libraries of workers write it.

It may come from a secret variable, so messages quote none of its values.
"""

import enum
import re
from collections.abc import Mapping
from urllib.parse import unquote

import msgspec

from vacnet.config.values import RefusedError

HOSTS_MAX = 5
_PORT_MAX = 65_535
_USUAL_PORT = "5432"
_USUAL_SOCKETS = "/var/run/postgresql"
_SCHEMES = "postgres|postgresql|postgis|pgsql|psql|ecto|timescale"
_URL = re.compile(rf"(?:{_SCHEMES})(?:\+\w+)?://(.*?)(?:\?(\w+=.*)?)?", re.IGNORECASE)
_HOST = re.compile(r"(?:\[(?P<ipv6>[^\]]+)\]|(?P<name>[^:\[\]]*))(?::(?P<port>[^:]*))?")
_PLUS_FOR_SPACE = re.compile(r"(?<=-c)\+|\+(?=-)")
"""SQLAlchemy and Node write a space as a plus. For libpq, a plus in a value is itself."""
_SCHEMA = r'(?:[\w$-]+|"[\w$ .-]+")'
_SEARCH_PATH = re.compile(rf" *{_SCHEMA}(?: *, *{_SCHEMA})* *")
"""Admits nothing that would end a string in SQL."""
_SCHEMA_PARAMETERS = {"search_path": "{}", "currentSchema": "{}", "schema": '"{}"'}
"""Those of asyncpg and pgx, of JDBC, and of Prisma, which takes one name as it is written."""
_READ = re.compile(
    r"host|port|user|password|dbname|database|options|channel_binding|ssl(mode|rootcert|cert|key|password)?"
)
_OF_WORKERS = re.compile(
    r"""
    \w*timeout | \w*pool\w* | \w*cache\w* | \w*keepalive\w* | \w*application_?name | (client_)?encoding
    | connection_limit | conn_\w+ | queue_(target|interval) | pgbouncer | prepare\w* | reconnect
    | target_session_attrs | load_balance_hosts | uselibpqcompat | charset | serverVersion
    | default_query_exec_mode | binary_parameters | reaping_frequency | advisory_locks
    """,
    re.VERBOSE | re.IGNORECASE,
)
"""These tune the workers' connections. They change neither what a query sees nor who can read it."""
_MALFORMED = "url has no valid host and port (in a password, encode ? and % as %3F and %25)"


class SslMode(enum.StrEnum):
    """The values of libpq's `sslmode`."""

    DISABLE = "disable"
    ALLOW = "allow"
    PREFER = "prefer"
    REQUIRE = "require"
    VERIFY_CA = "verify-ca"
    VERIFY_FULL = "verify-full"

    @property
    def needs_tls(self) -> bool:
        return self not in {SslMode.DISABLE, SslMode.ALLOW, SslMode.PREFER}


_SSL_MODES = {
    **{mode.value: mode for mode in SslMode},
    **dict.fromkeys(("true", "1", "no-verify"), SslMode.REQUIRE),
    **dict.fromkeys(("false", "0"), SslMode.DISABLE),
}


class Address(msgspec.Struct, frozen=True, kw_only=True):
    """All that is needed to log in."""

    hosts: tuple[tuple[str, int], ...]
    """Each with its port. One that begins with a slash is the directory of a Unix socket."""
    user: str
    password: str
    database: str
    server_options: str
    """Such as `-c search_path=shop`."""
    search_path: str
    """The schemas in which workers look for tables, as a list in SQL without single quotes."""
    ssl_mode: SslMode
    root_certificate: str
    certificate: str
    key: str
    key_password: str


def parse(url: str) -> Address:
    """Leave out the `ignored_parameters`; raises `RefusedError`."""
    start, pairs = _split(url)
    # A password that is filled in from a variable is not encoded, so it may contain @ and /.
    login, _, place = start.rpartition("@")
    user, _, password = login.partition(":")
    hosts, _, database = place.partition("/")
    options = {name: value for name, value in pairs if value}
    if unread := {"hostaddr", "service", "passfile", "sslcrl", "sslcrldir"} & options.keys():
        raise RefusedError(f"{min(unread)} in url is not supported")
    listed = ",".join(value for name, value in pairs if name == "host")  # SQLAlchemy repeats it
    parsed_hosts = _parse_hosts(hosts, listed, options.get("port", ""))
    if not (user := options.get("user", unquote(user))):
        raise RefusedError("url must name a user, as in postgresql://USER:PASSWORD@HOST/DATABASE")
    root_certificate = options.get("sslrootcert", "")
    return Address(
        hosts=parsed_hosts,
        user=user,
        password=options.get("password", unquote(password)),
        database=options.get("dbname", unquote(database)) or options.get("database", user),
        server_options=_PLUS_FOR_SPACE.sub(" ", options.get("options", "")),
        search_path=",".join(filter(None, (_schemas(name, value) for name, value in options.items()))),
        ssl_mode=_parse_ssl_mode(options),
        root_certificate="" if root_certificate == "system" else root_certificate,
        certificate=options.get("sslcert", ""),
        key=options.get("sslkey", ""),
        key_password=options.get("sslpassword", ""),
    )


def ignored_parameters(url: str) -> list[str]:
    """Return the names of those that `parse` leaves out, although they may matter for a count."""
    _, pairs = _split(url)
    return sorted(
        {
            name
            for name, value in pairs
            if value and not (_READ.fullmatch(name) or _OF_WORKERS.fullmatch(name) or _schemas(name, value))
        }
    )


def _split(url: str) -> tuple[str, list[tuple[str, str]]]:
    """Return what is between the scheme and the parameters, and their names and values."""
    found = _URL.fullmatch(url.strip())
    if found is None:
        raise RefusedError(
            "url must begin with postgresql:// or postgres:// (other databases need a work_command)"
        )
    parameters = (pair.partition("=") for pair in (found[2] or "").split("&"))
    return found[1], [(unquote(name), unquote(value)) for name, _, value in parameters]


def _schemas(name: str, value: str) -> str:
    """Return the search path that a parameter sets; empty if it sets none, or one that is not understood."""
    path = _SCHEMA_PARAMETERS.get(name, "").format(value.replace("+", " "))
    return path if _SEARCH_PATH.fullmatch(path) else ""


def _parse_hosts(before_path: str, in_parameter: str, ports: str) -> tuple[tuple[str, int], ...]:
    """The parameters `host` and `port` take precedence."""
    hosts = [_split_host(one) for one in before_path.split(",")]
    if in_parameter:
        usual_port = hosts[0][1]
        hosts = [_split_parameter(one, usual_port) for one in in_parameter.split(",")]
    if len(hosts) > HOSTS_MAX:
        raise RefusedError(f"url must not list more than {HOSTS_MAX} hosts")
    numbers = ports.split(",") if "," in ports else [ports or port for _, port in hosts]
    numbers = [number or _USUAL_PORT for number in numbers]
    are_valid = all(re.fullmatch(r"[0-9]{1,5}", one) and 0 < int(one) <= _PORT_MAX for one in numbers)
    if len(numbers) != len(hosts) or not are_valid:
        raise RefusedError(_MALFORMED)
    return tuple((host or _USUAL_SOCKETS, int(port)) for (host, _), port in zip(hosts, numbers, strict=True))


def _split_host(text: str) -> tuple[str, str]:
    found = _HOST.fullmatch(text)
    if found is None:
        raise RefusedError(_MALFORMED)
    return unquote(found["ipv6"] or found["name"]), found["port"] or ""


def _split_parameter(text: str, usual_port: str) -> tuple[str, str]:
    """Here an IPv6 address needs no brackets, and a directory may contain colons."""
    is_bare = text.startswith("/") or (text.count(":") > 1 and not text.startswith("["))
    host, port = (text, "") if is_bare else _split_host(text)
    return host, port or usual_port


def _parse_ssl_mode(options: Mapping[str, str]) -> SslMode:
    mode = _SSL_MODES.get(options.get("sslmode", options.get("ssl", SslMode.PREFER)).lower())
    if mode is None:
        raise RefusedError(f"sslmode in url must be one of {', '.join(SslMode)}")
    if options.get("sslrootcert") == "system":
        return SslMode.VERIFY_FULL
    if mode is SslMode.REQUIRE and "sslrootcert" in options:  # as in libpq
        return SslMode.VERIFY_CA
    # The client has no channel binding. Checking the certificate guards against the same attack.
    is_bound = options.get("channel_binding") == "require"
    return SslMode.VERIFY_FULL if is_bound and mode is not SslMode.VERIFY_CA else mode
