"""Converts one space of Vcycle's configuration to the settings of a factory for an OpenStack project.

The files have the syntax of Vac's. The values of credentials are never converted or shown.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from vacnet.config.engines import Model
from vacnet.config.file_problems import FileProblem
from vacnet.config.options import HOST_SETTINGS, OPTIONS, PIPE_SECTION, SITE_CHECKS
from vacnet.config.show import toml_text
from vacnet.config.toml import SourceFile
from vacnet.config.vac.convert import ConvertedSettings, Converter
from vacnet.config.vac.files import VacFiles, VacOption, VacSection, read_vac_files
from vacnet.config.vac.flavors import (
    FLAVOR_OPTIONS,
    RANGE_OPTIONS,
    FlavorSize,
    listed_flavors,
    size_options,
    usable_flavors,
)
from vacnet.config.vac.options import CONVERSIONS, DROPPED_OPTIONS, DROPPED_SETTINGS, unsupported
from vacnet.config.values import Check, Setting
from vacnet.problems import Problem

_PROJECT = "runtimes.openstack"
_SPACE_NAMES = {
    "factory.shutdown_time": ("shutdown_time",),
    "factory.site": ("gocdb_sitename",),
    f"{_PROJECT}.processors": ("processors_limit", "max_processors"),
    f"{_PROJECT}.network": ("network_uuid",),
    f"{_PROJECT}.security_groups": ("security_groups",),
    f"{_PROJECT}.availability_zones": ("zones",),
}
"""For each key in vacnet, its names in `[space NAME]`, highest precedence first."""
_TARGET_NAMES = {
    "max_processors_running": ("processors_limit",),
    "memory_per_processor": ("mb_per_processor",),
    "min_processors": ("min_processors", "processors_per_machine"),
}
_AT_CERN = re.compile(r"https?://[\w.-]+\.cern\.ch(?:[:/]|$)", re.IGNORECASE)
_SIZE_BY_HAND = "set min_processors and memory_per_processor yourself"
_CONVERSIONS: Mapping[str, Callable[[str], object]] = {
    **CONVERSIONS,
    "memory_per_processor": lambda text: f"{text} MiB",
    f"{_PROJECT}.security_groups": str.split,
    f"{_PROJECT}.availability_zones": str.split,
}
_IN_CLOUDS_FILE = {
    "url": "auth.auth_url",
    "region": "region_name",
    "cred_id": "auth.application_credential_id, with auth_type v3applicationcredential",
    "cred_secret": "auth.application_credential_secret",
    "project_name": "auth.project_name",
    "tenancy_name": "auth.project_name",
    "domain_name": "auth.user_domain_name and auth.project_domain_name",
    "username": "auth.username",
    "password_base64": "auth.password, decoded with `base64 -d`; an application credential is safer",
    "password": "auth.password; an application credential is safer",
    "usercert": "cert",
    "userkey": "key",
}
_INDENTED_SECRET = re.compile(r"\n(password\w*|cred_secret|secret_key)\s*[:=]", re.IGNORECASE)

_VERSION = unsupported("vacnet asks the cloud for the versions of its APIs")
_WAY_BACK = unsupported(
    "the factory answers its servers itself, without a web server", "set listen and url in [metadata]"
)
_DAYS = unsupported("a machine's files are kept with its directory", "set machines_dir_days for each target")
_SECRET_URL = unsupported("each server writes its outputs to a secret URL of the factory")
_DROPPED_IN_SPACE = {
    **dict.fromkeys(("api_version", "glance_api"), _VERSION),
    **dict.fromkeys(("https_host", "https_port"), _WAY_BACK),
    **{name: DROPPED_SETTINGS[name] for name in ("vacmon_hostport", "gocdb_cert_file", "gocdb_key_file")},
    "cleanup_hours": _DAYS,
    "volume_gb_per_processor": unsupported(
        "the size of a volume does not depend on the processors", f"set volume_gb in [{_PROJECT}]"
    ),
}
_DROPPED_IN_TARGET = {
    **DROPPED_OPTIONS,
    **dict.fromkeys(("https_x509dn", "x509dn", "remote_joboutputs_url"), _SECRET_URL),
    **dict.fromkeys(("remote_joboutputs_cert", "remote_joboutputs_key"), _SECRET_URL),
    **dict.fromkeys(("log_joboutputs", "joboutputs_days"), _DAYS),
    "hs06_per_processor": unsupported(
        "all machines of a factory have the same score", "set benchmark in [factory]"
    ),
    "max_starting_processors": unsupported("the start rate depends on how fast earlier machines find work"),
    "root_public_key": unsupported("vacnet does not create key pairs", f"set key_name in [{_PROJECT}]"),
    "cvmfs_proxy_machinetype": unsupported(
        "vacnet does not list machines as proxies", "list the proxies in user_data_option_cvmfs_proxy"
    ),
}


def space_names(files: Sequence[SourceFile]) -> list[str]:
    """Return the names of Vcycle's spaces in these files. Vac's files have none."""
    return [title[len("space ") :] for title in read_vac_files(files).sections if title.startswith("space ")]


def is_openstack(files: Sequence[SourceFile], space: str) -> bool:
    """Tell whether one of the `space_names` is an OpenStack project."""
    return _has_openstack_api(read_vac_files(files).sections[f"space {space}"])


def convert(
    files: Sequence[SourceFile], space: str, sizes: Mapping[str, FlavorSize] | Problem
) -> ConvertedSettings:
    """Convert one of the `space_names`.

    Args:
        files: Ordered from lowest to highest precedence.
        space: The space's name.
        sizes: The cloud's flavors by name, or why they are unknown.
    """
    return _VcycleConverter(read_vac_files(files), [file.name for file in files], space, sizes).convert()


def _has_openstack_api(space: VacSection) -> bool:
    return "api" in space and space["api"].text.lower() == "openstack"


def _with_names(settings: Mapping[str, Setting], names: Mapping[str, tuple[str, ...]]) -> dict[str, Setting]:
    return {key: replace(settings[key], vac=names[key]) for key in names}


def _without(section: VacSection, *names: str) -> VacSection:
    return {name: option for name, option in section.items() if name not in names}


class _VcycleConverter(Converter):
    program = "Vcycle"
    options = {**OPTIONS, **_with_names(OPTIONS, _TARGET_NAMES)}  # noqa: RUF012 (never changed)
    dropped_options = _DROPPED_IN_TARGET
    conversions = _CONVERSIONS

    def __init__(
        self, vac: VacFiles, sources: Sequence[str], space: str, sizes: Mapping[str, FlavorSize] | Problem
    ) -> None:
        super().__init__(vac, sources, "")
        self.sizes = sizes
        self.space = space
        self.title = f"space {space}"
        self.machinetypes = f"/var/lib/vcycle/spaces/{space}/machinetypes"
        self.own = [title for title in vac.sections if title.split()[1:2] == [space]]
        """The titles of this space's sections."""
        self.pipes = [title.split()[-1] for title in self.own if title.startswith("vacuum_pipe ")]
        self.inherited: dict[str, VacSection] = {}
        """These sections with what they inherit, before their sizes are set."""

    def convert(self) -> ConvertedSettings:
        for title in self.own:
            self.remove_secrets(title)
        if not _has_openstack_api(space_section := self.vac.sections[self.title]):
            problem = unsupported(
                "vacnet supports only spaces with api = openstack", "keep Vcycle for this space"
            )
            self.report(self.title, "api" if "api" in space_section else "", problem, fatal=True)
            return ConvertedSettings("", "", is_empty=True, problems=tuple(self.problems))
        self.inherited = {title: self.with_inherited(title) for title in self.own}
        parts = list(self.fixed_sections())
        if isinstance(self.sizes, Problem):
            text = f"machines may be far smaller than their flavors, which are unknown: {self.sizes.text}"
            first = self.sizes.remedy or "wait"
            remedy = f"{first}, then import again with --force; or, for each target and pipe, {_SIZE_BY_HAND}"
            self.report(self.title, "", Problem("vcycle.sizes-unknown", text, remedy))
        for title in self.vac.sections:
            match title.split(maxsplit=2):
                case ["machinetype", self.space, name]:
                    parts.append(self.sized(title, f"targets.{name}", SITE_CHECKS))
                case ["vacuum_pipe", self.space, name]:
                    parts.append(self.sized(title, f"pipes.{name}", PIPE_SECTION))
                case ["machinetype" | "vacuum_pipe", space, _] if f"space {space}" in self.vac.sections:
                    pass  # reported with its space
                case ["space", self.space]:
                    pass
                case ["space", _]:
                    remedy = "import it to another directory with --space"
                    self.report(title, "", Problem("vcycle.other-space", "this space was skipped", remedy))
                case _:
                    self.report(title, "", self.unknown_section())
        return ConvertedSettings(self.text(parts), "", is_empty=False, problems=tuple(self.problems))

    def remove_secrets(self, title: str) -> None:
        """Remove the options that a slip of the pen has put a password into, so that it is not shown."""
        section = self.vac.sections[title]
        for name, option in list(section.items()):
            if _INDENTED_SECRET.search(option.text):
                text = "a line with a secret is indented and so continues this value, which was not imported"
                problem = Problem("vcycle.secret-in-value", text, "correct it and import again with --force")
                self.report(title, name, problem, fatal=True)
                del section[name]
            elif not option.text.strip("=") and not name.startswith("user_data_"):  # base64 ends with =
                problem = Problem("vcycle.no-value", "this line has no value, so it was not imported")
                self.problems.append(FileProblem.at(option.place, "", problem, fatal=False))
                del section[name]

    def fixed_sections(self) -> Iterator[str]:
        """Yield the sections that get their options from `[space NAME]`."""
        section = _without(self.vac.sections[self.title], "api", *FLAVOR_OPTIONS)
        credentials = {
            name: Problem(
                "vcycle.credentials",
                "cloud credentials are not stored in vacnet's settings",
                f"put it in clouds.yaml, in the cloud {self.space}, as {key}",
            )
            for name, key in _IN_CLOUDS_FILE.items()
        }
        known = {name for names in _SPACE_NAMES.values() for name in names}
        settings = _with_names(HOST_SETTINGS, _SPACE_NAMES)
        given = self.renamed(self.title, section, settings, _DROPPED_IN_SPACE | credentials, known)
        for key in ("space.name", f"{_PROJECT}.cloud"):
            given.put(key, self.space, "")
        # Vcycle sent it to every cloud, but only CERN's reads it.
        if "url" in section and _AT_CERN.match(section["url"].text):
            given.put(f"{_PROJECT}.server_metadata", {"cern-services": "false"}, "")
        names = (name for title in self.own for name in listed_flavors(self.vac.sections[title]))
        if flavors := list(dict.fromkeys(names)):
            given.put(f"{_PROJECT}.flavors", flavors, "")
        yield from self.host_sections(self.title, given)

    def default_model(self, section: VacSection) -> Model:
        """Choose by the image, as Vcycle did: CernVM is published as a CD-ROM."""
        is_iso = "root_image" in section and section["root_image"].text.endswith(".iso")
        return Model.CERNVM3 if is_iso else Model.VM_RAW

    # --- the size of machines ---

    def pipe_of(self, title: str) -> str:
        """Return the title of the pipe that a section is or overrides; empty if there is none."""
        kind, *_, name = title.split()
        owners = (prefix for prefix in self.pipes if name.startswith(f"{prefix}-"))
        prefix = name if kind == "vacuum_pipe" else next(owners, "")
        return f"vacuum_pipe {self.space} {prefix}" if prefix else ""

    def with_inherited(self, title: str) -> VacSection:
        """Return a section with the options of its pipe, and the space's flavors if neither has any."""
        section = {**self.vac.sections.get(self.pipe_of(title), {}), **self.vac.sections[title]}
        of_space = self.vac.sections[self.title]
        if not listed_flavors(section):
            section |= {name: of_space[name] for name in FLAVOR_OPTIONS if name in of_space}
        return section

    def sized(self, title: str, section_name: str, checks: Mapping[str, Check]) -> str:
        """Return the section for a pipe or a target, with the size that its flavors gave it."""
        section = self.vac.sections[title]
        inherited = self.inherited[title]
        pipe = self.pipe_of(title)
        sizes = {} if isinstance(self.sizes, Problem) else self.sizes
        of_pipe = [sizes[name] for name in usable_flavors(self.inherited.get(pipe, {}), sizes, of_pipe=True)]
        # If a pipe's section has one size, that hides what its entries ask for.
        if names := usable_flavors(inherited, sizes, of_pipe=bool(pipe) and len(of_pipe) != 1):
            self.set_size(title, [sizes[name] for name in names], of_pipe)
            comment = f"# The size is that of the flavors {toml_text('', names)}."
        else:
            comment = self.without_size(title, listed_flavors(inherited))
        name = section_name.partition(".")[2]
        text = self.named(title, section_name, name, _without(section, *FLAVOR_OPTIONS), checks)
        return text and f"{text}\n{comment}"

    def set_size(self, title: str, flavors: Sequence[FlavorSize], of_pipe: Sequence[FlavorSize]) -> None:
        """Replace a section's options of size by those of its flavors; 0 for what only its pipe's have."""
        section = self.vac.sections[title]
        options = dict.fromkeys(size_options(of_pipe) if of_pipe else (), 0) | size_options(flavors)
        if "volume_gb_per_processor" in self.vac.sections[self.title]:
            options.pop("disk_gb_per_processor", None)  # each volume would be as large as the flavor's disk
        for name, value in options.items():
            if name not in RANGE_OPTIONS and name in section and section[name].text != str(value):
                text = f"a machine always gets the full size of its flavor, so {value} was imported instead"
                self.report(title, name, Problem("vcycle.size-of-flavor", text))
            section[name] = VacOption(str(value), self.vac.places[title])
        if len(flavors) == 1:
            section.pop("processors_per_machine", None)
            return
        counts = " or ".join(map(str, sorted(flavor.processors for flavor in flavors)))
        text = (
            "machines get the processors that the pipe asks for, 1 by default, and no longer all of their "
            f"flavor's {counts}"
        )
        remedy = "if that leaves processors unused, set min_processors in [targets.PREFIX-SUFFIX]"
        self.report(title, "", Problem("vcycle.size-of-pipe", text, remedy))

    def without_size(self, title: str, flavors: Sequence[str]) -> str:
        """Return the comment for a section whose flavors gave it no size."""
        if not isinstance(self.sizes, Problem):
            text = (
                "its size is not that of a flavor, because flavor_names has no flavor of the project with "
                "between min_processors and max_processors"
            )
            remedy = f"correct it and import again with --force, or {_SIZE_BY_HAND}"
            self.report(title, "", Problem("vcycle.no-flavor", text, remedy))
        return (
            "# Check min_processors and memory_per_processor: Vcycle took them from the first flavor that\n"
            f"# fits of {toml_text('', flavors)}."
        )
