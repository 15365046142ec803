"""The traits of each model of machine, and of each engine that runs machines.

A *model* is what a target asks for with `machine_model`, and is the same everywhere. An *engine* runs some
models: a `vm` is started by libvirt on a host, and by OpenStack in a cloud.

Other code asks for a trait, which says why it treats a machine differently, and never for a model or an
engine by its name. Traits have no defaults, so a new model or engine has to answer every question, and a new
question has to be answered for all of them.
"""

import enum
from collections.abc import Mapping
from types import MappingProxyType

import msgspec
from msgspec.structs import replace


class Model(enum.StrEnum):
    """`machine_model`: the kind of machine."""

    CERNVM3 = "cernvm3"
    CERNVM4 = "cernvm4"
    VM_RAW = "vm-raw"
    VM = "vm"
    DOCKER = "docker"
    APPTAINER = "apptainer"
    PROCESS = "process"


MODEL_ALIASES: Mapping[str, Model] = MappingProxyType({"singularity": Model.APPTAINER})

METADATA_SERVICE = "http://169.254.169.253"
"""Where machines find the metadata service, as in Vac."""


class MachineKind(msgspec.Struct, frozen=True, kw_only=True):
    """What machines are called. Similar models share a kind."""

    code: str
    """Two letters, which the record and the control API hold."""
    name: str
    """In tables."""
    legend: str
    """In plots."""
    plural: str
    """In messages."""
    vac_name: str
    """In replies to Vac's queries. Vac shows `??` for a name that it does not know."""


class ModelTraits(msgspec.Struct, frozen=True, kw_only=True):
    """What the machines of a model are like."""

    kind: MachineKind

    has_image: bool
    """It runs from `root_image`. Otherwise it runs a program of the host, and sees the host's files."""
    has_container_image: bool
    """The image may be `docker://NAME`. It can name its own program, and vacnet's files are bound into it."""
    has_disk_image: bool
    """vacnet downloads and checks the image, and the machine boots from it."""
    image_may_be_file: bool
    """A `root_image` that looks like a path is one. Otherwise the engine looks the name up."""
    has_scratch_disk: bool
    runs_cloud_init: bool
    """cloud-init reads its `user_data`, also from a seed disk, so it can do without a network."""

    runs_program: bool
    """vacnet starts a program in it, with arguments and variables. It can signal that program, learn its exit
    code, and run other commands beside it. Otherwise only `user_data` says what the machine does."""
    runs_program_in_cloud: bool
    """That also works inside a server of a cloud, apart from running other commands."""
    has_own_kernel: bool
    """It mounts its own file systems and CernVM-FS, the host cannot see how much memory it needs, and its
    output is that of a console."""
    gets_gpus: bool
    """A host can pass GPUs to it."""

    features_place: str
    """The directory or URL in which it finds its features and its token; empty for its own directory."""
    joboutputs_place: str
    """Its `$JOBOUTPUTS`, if that is not in `features_place` too."""
    selinux_type: str
    """The type of the directories that its engine can write to; empty if any will do."""

    runs_as_process_user: bool
    runs_as_container_user: bool
    """It runs as `container_user` or the image's user, who may not be known before it starts."""
    may_gain_privileges: bool
    """Its engine follows `allow_new_privileges`."""
    may_run_init: bool
    """Its engine follows `init`."""
    uses_sandbox: bool
    """Only vacnet's own sandbox isolates it, and can give it a private network and Docker. With `sandbox`
    `none`, it has the host's name and process ids."""
    shares_host_network: bool
    has_named_objects: bool
    """Its engine has networks and volumes that a target can name."""
    is_allowed_in_pipes: bool
    """A pipe may choose it unless `allow_machine_models` says otherwise."""

    @property
    def uses_metadata_service(self) -> bool:
        return self.features_place == METADATA_SERVICE


_VIRTUAL_MACHINE = ModelTraits(
    kind=MachineKind(
        code="VM", name="VM", legend="virtual machines", plural="virtual machines", vac_name="vm-raw"
    ),
    has_image=True,
    has_container_image=False,
    has_disk_image=True,
    image_may_be_file=True,
    has_scratch_disk=False,
    runs_cloud_init=True,
    runs_program=False,
    runs_program_in_cloud=False,
    has_own_kernel=True,
    gets_gpus=False,
    features_place=METADATA_SERVICE,
    joboutputs_place="",
    selinux_type="svirt_image_t",
    runs_as_process_user=False,
    runs_as_container_user=False,
    may_gain_privileges=False,
    may_run_init=False,
    uses_sandbox=False,
    shares_host_network=False,
    has_named_objects=False,
    is_allowed_in_pipes=True,
)
_CERNVM = replace(_VIRTUAL_MACHINE, runs_cloud_init=False)
"""It loads its operating system over the network."""

_DOCKER_CONTAINER = ModelTraits(
    kind=MachineKind(
        code="DC", name="docker", legend="docker", plural="Docker containers", vac_name="docker"
    ),
    has_image=True,
    has_container_image=True,
    has_disk_image=False,
    image_may_be_file=False,
    has_scratch_disk=False,
    runs_cloud_init=False,
    runs_program=True,
    runs_program_in_cloud=True,
    has_own_kernel=False,
    gets_gpus=True,
    features_place="/etc",
    joboutputs_place="/var/spool/joboutputs",
    selinux_type="container_file_t",
    runs_as_process_user=False,
    runs_as_container_user=True,
    may_gain_privileges=True,
    may_run_init=True,
    uses_sandbox=False,
    shares_host_network=False,
    has_named_objects=True,
    is_allowed_in_pipes=True,
)

_APPTAINER_CONTAINER = ModelTraits(
    kind=MachineKind(
        code="SC", name="apptainer", legend="apptainer", plural="Apptainer containers", vac_name="singularity"
    ),
    has_image=True,
    has_container_image=True,
    has_disk_image=False,
    image_may_be_file=True,
    has_scratch_disk=False,
    runs_cloud_init=False,
    runs_program=True,
    runs_program_in_cloud=False,
    has_own_kernel=False,
    gets_gpus=True,
    features_place="/tmp",  # noqa: S108 (inside the container)
    joboutputs_place="",
    selinux_type="",
    runs_as_process_user=True,
    runs_as_container_user=False,
    may_gain_privileges=False,
    may_run_init=False,
    uses_sandbox=False,
    shares_host_network=True,
    has_named_objects=False,
    is_allowed_in_pipes=True,
)

_PROCESS = ModelTraits(
    kind=MachineKind(code="PR", name="process", legend="processes", plural="processes", vac_name="process"),
    has_image=False,
    has_container_image=False,
    has_disk_image=False,
    image_may_be_file=False,
    has_scratch_disk=False,
    runs_cloud_init=False,
    runs_program=True,
    runs_program_in_cloud=False,
    has_own_kernel=False,
    gets_gpus=True,
    features_place="",
    joboutputs_place="",
    selinux_type="",
    runs_as_process_user=True,
    runs_as_container_user=False,
    may_gain_privileges=False,
    may_run_init=False,
    uses_sandbox=True,
    shares_host_network=True,
    has_named_objects=False,
    is_allowed_in_pipes=False,
)

MODEL_TRAITS: Mapping[Model, ModelTraits] = MappingProxyType(
    {
        Model.CERNVM3: _CERNVM,
        Model.CERNVM4: _CERNVM,
        Model.VM_RAW: replace(_VIRTUAL_MACHINE, has_scratch_disk=True),
        Model.VM: _VIRTUAL_MACHINE,
        Model.DOCKER: _DOCKER_CONTAINER,
        Model.APPTAINER: _APPTAINER_CONTAINER,
        Model.PROCESS: _PROCESS,
    }
)

TRAITS_OF_KIND: Mapping[str, ModelTraits] = MappingProxyType(
    {traits.kind.code: traits for traits in MODEL_TRAITS.values()}
)
"""By the code of each kind, the traits of one of its models. A newer factory may send another code."""


class EngineTraits(msgspec.Struct, frozen=True, kw_only=True):
    """What an engine is like, whichever model it runs."""

    name: str
    """Of its section `[runtimes.NAME]` and its folder in `drivers/`. Stored state holds it too."""
    models: frozenset[Model]
    is_remote: bool
    """Its machines run on other hosts, so they outlive a reboot of this one."""
    has_address: bool
    """The settings say where it is. If they change, machines may remain at the earlier address."""


PROCESS = EngineTraits(name="process", models=frozenset({Model.PROCESS}), is_remote=False, has_address=False)
APPTAINER = EngineTraits(
    name="apptainer", models=frozenset({Model.APPTAINER}), is_remote=False, has_address=False
)
DOCKER = EngineTraits(name="docker", models=frozenset({Model.DOCKER}), is_remote=False, has_address=True)
LIBVIRT = EngineTraits(
    name="libvirt",
    models=frozenset({Model.CERNVM3, Model.CERNVM4, Model.VM_RAW, Model.VM}),
    is_remote=False,
    has_address=True,
)
OPENSTACK = EngineTraits(
    name="openstack",
    models=LIBVIRT.models | DOCKER.models | APPTAINER.models,
    is_remote=True,
    has_address=True,
)

ENGINES = (PROCESS, APPTAINER, DOCKER, LIBVIRT, OPENSTACK)
HOST_ENGINES = tuple(engine for engine in ENGINES if not engine.is_remote)
HOST_ENGINE_OF: Mapping[Model, EngineTraits] = MappingProxyType(
    {model: engine for engine in HOST_ENGINES for model in engine.models}
)
CLOUD_MODELS = frozenset(model for engine in ENGINES if engine.is_remote for model in engine.models)
