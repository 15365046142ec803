"""`vacnet config import --service`: writes the target for a service of a Compose project."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from vacnet.cli.checks.mounts import opens_engine
from vacnet.cli.checks.worker_flags import check_flags
from vacnet.cli.config.imported import SettingsImported
from vacnet.cli.config.init import config_flag
from vacnet.cli.config.run_compose import Rendered, is_rendered, render
from vacnet.cli.edit_file import MODE_SECRET, write_new
from vacnet.cli.output import print_json, print_message
from vacnet.command_errors import CommandError, UsageError, suggest_similar
from vacnet.config.compose.convert import convert
from vacnet.config.compose.draft import Draft
from vacnet.config.compose.project import ComposeError, Project, parse_project
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.libraries.recognise import commands_of, find_workers
from vacnet.config.model import Target
from vacnet.config.patterns import TARGET_NAME
from vacnet.config.queue import QUEUE, Queue
from vacnet.config.settings import read_settings
from vacnet.config.text import clean
from vacnet.config.toml import SourceFile
from vacnet.exits import Exit
from vacnet.host.load_config import load_config, shell_path
from vacnet.host.settings import RunOptions, find, host_defaults, read_files
from vacnet.machines.environment import Launch
from vacnet.paths import exists

_OTHER_NAME = "choose another name with --name; nothing was written"


def import_compose(given: Sequence[Path], to: Path, *, service: str, name: str, as_json: bool) -> int:
    paths = given or (Path.cwd(),)
    source = str(paths[0])
    try:
        project, rendered = _read_project(paths, service)
        name = _target_name(name, service)
        draft = convert(project, service, name=name, file=source, opens_engine=_opens_engine)
    except ComposeError as error:
        raise CommandError(error.problem.about(source), exit_code=Exit.BAD_SETTINGS) from None
    draft.notes += (FileProblem.at(Place(source), "", note, fatal=False) for note in rendered.notes)
    file = to / "conf.d" / f"{name}.toml"
    # The target comes last, because a running factory reads it at once.
    texts = {file.with_suffix(".env"): draft.variables_text()} if draft.variables else {}
    has_settings = _check_is_new(name, (*texts, file), to)
    if target := _read_target(name, SourceFile(str(file), draft.settings_text(name).encode()), to):
        _note_flags(draft, target)
    texts[file] = draft.settings_text(name)
    _write_all(texts)
    if as_json:
        files = tuple(map(str, texts))
        sources = tuple(map(str, paths))
        print_json(SettingsImported(good=True, files=files, sources=sources, problems=tuple(draft.notes)))
    else:
        if draft.notes:
            print_message(draft.notes_text())
        print("".join(f"wrote {path}\n" for path in texts))
        print(_next_steps(draft, file, has_settings=has_settings))
    return Exit.BAD_SETTINGS if draft.is_blocked else Exit.OK


def _read_project(paths: Sequence[Path], service: str) -> tuple[Project, Rendered]:
    project = parse_project((rendered := render(paths)).json)
    if service not in project.services and not is_rendered(paths):
        with suppress(CommandError):  # services in profiles may lack files that nobody needs here
            project = parse_project((rendered := render(paths, all_profiles=True)).json)
    if service in project.services:
        return project, rendered
    names = clean(", ".join(project.services))
    available = f"the services are {names}" if names else "it has no services"
    if not service:
        raise UsageError("import.no-service", "--service must name the service to import", available)
    text = f"{paths[0]} has no service {service!r}"
    remedy = clean(suggest_similar(service, project.services))
    raise CommandError("import.unknown-service", text, remedy or available, exit_code=Exit.NO_INPUT)


def _target_name(given: str, service: str) -> str:
    name = given or re.sub("[^a-z0-9]+", "-", service.lower()).strip("-")
    if not TARGET_NAME.accepts(name):
        raise UsageError(
            "import.bad-name", f"the target name {name!r} is not {TARGET_NAME.expected}", _OTHER_NAME
        )
    return name


def _opens_engine(path: str) -> bool:
    return "\0" not in path and opens_engine(Path(path))


def _read_target(name: str, file: SourceFile, to: Path) -> Target | None:
    """Raise `CommandError` if it contradicts `[defaults]`, for example: a factory would refuse everything."""
    places = find(RunOptions(config=to))
    files, _ = read_files(places.settings_files())
    parsed = read_settings([*files, file], host_defaults(places))
    for problem in parsed.problems:
        if problem.fatal and f"{problem.key}.".startswith(f"targets.{name}."):
            text = f"the target would not be valid: {problem.text}"
            remedy = "change the service or your settings; nothing was written"
            raise CommandError("import.invalid-target", text, remedy, exit_code=Exit.BAD_SETTINGS)
    return next((one for one in parsed.draft.targets if one.name == name), None) if parsed.draft else None


def _note_flags(draft: Draft, target: Target) -> None:
    """Give the advice now, even if `queue` is commented out: a later change replaces all workers."""
    table = draft.proposed("queue")
    queue = QUEUE(table) if table else None
    if isinstance(queue, Queue):
        enabled = replace(target, queue=queue, jobs_per_processor=draft.proposed("jobs_per_processor") or 0)
        for problem in check_flags(enabled, queue, Launch(variables=draft.variables)):
            draft.note(("command",), problem.code, problem.text, problem.remedy)
        if queue.expanded(draft.variables).is_on_rabbitmq:
            return
    if any(worker.lacks_task_events for _, worker in find_workers(commands_of(target, draft.variables))):
        text = "a rollout notices failing tasks only if Celery runs with -E, on Redis"
        remedy = "add -E now, because the old workers need it too"
        draft.note(("command",), "compose.no-task-events", text, remedy)


def _check_is_new(name: str, paths: Sequence[Path], to: Path) -> bool:
    """Raise `CommandError` if the name is taken. Return whether the directory has settings."""
    loaded = load_config(to)
    for key, place in loaded.draft.places.items() if loaded.draft else ():
        if f"{key}.".startswith(f"targets.{name}."):
            raise CommandError("import.exists", f"{place.file} already has a target {name}", _OTHER_NAME)
    # An environment file in the target's own folder would be read in place of the new one.
    for path in filter(exists, (*paths, to / "files" / name / f"{name}.env")):
        raise CommandError("import.exists", f"{path} already exists", _OTHER_NAME)
    return bool(loaded.files)


def _write_all(texts: Mapping[Path, str]) -> None:
    """Both files are private: a health check may have a password too."""
    written: list[Path] = []
    try:
        for path, text in texts.items():
            write_new(path, text, MODE_SECRET)
            written.append(path)
    except OSError:
        for path in written:
            path.unlink()
        raise


def _next_steps(draft: Draft, file: Path, *, has_settings: bool) -> str:
    service = clean(shlex.quote(draft.service.name))
    to = file.parent.parent
    steps = []
    project = clean(shlex.quote(draft.project.name))
    if not has_settings:
        steps.append(f"vacnet config init{config_flag(to)}     # this host has no settings yet")
    if draft.is_blocked:
        steps.append(f"edit {shell_path(file)}     # no worker starts until you set target_share = 1")
    steps += [
        f"vacnet config check{config_flag(to)}",
        f"docker compose -p {project} stop --timeout 3600 {service}     # lets jobs finish",
        f"remove {service} from the Compose file, or `docker compose up` starts it again",
    ]
    return "\n  ".join(["Next:", *steps])
