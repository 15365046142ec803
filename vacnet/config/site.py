"""The structs for all validated settings of a factory: `Settings`, and its `PipeSource` for each pipe."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Annotated

import msgspec
from msgspec.structs import replace

from vacnet.config import patterns
from vacnet.config.digest import changed_fields, content_digest
from vacnet.config.engines import HOST_ENGINE_OF, MODEL_ALIASES, MODEL_TRAITS, OPENSTACK, EngineTraits, Model
from vacnet.config.file_problems import Place
from vacnet.config.model import MODEL_CHOICE, USER_DATA_FILES, USER_DATA_OPTIONS, Target
from vacnet.config.program import for_digest
from vacnet.config.sections import (
    EMPTY,
    AccountingSettings,
    ApptainerSettings,
    ControlSettings,
    DockerSettings,
    DowntimeSettings,
    FactorySettings,
    FetchSettings,
    LibvirtSettings,
    MetadataSettings,
    MetricsSettings,
    OpenStackSettings,
    ProcessSettings,
    SpaceSettings,
    VacQuerySettings,
)
from vacnet.config.values import Setting, boolean, line, list_of

_IMAGE_PATTERNS = list_of(line(1024), 256).called("a list of patterns")


class PipeSource(msgspec.Struct, frozen=True, kw_only=True):
    """A `[pipes.PREFIX]` section: where targets come from, and what the site allows for them."""

    prefix: str
    vacuum_pipe_url: Annotated[str, Setting(patterns.PIPE_ADDRESS, required=True)]
    """The address at which the pipe is published. This setting is required."""
    target_share: float = 0.0
    """Weight of all its targets together, divided as the pipe says."""
    allow_machine_models: Annotated[
        frozenset[Model], Setting(list_of(MODEL_CHOICE, len(Model) + len(MODEL_ALIASES)))
    ] = frozenset(model for model, traits in MODEL_TRAITS.items() if traits.is_allowed_in_pipes)
    """The values of `machine_model` that the pipe may use. `process` is allowed only if you list it here."""
    allow_images: Annotated[tuple[str, ...], Setting(_IMAGE_PATTERNS)] = ()
    """Patterns of the images that the pipe may use, such as `docker://registry.example.org/*`. By default,
    all images are allowed."""
    allow_private_images: Annotated[tuple[str, ...], Setting(_IMAGE_PATTERNS)] = ()
    """Patterns of the names or ids of private cloud images that the pipe may boot."""
    allow_local_addresses: Annotated[bool, Setting(boolean())] = False
    """Allows the pipe to use `user_data` and images at loopback and link-local addresses. A pipe that is on
    this host can always use such addresses."""
    options: Mapping[str, object] = MappingProxyType({})
    """The section's target options, checked and converted. They override the pipe's values."""
    places: Mapping[str, Place] = MappingProxyType({})
    """Where each option is set."""
    place: Place = Place("")


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of a factory, checked and complete.

    A field that holds a struct is the section with that name, or `[runtimes.NAME]` for a `RuntimeSettings`.
    """

    space: SpaceSettings
    factory: FactorySettings
    process: ProcessSettings
    apptainer: ApptainerSettings = ApptainerSettings()
    docker: DockerSettings = DockerSettings()
    libvirt: LibvirtSettings = LibvirtSettings()
    openstack: OpenStackSettings = OpenStackSettings()
    fetch: FetchSettings
    control: ControlSettings
    metrics: MetricsSettings = MetricsSettings()
    metadata: MetadataSettings = MetadataSettings()
    accounting: AccountingSettings = AccountingSettings()
    vacquery: VacQuerySettings = VacQuerySettings()
    downtime: DowntimeSettings = DowntimeSettings()
    state_directory: Annotated[str, Setting(patterns.HOST_PATH, restart=True)]
    """The directory for the factory's database and the files of its machines. The default is
    `/var/lib/vacnet`. Drain the host before you change it, because a new directory has no record of the
    running machines."""
    targets: tuple[Target, ...] = ()
    """The targets in `[targets.NAME]` that do not belong to a pipe."""
    pipes: tuple[PipeSource, ...] = ()
    target_overrides: Mapping[str, Mapping[str, object]] = MappingProxyType({})
    """`[targets.PREFIX-SUFFIX]` for targets from pipes. These options override all others."""
    defaults: Mapping[str, object] = MappingProxyType({})
    """`[defaults]`, which override only the built-in values."""
    user_data_options: Annotated[
        Mapping[str, str], Setting(USER_DATA_OPTIONS, prefix="user_data_option_")
    ] = EMPTY
    """Values that replace `##user_data_option_NAME##` in the `user_data` of all targets."""
    user_data_files: Annotated[Mapping[str, str], Setting(USER_DATA_FILES, prefix="user_data_file_")] = EMPTY
    """Files whose contents replace `##user_data_option_NAME##` in the `user_data` of all targets."""
    sources: tuple[str, ...] = ()
    """The files read, in the order of their precedence, lowest first."""
    files_directory: str = ""
    """By default, a target's `files_directory` is the folder in here with the target's name or prefix."""
    runs_as_root: bool = False
    """True when the factory is root: then process machines need a `process_user`."""
    override_active: bool = False
    """True while `/run/vacnet/override.toml` is in force."""
    places: Mapping[str, Place] = MappingProxyType({})
    """Where each dotted key is set. Other keys have their built-in value.

    Keys are canonical: `user_data_options.XXX` also where Vac's `user_data_option_XXX` is written.
    """

    @property
    def in_cloud(self) -> bool:
        """Whether the factory looks after a project of a cloud, and so runs no machines on its host."""
        return bool(self.openstack.cloud)

    def engine_of(self, model: Model) -> EngineTraits:
        """Return the engine to which this factory gives machines of a model. A cloud's may refuse them."""
        return OPENSTACK if self.in_cloud else HOST_ENGINE_OF[model]

    @property
    def may_run_processes(self) -> bool:
        """Whether processes would run as a user other than root. A project's factory runs none."""
        return not self.runs_as_root or bool(self.process.process_user) or self.in_cloud

    @property
    def has_own_process_settings(self) -> bool:
        """Whether any target, also of a pipe, may have another user or sandbox than `[runtimes.process]`."""
        sections = (self.defaults, *self.target_overrides.values(), *(pipe.options for pipe in self.pipes))
        in_sections = any(section.get("process_user") or section.get("sandbox") for section in sections)
        return in_sections or any(target.process_user or target.sandbox for target in self.targets)

    def digest(self) -> bytes:
        """Return an 8-byte digest of the settings that a site's factories should share (targets, pipes)."""
        pipes = [replace(pipe, options=for_digest(pipe.options)) for pipe in self.pipes]
        common = {
            "targets": [(target.digest().hex(), target.target_share) for target in self.targets],
            "pipes": [changed_fields(pipe, {"places", "place"}) for pipe in pipes],
            "target_overrides": {name: for_digest(one) for name, one in self.target_overrides.items()},
            "defaults": for_digest(self.defaults),
            "user_data_options": self.user_data_options,
        }
        return content_digest(b"vacnet-settings", common)
