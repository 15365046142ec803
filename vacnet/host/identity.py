"""What machines are told about this host."""

from __future__ import annotations

from vacnet.config.site import Settings
from vacnet.machines.spec import HostIdentity


def build_identity(settings: Settings, owner: str, boot_id: str) -> HostIdentity:
    """Return what machines are told about this host. `owner` labels the factory's objects in engines."""
    factory = settings.factory
    host, dot, domain = factory.name.partition(".")
    pins = factory.pin_processors and not settings.in_cloud
    return HostIdentity(
        factory=factory.name,
        labelled=owner,
        space=settings.space.name,
        boot_id=boot_id,
        host=host,
        domain=dot + domain,
        machine_name_pattern=factory.machine_name_pattern,
        site=factory.site,
        pinned_processors=factory.processors if pins else 0,
        benchmark_name=factory.benchmark_name,
        benchmark_per_processor=factory.benchmark_per_processor,
        machinefeatures_options=factory.machinefeatures_options,
        user_data_options=settings.user_data_options,
        user_data_files=settings.user_data_files,
    )
