"""Builders for the objects that tests of many rooms need."""

import tomllib

from msgspec.structs import replace

from vacnet.config.settings import HostDefaults, read_settings
from vacnet.config.toml import SourceFile

HOST = HostDefaults(
    node_name="f1.example.org",
    processors=4,
    state_directory="/var/lib/vacnet",
    runtime_directory="/run/vacnet",
    config_directory="/etc/vacnet",
)


def make_settings(toml="", **host):
    """Return the settings that a valid `vacnet.toml` with this text gives.

    The space is called `s` unless the text has a `[space]` section. Keywords replace fields of `HOST`. Tests
    that touch the disk must set `state_directory`, `runtime_directory` or `config_directory`.
    """
    if "space" not in tomllib.loads(toml):
        toml += '\n[space]\nname = "s"\n'
    parsed = read_settings([SourceFile("vacnet.toml", toml.encode())], replace(HOST, **host))
    assert parsed.settings is not None, [str(problem) for problem in parsed.problems]
    return parsed.settings
