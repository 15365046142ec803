"""What a factory's settings mean for its agent."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from vacnet import __version__
from vacnet.agent.events import AgentSettings
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.host.settings import UNLIMITED, RunOptions, factory_resources, find, read, waits_for_restart

# Pushes from every release import these names from this module (`site/push/far/check.py`).
# Without them, a push would no longer refuse settings that rename this factory.
__all__ = ["RunOptions", "find", "read", "waits_for_restart"]

LAST_GOOD_SETTINGS = (
    "the settings have errors, so no new machines will start; `vacnet config check` shows where"
)


def for_agent(
    settings: Settings,
    targets: tuple[Target, ...],
    advertised: Callable[[str], str] = str,
    offered: int = 0,
    given_up: int = 0,
) -> AgentSettings:
    """Return the settings that the agent needs.

    Args:
        settings: the settings of the factory.
        targets: the site's own targets and those of all pipes.
        advertised: replaces the host name in an address by its IP address.
        offered: the processors that the factory's project has room for, if it looks after one.
        given_up: the servers that its cloud is still building for machines that are over.
    """
    factory = settings.factory
    space = settings.space
    room = factory_resources(factory)
    of_host = AgentSettings(
        space=space.name,
        factory=factory.name,
        processors=factory.processors,
        targets=targets,
        memory_bytes=room.memory_bytes,
        disk_bytes=room.disk_bytes,
        gpus=factory.gpus,
        machines_per_gpu=1 if settings.in_cloud else factory.machines_per_gpu,
        weight=factory.benchmark_per_processor or 1.0,
        overload_per_processor=factory.overload_per_processor,
        memory_free_bytes_min=factory.memory_free_bytes_min,
        disk_free_bytes_min=factory.disk_free_bytes_min,
        processors_per_superslot=factory.processors_per_superslot,
        overflow_after_seconds=factory.overflow_after_seconds,
        may_be_away=factory.may_be_away,
        in_cloud=settings.in_cloud,
        advertise=advertised(space.advertise),
        exclude=frozenset(space.exclude),
        settings_digest=settings.digest(),
        software_version=__version__,
    )
    if not settings.in_cloud:
        return of_host
    # Flavors decide on memory, disk and GPUs, and servers need only room for their outputs on this host.
    unlimited = dict.fromkeys(("memory_bytes", "disk_bytes", "gpus", "overload_per_processor"), UNLIMITED)
    starting_max = max(1, settings.openstack.max_servers_building - given_up)
    return replace(
        of_host, processors=offered, memory_free_bytes_min=0, starting_max=starting_max, **unlimited
    )
