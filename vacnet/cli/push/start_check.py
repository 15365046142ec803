"""A program that says whether this host could start the targets that a push changes.

The far end of a push runs it, with a `StartsQuestion` on stdin. Settings name their files by absolute paths,
so the program mounts the staged folders in their later place, where only it sees them.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from vacnet.config.model import Target
from vacnet.config.settings import read_settings
from vacnet.config.site import Settings
from vacnet.config.toml import SourceFile
from vacnet.drivers.process import system_calls
from vacnet.factory.revisions.sources import in_force, options_digest, sources_of
from vacnet.fetch.commands import program_of
from vacnet.host.settings import Places, RunOptions, factory_resources, find, host_defaults, read, read_files
from vacnet.paths import is_dir
from vacnet.site.push.far.compare import SETTINGS_FILE
from vacnet.site.push.far.messages import Starts, StartsQuestion, decode, encode
from vacnet.view.reasons import why_too_large

THREADS = 8
"""How many targets are checked at once. Each may wait for a registry that does not respond."""
_NEW_MOUNTS = 0x20000
_NEW_USER = 0x10000000
_BIND = 0x1000
_RECURSIVE = 0x4000
_SLAVE = 0x80000


def main() -> None:
    sys.stdout.buffer.write(b"\n" + encode(answer(decode(sys.stdin.buffer.read(), StartsQuestion))))


def answer(question: StartsQuestion) -> Starts:
    config = Path(question.config)
    try:
        if question.staged:
            _see_staged(config.resolve(), question.staged)
    except OSError as error:
        return Starts(unchecked=f"the check cannot mount the new files ({error.strerror})")
    places = find(RunOptions(config=config))
    if (new := read(places).settings) is None:
        return Starts(unchecked="its settings have errors")
    room = factory_resources(new.factory)
    wanted = () if new.in_cloud else (one for one in new.targets if one.target_share)
    too_large = {one.name: why for one in wanted if (why := why_too_large(one, room))}
    if not (targets := list(_changed_targets(new, places, question.before))):
        return Starts(too_large=too_large)
    from vacnet.cli.checks.starts import check_start  # late: it loads all drivers

    with ThreadPoolExecutor(THREADS) as threads:
        return Starts(tuple(threads.map(partial(check_start, new), targets)), too_large=too_large)


# --- the staged files in their later place ----------------------------------------------------------


def _see_staged(config: Path, staged: Mapping[str, str]) -> None:
    """Cover the whole directory with one like it, because a host may not have a folder to mount on yet."""
    _have_own_mounts()
    status = config.stat()
    real = Path(f"/proc/self/fd/{os.open(config, os.O_PATH)}")
    sources = {one.name: one for one in real.iterdir()}
    sources |= {name: Path(f"/proc/self/fd/{os.open(path, os.O_PATH)}") for name, path in staged.items()}
    system_calls.mount("tmpfs", str(config), kind="tmpfs")
    for name, source in sources.items():
        if name not in staged and source.is_symlink():
            (config / name).symlink_to(source.readlink())
            continue
        (Path.mkdir if is_dir(source) else Path.touch)(config / name)
        system_calls.mount(str(source), str(config / name), flags=_BIND | _RECURSIVE)
    config.chmod(stat.S_IMODE(status.st_mode))
    if os.geteuid() == 0:
        os.chown(config, status.st_uid, status.st_gid)


def _have_own_mounts() -> None:
    user = os.geteuid()
    group = os.getegid()
    system_calls.unshare(_NEW_MOUNTS | (_NEW_USER if user else 0))
    if user:
        ids = {"setgroups": "deny", "uid_map": f"{user} {user} 1", "gid_map": f"{group} {group} 1"}
        for name, text in ids.items():
            Path("/proc/self", name).write_text(text, encoding="ascii")
    system_calls.mount("none", "/", flags=_SLAVE | _RECURSIVE)


# --- what the push changes --------------------------------------------------------------------------


def _changed_targets(new: Settings, places: Places, before: Mapping[str, str]) -> Iterator[Target]:
    """Yield the targets that are new, or that start something else than before the push."""
    old = _settings_before(places, before)
    earlier = {one.name: _what_starts(one, old) for one in old.targets if one.target_share} if old else {}
    real = places.config.resolve()
    changed = {str(one) for path in before for one in (real / path, *(real / path).parents)}
    for target in new.targets:
        is_same = earlier.get(target.name) == _what_starts(target, new)
        if target.target_share and not (is_same and changed.isdisjoint(_paths(target, new))):
            yield target


def _settings_before(places: Places, before: Mapping[str, str]) -> Settings | None:
    stored = {places.config / path: copy for path, copy in before.items() if SETTINGS_FILE.fullmatch(path)}
    main_file, *others = places.settings_files()
    more = {one for one in others if one.parent == places.config / "conf.d"}
    files = [
        SourceFile(str(path), file.data)
        for path in (main_file, *sorted({*more, *stored}), *(one for one in others if one not in more))
        if (source := stored.get(path, path))
        for file in read_files([Path(source)])[0]
    ]
    return read_settings(files, host_defaults(places)).draft


def _what_starts(target: Target, settings: Settings) -> object:
    digest = options_digest(in_force(target, settings))
    return digest, target.files_directory, target.prolog_command, target.health_command, target.token_file


def _paths(target: Target, settings: Settings) -> Iterator[str]:
    """Yield the paths that a target uses, both before and after their last link."""
    sources = sources_of(in_force(target, settings), settings.files_directory)
    commands = map(program_of, filter(None, (target.prolog_command, target.health_command)))
    for path in map(Path, (*(place.path for place in sources.places), *commands)):
        yield from (os.path.realpath(path), f"{os.path.realpath(path.parent)}/{path.name}")


if __name__ == "__main__":
    main()
