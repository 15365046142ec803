"""Content for `vacnet config`: all effective values, what needs a restart, and example files.

`vacnet config show` lists every key, even if no file sets it, because people want to know which value is in
effect and where it comes from. Keys and values are written as in TOML. The example files are valid, and short
enough to be read completely.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from vacnet.config.file_problems import Place
from vacnet.config.model import Target
from vacnet.config.options import FILE_SECTIONS, HOST_SETTINGS, OPTIONS, PIPE_SETTINGS, SIZES, dotted_key
from vacnet.config.program import COMMAND_OPTIONS
from vacnet.config.queue import Queue
from vacnet.config.reader import SECRET_FORMS
from vacnet.config.settings import HostDefaults
from vacnet.config.site import Settings
from vacnet.config.text import PORT_DEFAULT, format_size
from vacnet.config.values import HIDDEN, Setting
from vacnet.passwords import without_password

BUILT_IN = "built-in"

SECRET_NAME = re.compile(r"key|pass|secret|token|cred", re.IGNORECASE)
"""Values are hidden if their name matches this."""
_QUERY_VALUE = re.compile(r"([?&][^=&]*=)[^&]+")


class EffectiveValue(msgspec.Struct, frozen=True):
    """One effective value."""

    key: str
    value: str
    """The value in TOML syntax."""
    place: str
    """``file:line``, a pipe's URL, ``built-in`` or ``follows from KEY``."""


def effective(settings: Settings, targets: Iterable[Target]) -> tuple[EffectiveValue, ...]:
    """List all effective values; `targets` must include those from pipes."""
    return tuple(_rows(settings, targets))


def _rows(settings: Settings, targets: Iterable[Target]) -> Iterator[EffectiveValue]:
    for key, setting in HOST_SETTINGS.items():
        if key != "factory.overflow_after_seconds" or key in settings.places:  # 0 would be read as "at once"
            yield from _key_rows("", key, setting, _effective_value(settings, key), settings.places)
    for pipe in settings.pipes:
        own = dict.fromkeys(("vacuum_pipe_url", "target_share", *PIPE_SETTINGS))
        for key, value in ({key: getattr(pipe, key) for key in own} | dict(pipe.options)).items():
            setting = PIPE_SETTINGS.get(key) or OPTIONS[key]
            yield from _key_rows(f"pipes.{pipe.prefix}", key, setting, value, pipe.places)
    for target in targets:
        for key, option in OPTIONS.items():
            if key == "entrypoint" and target.entrypoint is None:  # `[]` would remove the image's
                continue
            is_derived = key not in target.places and option.follows in target.places
            places = {key: f"follows from {option.follows}"} if is_derived else target.places
            yield from _key_rows(f"targets.{target.name}", key, option, getattr(target, option.field), places)


def _key_rows(
    section: str, key: str, setting: Setting, value: object, places: Mapping[str, Place | str]
) -> Iterator[EffectiveValue]:
    """Yield one row for a key, or for each entry if it is a table with free names."""
    entries = value if setting.prefix and isinstance(value, Mapping) else {}
    rows = {f"{key}.{name}": _entry_text(setting, name, inner) for name, inner in entries.items()}
    for name, text in (rows or {key: toml_text(setting.key, _without_secrets(setting, value))}).items():
        yield EffectiveValue(dotted_key(section, name), text, str(places.get(name, BUILT_IN)))


def _entry_text(setting: Setting, name: str, value: object) -> str:
    has_secret_name = SECRET_NAME.search(name) and setting.key != "user_data_files"
    is_secret = has_secret_name or any(form.search(str(value)) for form in SECRET_FORMS)
    if is_secret:
        return HIDDEN
    return toml_text("", without_password(value) if isinstance(value, str) else value)


def _without_secrets(setting: Setting, value: object) -> object:
    """Hide secret values, and the query values of addresses, which may be tokens."""
    if isinstance(value, Queue):
        return value.without_secrets().as_table()
    if setting.key == "environment" and isinstance(value, Mapping):
        return dict.fromkeys(value, HIDDEN)
    if setting.key in COMMAND_OPTIONS and isinstance(value, tuple):
        return (value[0], HIDDEN) if value[1:] else value
    if not isinstance(value, str) or not value:
        return value
    if setting.check.mask:
        return setting.check.mask(value)
    return _QUERY_VALUE.sub(r"\1***", value) if value.startswith(("http://", "https://")) else value


def _effective_value(settings: Settings, key: str) -> object:
    """Return the effective value of a dotted key."""
    if key == "factory.benchmark":
        name = settings.factory.benchmark_name
        return {name: settings.factory.benchmark_per_processor} if name else {}
    return getattr(FILE_SECTIONS[key.rpartition(".")[0]].values_in(settings), HOST_SETTINGS[key].field)


def toml_text(key: str, value: object) -> str:
    if value is None:  # a table that is not set
        return "{}"
    if key in SIZES and isinstance(value, int):
        return json.dumps(format_size(value))
    if isinstance(value, Mapping):
        inner = ", ".join(f"{_key(str(name))} = {toml_text('', value[name])}" for name in value)
        return f"{{ {inner} }}" if inner else "{}"
    if isinstance(value, frozenset):
        return toml_text(key, sorted(value))
    if isinstance(value, list | tuple):
        return "[" + ", ".join(toml_text("", item) for item in value) + "]"
    return json.dumps(value, ensure_ascii=False)


def _key(name: str) -> str:
    """Format a key of an inline table. Numbers are quoted, because this is easier to read."""
    return name if name.replace("_", "").isalpha() else json.dumps(name)


# --- what needs a restart ---------------------------------------------------------------------------

NEEDS_RESTART = tuple(key for key, setting in HOST_SETTINGS.items() if setting.restart)
"""Keys that a running factory cannot change: its names, sockets and connections."""


def bracketed(key: str) -> str:
    """Format a dotted key like ``[space] listen``, which is how it appears in the file."""
    section, _, name = key.rpartition(".")
    return f"[{section}] {name}" if section else name


def restart_values(settings: Settings) -> dict[str, str]:
    """Return the values of all keys that need a restart, formatted as TOML."""
    return {key: toml_text(key, _effective_value(settings, key)) for key in NEEDS_RESTART}


def waiting_for_restart(running: Settings, edited: Settings) -> tuple[str, ...]:
    """List the changed keys that need a restart."""
    return tuple(
        key for key in NEEDS_RESTART if _effective_value(running, key) != _effective_value(edited, key)
    )


def until_restart(running: Settings, edited: Settings) -> Settings:
    """Return the edited settings, but keep the running values of keys that need a restart."""
    for key in NEEDS_RESTART:
        section = FILE_SECTIONS[key.rpartition(".")[0]]
        kept = replace(
            section.values_in(edited), **{HOST_SETTINGS[key].field: _effective_value(running, key)}
        )
        edited = kept if isinstance(kept, Settings) else replace(edited, **{section.field: kept})
    return edited


# --- example files ----------------------------------------------------------------------------------

_SETTINGS = """\
# vacnet.toml: the settings of this host's factory (vacnet's daemon).
# Put targets and other settings that all hosts share into conf.d/*.toml. Those files override this one,
# and `vacnet config push` copies them to your other hosts.
# `vacnet config check` reports errors, and `vacnet config show` lists every value that is in effect.
# Changes take effect within seconds, unless `vacnet config check` reports that they need a restart.

# The directory for the factory's database and the files of its workers. If a host runs several factories,
# each needs its own state_directory, listen address and name.
# state_directory = "/var/lib/vacnet"

[space]
# All factories that work together have the same space name, and the same key in {config}/space.key.
# List at least one of the other hosts in {config}/peers.toml.
name = "{space}"
# listen = "0.0.0.0:{port}"           # open this UDP port between your hosts; for IPv6, use "[::]:{port}"

[factory]
# The factory's name. The default is the host name.
# name = "{node}"
processors = {processors}
pin_processors = true               # each worker gets its own CPUs, so `nproc` shows its real size
memory = "auto"                     # for all workers together: the host's memory, less a reserve
memory_per_processor = "2 GiB"      # the memory that a worker gets for each of its processors
# draining = true                   # start no new workers, and let the running ones finish
# Only grid sites need these two settings, for accounting:
# benchmark = {{ HEPscore23 = 17.2 }} # the score of one processor
# site = "UKI-EXAMPLE"              # the site's name in GOCDB

# [metrics]
# listen = "0.0.0.0:{port}"           # for Prometheus; the default is 127.0.0.1, and "off" disables it

# A target is a kind of worker. This example runs a Celery worker from a Docker image while jobs are waiting.
# Save your own target as {config}/conf.d/shop.toml, for example.
# [targets.shop]
# target_share = 1                  # the target's weight when several targets compete for the hosts
# root_image = "docker://registry.example.org/shop:1.4"
# command = "celery -A shop worker --concurrency 1"   # omit this to run the image's own command
# environment_file = "shop.env"     # contains a line such as BROKER_URL=redis://redis.example.org
# queue = {{ kind = "celery", url = "${{BROKER_URL}}" }}

# Only for grid sites: a pipe is a list of targets that a virtual organisation publishes.
# [pipes.example]
# vacuum_pipe_url = "https://vo.example.org/vac/example.pipe"
# target_share = 10                 # the combined weight of the pipe's targets
# user_data_option_cvmfs_proxy = "http://squid.example.org:3128"
"""

_PEERS = """\
# peers.toml: other hosts in the space, one per line. A few are enough, because the factory learns about the
# rest from them. Edits take effect within seconds. `vacnet peers add HOST` also writes to this file.
peers = [
    # "factory1.example.org",       # the default port is {port}
    # "10.0.0.5:{port}",
    # "[2001:db8::1]:{port}",
]
"""


def example_settings(host: HostDefaults, space: str = "vac.example.org") -> str:
    """Build an initial `vacnet.toml` for a factory on this host."""
    return _SETTINGS.format(
        space=space,
        config=host.config_directory,
        node=host.node_name,
        processors=host.processors,
        port=PORT_DEFAULT,
    )


def example_peers() -> str:
    """Build an initial `peers.toml`, without any peer."""
    return _PEERS.format(port=PORT_DEFAULT)
