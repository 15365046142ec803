"""`vacnet run`: start a factory, reload its files when they change, and shut it down.

The order of a start is: log, settings, record (which locks the state directory), machines, agent, keys and
peers, control socket, then READY to systemd. Everything that prevents a start is printed to stderr.

With bad settings the factory runs on the last good copy from the record: it adopts its machines and gossips,
but starts no new machines until the files are fixed.

SIGTERM and SIGINT stop the factory; its machines keep running, unless the host is shutting down (see
`shutdown.py`). SIGHUP reloads all files at once; without it, edits are noticed within two seconds.
"""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Iterable, Mapping
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

import msgspec

from vacnet.agent.events import KeysChanged
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.site import Settings
from vacnet.drivers.process import system_calls
from vacnet.factory import logs
from vacnet.factory.factory import Factory, OnStep
from vacnet.factory.host import boot_id, boot_seconds, tick
from vacnet.factory.peers import usable_peers
from vacnet.factory.settings_events import SettingsEvents
from vacnet.factory.shutdown import end_running_factory, is_host_shutting_down
from vacnet.factory.systemd import is_service, notify_reloading, notify_systemd, take_variables
from vacnet.gossip.security import cipher_problem
from vacnet.host import settings as files
from vacnet.host.checks import check_open_secret
from vacnet.host.control_socket import SocketFileError
from vacnet.host.settings import Places, RunOptions
from vacnet.host.udp_socket import ListenError
from vacnet.paths import exists
from vacnet.problems import ProblemError
from vacnet.record.disk_full import file_remedy
from vacnet.record.rows import NameMismatchError, RecordError
from vacnet.record.store import DATABASE, Record
from vacnet.tasks import SharedThreads

EXIT_OK = 0
EXIT_CONFLICT = 1
EXIT_FAULT = 70
EXIT_BAD_SETTINGS = 78
"""Exit codes. A conflict is something on this host that prevents the start, such as a port in use; a fault is
a bug in vacnet. After bad settings systemd does not restart the factory, because somebody must edit them."""


class HostNamedError(ProblemError):
    """The host had no name when the factory started, and has one now."""


class NoStartError(Exception):
    """The factory cannot start. The reasons have already been printed."""


def serve(options: RunOptions) -> int:
    """Run a factory in a new event loop and return its exit code."""
    take_variables()
    loop = _new_loop()
    code = loop.run_until_complete(run_factory(options))
    sys.stdout.flush()
    sys.stderr.flush()
    if any(not thread.daemon and thread is not threading.main_thread() for thread in threading.enumerate()):
        os._exit(code)  # a thread may hang for half a minute, for example in a DNS lookup
    loop.close()
    return code


def _new_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop that carries on while the host cannot start threads."""
    # Without `os.pidfd_open`, asyncio starts a thread for each child process, to wait for it.
    vars(os).setdefault("pidfd_open", system_calls.pidfd_open)
    loop = asyncio.new_event_loop()
    loop.set_default_executor(SharedThreads(thread_name_prefix="asyncio"))
    if sys.version_info < (3, 12):  # later versions choose this watcher themselves
        with suppress(OSError):  # Linux before 5.3
            os.close(system_calls.pidfd_open(os.getpid()))
            watcher = asyncio.PidfdChildWatcher()
            watcher.attach_loop(loop)
            asyncio.set_child_watcher(watcher)
    return loop


async def run_factory(options: RunOptions, *, on_step: OnStep = lambda _step: None) -> int:
    """Run a factory until it is stopped, and return its exit code.

    Args:
        options: where the factory's files are, and how it logs.
        on_step: called with each of `machines.lifecycle.fault_points` when a machine reaches it.
    """
    places = files.find(options)
    if options.check:
        return _check_files(places)
    logs.set_up(options.log)
    gc.set_threshold(YOUNG_OBJECTS_MAX)
    try:
        if options.at_shutdown and not await _take_over_at_shutdown(places):
            return EXIT_OK
        async with AsyncExitStack() as stack:
            opened = await _open(places)
            stack.push_async_callback(opened.record.close)
            factory = Factory(opened.settings, opened.record, opened.problems, on_step)
            stack.push_async_callback(factory.close)
            await _run(factory, places, opened, at_shutdown=options.at_shutdown)
            return EXIT_OK
    except NoStartError:
        return EXIT_BAD_SETTINGS
    except (HostNamedError, SocketFileError, ListenError, RecordError, OSError) as error:
        logs.print_stderr([_explain(error)])
        return EXIT_BAD_SETTINGS if isinstance(error, NameMismatchError) else EXIT_CONFLICT
    except Exception as error:  # noqa: BLE001 (log any crash before the exit; machines keep running)
        logs.log_failure("factory.failed", error)
        return EXIT_FAULT


async def _take_over_at_shutdown(places: Places) -> bool:
    """If the host is shutting down, let its factory end; return whether machines are left for us to stop."""
    if not is_host_shutting_down():
        return False
    await end_running_factory()
    database = places.state_directory / DATABASE
    if not exists(database) or database.stat().st_uid != os.geteuid():  # root must not run a user's factory
        return False
    opened = await _open(places)
    try:
        return not opened.settings.in_cloud and bool(await opened.record.machines(unfinished=True))
    finally:
        await opened.record.close()


def _explain(error: Exception) -> str:
    """Return a message that says why the factory cannot run, and what to do."""
    if isinstance(error, OSError) and error.filename:
        return f"{error.filename} cannot be used ({error.strerror}); {file_remedy(error)}"
    return str(error)


def _check_files(places: Places) -> int:
    """Check settings, keys and peers, print the result, and start nothing."""
    read = files.read(places)
    problems = read.problems
    if read.settings is not None:
        problems += usable_keys(read.settings)[1] + usable_peers(read.settings)[1]
    valid = f"the settings are valid: {', '.join(file.name for file in read.files)}"
    logs.print_stderr(map(str, problems or [valid]))
    return EXIT_BAD_SETTINGS if problems else EXIT_OK


def usable_keys(settings: Settings) -> tuple[KeysChanged | None, tuple[FileProblem, ...]]:
    """Return the keys of the key file, or None if the file is unusable, and its problems."""
    keys, problems = files.load_keys(settings)
    if any(problem.fatal for problem in problems):
        return None, problems
    path = settings.space.key_file
    if any(key.encrypts for key in keys) and (lack := cipher_problem()):
        return None, (*problems, FileProblem.at(Place(path), "", lack, fatal=True))
    if exposed := check_open_secret(Path(path)):
        problems += (FileProblem.at(Place(path), "", exposed, fatal=False),)
    return KeysChanged(tuple(key.entry for key in keys)), problems


# --- edits of files -------------------------------------------------------------------------------------

POLL_SECONDS = 2.0
CANCEL_SECONDS = 1.0
REREADS_MAX = 3
YOUNG_OBJECTS_MAX = 20_000
"""The garbage collector runs after so many new objects. That is more than the polls of 256 queues need."""


class Watch:
    """Notices when one of several files is edited, replaced, created, removed or gets another mode.

    It polls, because that works on every file system and costs only a dozen stat(2) calls every two seconds.
    """

    def __init__(self, paths: Callable[[], Iterable[Path]]) -> None:
        """Remember the files as they are now. Each check calls `paths` anew, for new files in `conf.d`."""
        self._paths = paths
        self._last = self._signatures()

    def edited(self) -> bool:
        """Return whether anything has changed since the last call."""
        before = self._last
        self._last = self._signatures()
        return self._last != before

    def _signatures(self) -> dict[Path, tuple[int, int, int, int] | None]:
        return {path: _signature(path) for path in self._paths()}


def _signature(path: Path) -> tuple[int, int, int, int] | None:
    try:
        stat = path.stat()
    except OSError:
        return None
    return stat.st_ino, stat.st_mtime_ns, stat.st_size, stat.st_mode


def read_whole(places: Places, watch: Watch) -> files.LoadedSettings:
    """Read the settings, and again if they changed meanwhile: a push may have come between two files."""
    for _ in range(REREADS_MAX):
        read = files.read(places)
        if not watch.edited():
            return read
    return files.read(places)


class Reloader:
    """Reloads files that were edited."""

    def __init__(self, readers: Mapping[Watch, Callable[[], None]]) -> None:
        """Call a reader when the files of its watch have changed."""
        self._readers = readers

    def read_changed(self) -> None:
        for watch, read in self._readers.items():
            if watch.edited():
                read()

    def read_all(self) -> None:
        """Reload all files, changed or not (SIGHUP)."""
        notify_reloading()
        for watch, read in self._readers.items():
            watch.edited()
            read()
        notify_systemd(READY=1)

    async def run(self) -> None:
        """Reload changed files every two seconds, for ever."""
        while True:
            await tick(POLL_SECONDS)
            self.read_changed()


# --- start, run and end ---------------------------------------------------------------------------------


class OpenedRecord(msgspec.Struct, frozen=True):
    """A record, and the settings to start with."""

    record: Record
    settings: Settings
    problems: tuple[FileProblem, ...]
    """What is wrong with the settings files, if `settings` are the last good copy."""
    watch: Watch
    """Watches the settings files. It is created before they are read, so that no edit is missed."""


async def _open(places: Places) -> OpenedRecord:
    watch = Watch(places.settings_files)
    read = read_whole(places, watch)
    if read.settings is not None:
        settings = read.settings
        record = await _open_record(Path(settings.state_directory), settings.factory.name)
        saved = files.parse_saved(await record.last_settings(), places)
        if saved and (problems := files.refuse_emptied(read, saved).problems):
            logs.print_stderr(map(str, problems))
            return OpenedRecord(record, saved, problems, watch)
        record.save_settings(read.to_save())
        return OpenedRecord(record, settings, (), watch)
    logs.print_stderr(map(str, read.problems))
    if not exists(places.state_directory / DATABASE):
        raise NoStartError
    record = await _open_record(places.state_directory, "")
    saved = files.parse_saved(await record.last_settings(), places)
    if saved is None:
        await record.close()
        raise NoStartError
    return OpenedRecord(record, saved, read.problems, watch)


async def _open_record(state: Path, name: str) -> Record:
    return await Record.open(
        state / DATABASE, factory=name, wall=time.time, boottime=boot_seconds, boot_id=boot_id()
    )


async def _run(factory: Factory, places: Places, opened: OpenedRecord, *, at_shutdown: bool) -> None:
    settings_watch = opened.watch
    events = SettingsEvents(places, opened.record, factory.notify)

    def read_keys() -> None:
        factory.use_keys(*usable_keys(factory.settings))

    async def start() -> None:
        await factory.start(places.config.absolute())
        read_keys()
        factory.read_peers()
        await factory.serve()
        _spare_the_garbage_collector()

    reloader = Reloader(
        {
            settings_watch: lambda: factory.use_settings(
                files.refuse_emptied(read_whole(places, settings_watch), factory.settings)
            ),
            Watch(lambda: [Path(factory.settings.space.key_file)]): read_keys,
            Watch(lambda: [Path(factory.settings.space.peers_file)]): factory.read_peers,
        }
    )
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()
    loop.add_signal_handler(signal.SIGTERM, stop.set)
    loop.add_signal_handler(signal.SIGINT, stop.set)
    loop.add_signal_handler(signal.SIGHUP, reloader.read_all)
    if at_shutdown:
        factory.shutdown.forbid_starts()
    if not await _run_until(stop, start()):
        return
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(work) for work in (*factory.tasks(), reloader.run(), events.run())]
        named = group.create_task(_end_when_named(factory, stop))
        if not at_shutdown:
            await _run_until(stop, factory.failed())
        if at_shutdown or (is_service() and is_host_shutting_down()):
            await factory.shutdown.stop_machines()
        notify_systemd(STOPPING=1)
        await factory.stop()
        await cancel_all((*tasks, named))
    if not named.cancelled():
        raise HostNamedError(
            "host.named",
            "this host now has a host name, so the factory must restart under that name (systemd does "
            "this within seconds; without systemd, run `vacnet run` again); machines keep running",
        )


async def cancel_all(tasks: Iterable[asyncio.Task[None]]) -> None:
    """Cancel tasks until all have ended.

    One cancellation is not enough: it can be lost if it arrives together with the result that a task awaits.
    """
    pending = set(tasks)
    while pending:
        for task in pending:
            task.cancel()
        _, pending = await asyncio.wait(pending, timeout=CANCEL_SECONDS)


async def _end_when_named(factory: Factory, stop: asyncio.Event) -> None:
    """Stop the factory when a host without a name gets one.

    Until then the factory is called localhost, and two factories of the same name start no machines.
    """
    while True:
        await tick(POLL_SECONDS)
        if files.host_was_named(factory.settings):
            stop.set()
            return


async def _run_until(stop: asyncio.Event, work: Coroutine[Any, Any, None]) -> bool:
    """Run `work`, but give up when `stop` is set; return whether the work was finished."""
    working = asyncio.create_task(work)
    stopped = asyncio.create_task(stop.wait())
    try:
        await asyncio.wait((working, stopped), return_when=asyncio.FIRST_COMPLETED)
        if working.done():
            working.result()
            return True
        return False
    finally:  # also when this function is cancelled because a task of the factory has failed
        for task in (working, stopped):
            task.cancel()
        await asyncio.wait((working, stopped))


def _spare_the_garbage_collector() -> None:
    """Keep it from scanning all modules again and again."""
    gc.collect()
    gc.freeze()
