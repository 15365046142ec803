"""`queue`: which queue of a target the factory counts, and where it is.

Any text in the table may come from a secret variable, so messages quote none.
"""

import enum
import re
from collections.abc import Mapping
from urllib.parse import parse_qsl, unquote, urlencode, urlsplit

import msgspec
from msgspec.structs import asdict, replace

from vacnet.config import postgresql_address, values
from vacnet.config.libraries.kinds import LIBRARIES, QueueKind
from vacnet.config.libraries.library import NO_LIBRARY, Library
from vacnet.config.values import Check, RefusedError, RefusedPartError
from vacnet.config.variables import expand

NAMES_MAX = 64
NAME_BYTES_MAX = 250
_HIDDEN = "***"
_LONE_LOGIN = r"://([^:/@]+)@"
"""A user for most libraries, and a password for some."""
_ALTERNATIVE = re.compile(r";\s*(?=[a-z+]+://)")


class Service(enum.StrEnum):
    """What a server speaks, by its usual scheme."""

    REDIS = "redis"
    AMQP = "amqp"
    POSTGRESQL = "postgresql"
    HTTP = "http"


_SENTINEL_KEYS = ("master_name", "sentinel_user", "sentinel_password", "sentinel_tls")
"""All kinds on Redis have them."""


class _Rules(msgspec.Struct, frozen=True):
    services: tuple[Service, ...]
    keys: tuple[str, ...]
    """Besides `kind`, `url` and those for Sentinel."""

    @property
    def all_keys(self) -> tuple[str, ...]:
        return ("kind", "url", *self.keys, *(_SENTINEL_KEYS if Service.REDIS in self.services else ()))


def _rules_of(library: Library) -> _Rules:
    if library.runs_on_rabbitmq:
        return _Rules((Service.REDIS, Service.AMQP), (*library.keys, "management_url"))
    return _Rules((Service.REDIS,), library.keys)


_RULES = {
    **{kind: _rules_of(library) for kind, library in LIBRARIES.items()},
    QueueKind.LIST: _Rules((Service.REDIS,), ("name",)),
    QueueKind.RABBITMQ: _Rules((Service.AMQP,), ("name", "management_url")),
    QueueKind.POSTGRESQL: _Rules((Service.POSTGRESQL,), ("query",)),
    QueueKind.HTTP: _Rules((Service.HTTP,), ("waiting", "running", "token")),
}
USUAL_NAMES = tuple(sorted({library.usual_name for library in LIBRARIES.values()} - {""}))


class Queue(msgspec.Struct, frozen=True, kw_only=True):
    """The validated value of a target's `queue`."""

    kind: QueueKind
    url: str
    name: tuple[str, ...] = ()
    prefix: str = ""
    """What the keys in Redis begin with, if the application has changed that."""
    sep: str = ""
    """What stands between the name and the priority in its keys, if the application has changed that."""
    master_name: str = ""
    """The name by which the Sentinels in `url` know the master."""
    sentinel_user: str = ""
    sentinel_password: str = ""
    sentinel_tls: bool = False
    """How to reach the Sentinels themselves. As in Celery, the login and TLS in `url` are the master's."""
    management_url: str = ""
    """RabbitMQ's HTTP API, which alone knows what workers hold and have taken."""
    waiting: str = ""
    running: str = ""
    """Where the two counts are in the JSON, in JMESPath."""
    token: str = ""
    query: str = ""
    """SQL that returns the counts. It has no variables, because SQL has its own uses for `$`."""

    @property
    def library(self) -> Library:
        return LIBRARIES.get(self.kind, NO_LIBRARY)

    def as_table(self) -> dict[str, object]:
        """Return the keys that are set."""
        return {key: value for key, value in asdict(self).items() if value}

    @property
    def has_variables(self) -> bool:
        return "$" in str(replace(self, query="").as_table())

    def expanded(self, variables: Mapping[str, str]) -> "Queue":
        """Fill in the variables; raises `VariableError`."""
        written = asdict(self).items()
        texts = {
            key: expand(text, variables) for key, text in written if type(text) is str and key != "query"
        }
        return replace(self, name=tuple(expand(name, variables) for name in self.name), **texts)

    def names(self) -> tuple[str, ...]:
        """Return each queue once. As for `celery worker -Q`, commas separate them too.

        Raises:
            RefusedError: there are none, or too many.
        """
        names = dict.fromkeys(one.strip() for name in self.name for one in name.split(",") if one.strip())
        if not 0 < len(names) <= NAMES_MAX or any(len(name.encode()) > NAME_BYTES_MAX for name in names):
            raise RefusedError(f"name must list 1 to {NAMES_MAX} queues, of up to {NAME_BYTES_MAX} bytes")
        return tuple(names)

    def servers(self) -> tuple["Server", ...]:
        """Parse `url`, which may list alternatives with semicolons, as in Celery; raises `RefusedError`."""
        if self.kind is QueueKind.POSTGRESQL:
            return (_postgresql_server(self.url),)
        servers = tuple(map(self._as_library, _parse_servers("url", self.url, _RULES[self.kind].services)))
        if any(_scheme(one.url) == _SENTINEL for one in servers):
            return (self._master(servers),)
        if key := next((key for key in _SENTINEL_KEYS if getattr(self, key)), None):
            raise RefusedError(f"{key} needs a url that begins with sentinel://")
        return servers

    def _as_library(self, server: "Server") -> "Server":
        """Apply what only this kind's library reads into an address."""
        if self.library.ssl_options_enable_tls and server.service is Service.REDIS and not server.socket:
            return replace(server, has_tls=server.has_tls or bool(server.tls_options))
        if self.library.lone_login_is_password and not server.password and re.search(_LONE_LOGIN, server.url):
            return replace(server, user="", password=server.user)
        return server

    def _master(self, listed: tuple["Server", ...]) -> "Server":
        """Return the one server behind the Sentinels. As in Celery, the first address says how to log in."""
        if any(_scheme(one.url) != _SENTINEL for one in listed):
            raise RefusedError("if one address in url begins with sentinel://, all must")
        if not self.master_name:
            raise RefusedError(
                "sentinel:// needs master_name, the name by which the Sentinels know the master"
            )
        keys = {key: getattr(self, key) for key in _SENTINEL_KEYS}
        addresses = tuple((one.host, one.port) for one in listed)
        # What is appended to a variable ends up in the last address.
        tls = {key: value for one in reversed(listed) for key, value in one.tls_options}
        return replace(
            listed[0],
            url=f"{self.url}#{urlencode(keys)}",
            has_tls=bool(tls),
            options=tls,
            sentinels=Sentinels(addresses, *keys.values()),
        )

    @property
    def is_on_rabbitmq(self) -> bool:
        return self.servers()[0].service is Service.AMQP

    def management_of(self, broker: "Server") -> "Server":
        """Return the management API for one of `servers`; raises `RefusedError`."""
        apis = _parse_servers("management_url", self.management_url, (Service.HTTP,))
        brokers = self.servers()
        if len(apis) not in {1, len(brokers)}:
            raise RefusedError("management_url must have one address, or one for each address in url")
        return apis[brokers.index(broker)] if len(apis) > 1 else apis[0]

    def without_secrets(self) -> "Queue":
        """Hide the token, the Sentinels' password, and the credentials and query values of addresses."""
        url, management_url = (
            re.sub(r"([?&][^=&]*=)[^&]+", rf"\1{_HIDDEN}", _without_credentials(text))
            for text in (self.url, self.management_url)
        )
        hidden = {"token": self.token and _HIDDEN, "sentinel_password": self.sentinel_password and _HIDDEN}
        return replace(self, url=url, management_url=management_url, **hidden)

    def secrets(self) -> set[str]:
        """Return the passwords and the token that are written in the table itself."""
        found = [
            one
            for url in (*_ALTERNATIVE.split(self.url), *_ALTERNATIVE.split(self.management_url))
            for form in (r"://[^:/]*:(.*)@", r"[?&]\w*(?:password|token|key|secret)=([^&]*)")
            for one in re.findall(form, url)
        ]
        found += re.findall(_LONE_LOGIN, self.url) if self.library.lone_login_is_password else ()
        found += (self.token, self.sentinel_password)
        written = {one for one in found if not re.fullmatch(r"|\$\w+|\$\{\w+\}", one)}
        return written | set(map(unquote, written))


def _without_credentials(url: str) -> str:
    start, at, rest = url.rpartition("@")
    scheme = re.match(r"[a-z][a-z0-9+]*://", start)
    # After a `?`, the `@` may as well be in the middle of a query value.
    return f"{scheme[0] if scheme else ''}{_HIDDEN}@{_HIDDEN if '?' in start else rest}" if at else url


# --- addresses --------------------------------------------------------------------------------------

_SOCKETS = ("unix", "redis+socket", "valkey+socket")
_SENTINEL = "sentinel"
_SCHEMES = {
    **dict.fromkeys(("redis", "valkey", *_SOCKETS), (Service.REDIS, 6379, False)),
    **dict.fromkeys(("rediss", "valkeys"), (Service.REDIS, 6379, True)),
    _SENTINEL: (Service.REDIS, 26379, False),
    **dict.fromkeys(("amqp", "pyamqp", "librabbitmq"), (Service.AMQP, 5672, False)),
    "amqps": (Service.AMQP, 5671, True),
    "http": (Service.HTTP, 80, False),
    "https": (Service.HTTP, 443, True),
}
"""The service, its usual port, and whether it has TLS."""


class Sentinels(msgspec.Struct, frozen=True):
    """The servers that know where a master is."""

    addresses: tuple[tuple[str, int], ...]
    master_name: str
    user: str
    password: str
    has_tls: bool


class Server(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed address."""

    url: str
    """Tells it from all others, so for a master it also has the keys for Sentinel."""
    service: Service
    has_tls: bool
    host: str
    port: int
    socket: str
    """The path of a Unix socket, which replaces host and port."""
    user: str
    password: str
    database: str
    """The number of a database in Redis, or a virtual host of RabbitMQ."""
    options: Mapping[str, str]
    sentinels: Sentinels | None = None
    """If there are any, they replace host and port."""

    @property
    def tls_options(self) -> frozenset[tuple[str, str]]:
        return frozenset(one for one in self.options.items() if one[0].startswith("ssl_"))

    @property
    def login(self) -> tuple[object, ...]:
        """Is equal for addresses that can share a connection, whatever their databases."""
        place = self.sentinels or self.socket or (self.host, self.port)
        return place, self.user, self.password, self.has_tls, self.tls_options


def _usual_schemes(service: Service) -> tuple[str, ...]:
    return (service, f"{service}s", *([_SENTINEL] if service is Service.REDIS else []))


def _scheme(url: str) -> str:
    return url.partition("://")[0].lower() if "://" in url else ""


def _parse_servers(key: str, urls: str, services: tuple[Service, ...]) -> tuple[Server, ...]:
    return tuple(parse_server(key, url, services) for url in _ALTERNATIVE.split(urls.strip().rstrip(";")))


def _postgresql_server(url: str) -> Server:
    """Return the first host of the address. The client chooses among all of them."""
    address = postgresql_address.parse(url)
    host, port = address.hosts[0]
    return Server(
        url=url,
        service=Service.POSTGRESQL,
        has_tls=address.ssl_mode.needs_tls,
        host=host,
        port=port,
        socket="",
        user=address.user,
        password=address.password,
        database=address.database,
        options={},
    )


def parse_server(key: str, url: str, services: tuple[Service, ...]) -> Server:
    """Parse an address as the workers' libraries do; raises `RefusedError`."""
    scheme = _scheme(url)
    if scheme not in _SCHEMES or _SCHEMES[scheme][0] not in services:
        *others, last = (f"{one}://" for service in services for one in _usual_schemes(service))
        why = f"{key} must begin with {', '.join(others)} or {last}"
        is_other_broker = key == "url" and scheme and scheme not in _SCHEMES
        raise RefusedError(f"{why} (for any other broker, use work_command)" if is_other_broker else why)
    service, port, has_tls = _SCHEMES[scheme]
    malformed = f"{key} has no valid host and port (in a password, encode / ? # [ ] as %2F %3F %23 %5B %5D)"
    try:
        parts = urlsplit(url)
        port = parts.port or port
    except ValueError:
        raise RefusedError(malformed) from None
    socket = unquote(parts.path) if scheme in _SOCKETS else ""
    if service is not Service.HTTP and not socket and "@" in url and "@" not in parts.netloc:
        raise RefusedError(malformed)
    options = dict(parse_qsl(parts.query))
    database = "" if socket else unquote(parts.path[1:])
    if service is Service.REDIS:
        database = options.get("db") or options.get("virtual_host") or database.strip("/") or "0"
        if not re.fullmatch(r"[0-9]{1,9}", database):
            raise RefusedError(f"{key} must specify the database as a number, such as /0")
    return Server(
        url=url,
        service=service,
        has_tls=has_tls,
        host=parts.hostname or "localhost",
        port=port,
        socket=socket,
        user=unquote(parts.username or "") or options.get("username", ""),
        password=unquote(parts.password or "") or options.get("password", ""),
        database=database or "/",
        options=options,
    )


# --- the table --------------------------------------------------------------------------------------

_KIND = values.choice(QueueKind)
_TEXT = values.line()
_CHECKS = {
    "query": values.lines(16_384),
    "sentinel_tls": values.accept("true or false", lambda value: isinstance(value, bool)),
}
"""For the keys that are not one line of text."""


def _convert(table: object) -> Queue | None:
    if table == {}:  # undoes `[defaults]`
        return None
    if not isinstance(table, Mapping):
        raise RefusedError(', such as { kind = "celery", url = "redis://HOST" }')
    if "kind" not in table:
        raise RefusedError(f": it needs a kind, {_KIND.expected}")
    if not _KIND.accepts(table["kind"]):
        raise RefusedPartError("item", table["kind"], _KIND.expected)
    kind = QueueKind(table["kind"])
    known = _RULES[kind].all_keys
    for key, value in table.items():
        if key not in known:
            raise RefusedPartError("name", key, f"a key of the kind {kind} ({', '.join(known)})")
        check = _CHECKS.get(key, _TEXT)
        if not all(map(check.accepts, value if key == "name" and isinstance(value, list) else [value])):
            raise RefusedPartError("value", key, check.expected)
    name = table.get("name", LIBRARIES.get(kind, NO_LIBRARY).usual_name or [])
    queue = Queue(**{"url": "", **table, "kind": kind, "name": (name,) if type(name) is str else tuple(name)})
    queue = replace(queue, query=queue.query.replace("\r\n", "\n"))
    try:
        _check_what_is_written(queue)
    except RefusedError as error:
        raise RefusedError(f": {error.why}") from None
    return queue


def _check_what_is_written(queue: Queue) -> None:
    """Check all that has no variables. The rest is checked when it is used."""
    if "$" not in queue.url:
        queue.servers()
    if queue.management_url and "$" not in queue.management_url:
        _parse_servers("management_url", queue.management_url, (Service.HTTP,))
    if "name" in _RULES[queue.kind].keys:
        queue.names()
    if queue.kind is QueueKind.POSTGRESQL and not queue.query.strip():
        raise RefusedError("it needs a query, such as SELECT count(*) FROM jobs")
    if re.search(r"\$\{[A-Za-z_]", queue.query):  # between quotes, it would silently match no job
        raise RefusedError("variables are not filled into query, so write the value in place of ${NAME}")


QUEUE = values.secret(Check("a valid queue", _convert)).called(
    f'a table such as `{{ kind = "celery", url = "${{BROKER_URL}}" }}`; `kind` is {_KIND.summary}'
)
