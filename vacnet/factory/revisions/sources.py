"""Which options and files make up what a target's machines run."""

from __future__ import annotations

import os
from collections.abc import Iterable
from urllib.parse import unquote, urlsplit

import msgspec
from msgspec.structs import replace

from vacnet.config.digest import changed_fields, content_digest
from vacnet.config.model import PROXY_OPTION, Target
from vacnet.config.site import Settings
from vacnet.drivers.file_copies import named_paths
from vacnet.fetch.user_data import is_local
from vacnet.fetch.x509_proxy import signer_paths
from vacnet.machines.environment import possible_files

OPTIONS = frozenset(
    {
        *("machine_model", "root_image", "image_sha256", "image_sha512", "user_data", "container_command"),
        *("user_data_options", "user_data_files", "user_data_proxy", "legacy_proxy"),
        *("command", "entrypoint", "environment", "environment_file", "working_directory", "init"),
        *(
            "mounts",
            "tmp_binds",
            "cvmfs_repositories",
            "root_device",
            "scratch_device",
            "metadata",
            "network",
        ),
        *("min_processors", "max_processors", "memory_bytes_per_processor", "disk_gb_per_processor", "gpus"),
        *("allow_new_privileges", "allow_containers", "process_user", "container_user", "sandbox"),
        *("private_docker", "registry_mirror"),
    }
)
"""The fields of a target that say what its machines run. The others say when they start and end."""
_OTHER_FIELDS = set(Target.__struct_fields__) - OPTIONS


class Source(msgspec.Struct, frozen=True):
    """A file or folder that machines run or read."""

    name: str
    """The same on all hosts, wherever their settings are."""
    path: str
    is_needed: bool = False
    """No machine starts without it, so it is missing only by accident."""
    is_shared: bool = True
    """It should be the same on all hosts. Variables and keys may differ on purpose."""
    is_image: bool = False
    """An unpacked image is not searched: it has too many files."""


class Sources(msgspec.Struct, frozen=True):
    """All files of a target. The targets of a pipe often have the same."""

    places: tuple[Source, ...]
    renewed: frozenset[str] = frozenset()
    """Credentials, which are renewed while machines run and so do not count."""
    variables: tuple[tuple[str, ...], ...] = ()
    """For each environment file, where it may be; one of these places must exist."""
    site_files: str = ""
    """The directory `files`. Links are followed only if they stay in it."""


def in_force(target: Target, settings: Settings) -> Target:
    """Return a target with what this host's settings add to it for its machines."""
    if target.traits.runs_as_process_user:
        process = target.process_settings(settings.process)
        target = replace(target, process_user=process.process_user, sandbox=process.sandbox)
    options = {**settings.user_data_options, **target.user_data_options} if target.user_data else {}
    files = {**settings.user_data_files, **target.user_data_files} if target.user_data else {}
    return replace(target, user_data_options=options, user_data_files=files)


def options_digest(target: Target) -> bytes:
    """Return a digest of `OPTIONS`. A short secret could be guessed from it, so it must not leave memory."""
    options = changed_fields(target, _OTHER_FIELDS)
    options["user_data_options"] = {**target.user_data_options, PROXY_OPTION: ""}
    return content_digest(b"vacnet-runs", options)


def credentials_of(target: Target) -> set[str]:
    """Return the paths of a target's files that are renewed while its machines run."""
    proxy = _path(target, target.user_data_files.get(PROXY_OPTION, ""))
    return set(filter(None, (target.token_file, proxy, *map(str, signer_paths(target)))))


def sources_of(target: Target, site_files: str, credentials: Iterable[str] = ()) -> Sources:
    """Return the files of a target as `in_force` returns it. No file is accessed.

    `credentials` are those of other targets, which may share its folder.
    """
    inserted = {key: _path(target, name) for key, name in sorted(target.user_data_files.items())}
    inserted.pop(PROXY_OPTION, None)
    variables = tuple(tuple(map(str, possible_files(target, name))) for name in target.environment_files)
    named = [path for path in named_paths(target) if f"{path}/".startswith(f"{site_files}/")]
    places = (
        *(Source(f"file {key}", path, is_needed=True, is_shared=False) for key, path in inserted.items()),
        *(
            Source(f"variables {number}" if number else "variables", path, is_shared=False)
            for number, paths in enumerate(variables)
            for path in paths
        ),
        Source("user_data", _path(target, target.user_data), is_needed=True),
        Source("image", _local_image(target), is_needed=True, is_image=True),
        Source("folder", target.files_directory),
        *(Source(path.removeprefix(site_files), path) for path in named),
    )
    folders = tuple(f"{one.path}/" for one in places if one.path)
    renewed = {*credentials_of(target), *(path for path in credentials if path.startswith(folders))}
    return Sources(tuple(one for one in places if one.path), frozenset(renewed), variables, site_files)


def _path(target: Target, name: str) -> str:
    """Return the path of a file that an option names; empty if it names none on this host."""
    if not name or not is_local(name):
        return ""
    path = unquote(urlsplit(name).path) if name.startswith("file://") else name
    return os.path.normpath(os.path.join(target.files_directory, path))  # noqa: PTH118 (paths are text here)


def _local_image(target: Target) -> str:
    image = target.root_image
    is_file = image.startswith(("/", "file://")) or ":" not in image
    return _path(target, image) if is_file and target.traits.image_may_be_file else ""
