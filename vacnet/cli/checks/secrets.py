"""Finds secrets in the settings, or in files that they name, that other users can read."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

from vacnet.cli.checks.places import parse_place
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.show import effective
from vacnet.config.site import Settings
from vacnet.config.values import HIDDEN
from vacnet.fetch import x509_proxy
from vacnet.host.checks import check_open_secret

SECRET_FILES = frozenset({"key_file", "auth_file", "clouds_file", "token_file", "user_data_proxy_key"})
"""Settings that name a file with a secret."""


def check_secrets(settings: Settings) -> Iterator[FileProblem]:
    """Yield files with secrets that all users of this host can read, and so its process machines too."""
    for place, key in {place.file: (place, key) for place, key in _secret_places(settings)}.values():
        if problem := check_open_secret(Path(place.file)):
            yield FileProblem.at(place, key, problem, fatal=False)


def _secret_places(settings: Settings) -> Iterator[tuple[Place, str]]:
    """Yield the place of each secret, and the setting that contains it or names its file."""
    yield Place(f"{settings.files_directory}/{x509_proxy.KEY}"), "user_data_proxy_key"
    for target in settings.targets:
        if target.queue and target.queue.secrets():
            yield target.places["queue"], f"targets.{target.name}.queue"
    for row in effective(settings, settings.targets):
        if row.value == HIDDEN:
            yield parse_place(row.place), row.key
        elif row.key.rpartition(".")[2] in SECRET_FILES and (name := json.loads(row.value)):
            yield Place(name), row.key
