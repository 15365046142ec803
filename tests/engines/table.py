"""The engines, one row each: how to see that it answers, what brings it, what starts it."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from tests.engines import applications, pilots, postgresql_workers, programs, queues, workers
from tests.engines.act import installed_act, probe_act
from tests.engines.apptainer import PACKAGES as APPTAINER_PACKAGES
from tests.engines.apptainer import installed_apptainer, probe_apptainer
from tests.engines.cloud_init import private_cloud_init, probe_cloud_init
from tests.engines.compose import installed_compose, probe_compose
from tests.engines.containerd_store import probe_containerd_store, unpacked_docker
from tests.engines.dockerd import private_docker
from tests.engines.gitea import installed_gitea, probe_gitea
from tests.engines.htcondor import probe_htcondor, unpacked_htcondor
from tests.engines.journald import probe_journald
from tests.engines.libvirtd import PACKAGES as LIBVIRT_PACKAGES
from tests.engines.libvirtd import means_of_libvirt
from tests.engines.nomad import installed_nomad, probe_nomad
from tests.engines.openstack.cloud import probe_openstack, unpacked_openstack
from tests.engines.podman import PACKAGES as PODMAN_PACKAGES
from tests.engines.podman import probe_podman
from tests.engines.private_docker import PACKAGES as PRIVATE_PACKAGES
from tests.engines.private_docker import opened_tun, probe_private_docker
from tests.engines.probe import (
    probe_ansible,
    probe_bwrap,
    probe_cc,
    probe_curl,
    probe_libvirt,
    probe_lintian,
    probe_mail,
    probe_nftables,
    probe_node,
    probe_nspawn,
    probe_promtool,
    probe_redis,
    probe_registry,
    probe_rpm,
    probe_shells,
    probe_site_testbed,
    probe_slurm,
    probe_sshd,
    probe_systemd_guest,
    probe_tshark,
)
from tests.guest.debian import PACKAGES as SYSTEMD_PACKAGES
from tests.guest.server import PACKAGES as SERVER_PACKAGES
from tools.engine import probe_docker

Start = Callable[[Path], AbstractContextManager[Mapping[str, str]]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Engine:
    """One engine."""

    name: str
    """As in `@pytest.mark.engine(name)`."""
    probe: Callable[[], str]
    """Return an empty text when it answers, else why not and what to do."""
    packages: tuple[str, ...]
    """Debian packages that bring it."""
    start: Start | None = None
    """Start it under a directory and give the environment that leads to it; None: nothing to start."""
    on_demand: bool = False
    """Installed only if a selected test needs it: only slow tests do."""


ENGINES: Mapping[str, Engine] = {
    engine.name: engine
    for engine in (
        Engine(name="act", probe=probe_act, packages=("iproute2",), start=installed_act, on_demand=True),
        Engine(
            name="airflow",
            probe=applications.AIRFLOW.probe,
            packages=("python3-venv", "iproute2"),
            start=applications.AIRFLOW.installed,
            on_demand=True,
        ),
        Engine(
            name="ansible",
            probe=probe_ansible,
            packages=("ansible-core", "python3-venv", "systemd"),
            on_demand=True,
        ),
        Engine(
            name="apptainer", probe=probe_apptainer, packages=APPTAINER_PACKAGES, start=installed_apptainer
        ),
        Engine(
            name="bullmq",
            probe=queues.probe_bullmq,
            packages=("iproute2",),
            start=queues.installed_bullmq,
            on_demand=True,
        ),
        Engine(name="bwrap", probe=probe_bwrap, packages=("bubblewrap",)),
        Engine(name="cc", probe=probe_cc, packages=("gcc", "libc6-dev"), on_demand=True),
        Engine(
            name="cloud-init",
            probe=probe_cloud_init,
            packages=("iproute2", "genisoimage"),
            start=private_cloud_init,
        ),
        Engine(
            name="compose",
            probe=probe_compose,
            packages=("iproute2",),
            start=installed_compose,
            on_demand=True,
        ),
        Engine(
            name="containerd-store",
            probe=probe_containerd_store,
            packages=("docker.io", "iptables", "iproute2"),
            start=unpacked_docker,
            on_demand=True,
        ),
        Engine(name="curl", probe=probe_curl, packages=("curl",)),
        Engine(
            name="docker",
            probe=probe_docker,
            packages=("docker.io", "iptables", "iproute2", "busybox-static", "btrfs-progs"),
            start=private_docker,
        ),
        Engine(
            name="gitea", probe=probe_gitea, packages=("iproute2",), start=installed_gitea, on_demand=True
        ),
        Engine(
            name="htcondor",
            probe=probe_htcondor,
            packages=("patchelf", "iproute2", "curl"),
            start=unpacked_htcondor,
            on_demand=True,
        ),
        Engine(name="journald", probe=probe_journald, packages=("systemd",)),
        Engine(name="libvirt", probe=probe_libvirt, packages=LIBVIRT_PACKAGES, start=means_of_libvirt),
        Engine(name="lintian", probe=probe_lintian, packages=("lintian",), on_demand=True),
        Engine(name="mail", probe=probe_mail, packages=("python3-aiosmtpd",), on_demand=True),
        Engine(
            name="nftables",
            probe=probe_nftables,
            packages=("nftables", "dnsmasq-base", "busybox-static"),
            on_demand=True,
        ),
        Engine(name="node", probe=probe_node, packages=("nodejs", "npm"), on_demand=True),
        Engine(
            name="nomad", probe=probe_nomad, packages=("iproute2",), start=installed_nomad, on_demand=True
        ),
        Engine(
            name="nspawn",
            probe=probe_nspawn,
            packages=("systemd-container", "mmdebstrap", "iproute2"),
            on_demand=True,
        ),
        Engine(
            name="openstack",
            probe=probe_openstack,
            packages=("iproute2", *SERVER_PACKAGES),
            start=unpacked_openstack,
            on_demand=True,
        ),
        Engine(name="pgbouncer", probe=queues.probe_pgbouncer, packages=("pgbouncer",), on_demand=True),
        Engine(
            name="pilot-image",
            probe=pilots.probe_image,
            packages=("mmdebstrap",),
            start=pilots.built_image,
            on_demand=True,
        ),
        Engine(
            name="pilots",
            probe=pilots.probe_pilots,
            packages=pilots.PACKAGES,
            start=pilots.installed_pilots,
            on_demand=True,
        ),
        Engine(name="podman", probe=probe_podman, packages=PODMAN_PACKAGES, on_demand=True),
        Engine(name="postgresql", probe=queues.probe_postgresql, packages=("postgresql",), on_demand=True),
        Engine(
            name="postgresql-workers",
            probe=postgresql_workers.probe,
            packages=("iproute2", "python3-venv"),
            start=postgresql_workers.installed,
            on_demand=True,
        ),
        Engine(
            name="programs",
            probe=programs.probe_programs,
            packages=tuple(programs.FILES.values()),
            on_demand=True,
        ),
        Engine(
            name="private-docker", probe=probe_private_docker, packages=PRIVATE_PACKAGES, start=opened_tun
        ),
        Engine(name="promtool", probe=probe_promtool, packages=("prometheus",), on_demand=True),
        Engine(name="rabbitmq", probe=queues.probe_rabbitmq, packages=("rabbitmq-server",), on_demand=True),
        Engine(name="redis", probe=probe_redis, packages=("redis-server",), on_demand=True),
        Engine(
            name="registry",
            probe=probe_registry,
            packages=("docker-registry", "docker.io", "busybox-static", "git"),
            on_demand=True,
        ),
        Engine(
            name="releases",
            probe=workers.FOR_RELEASES.probe,
            packages=("python3-venv",),
            start=workers.FOR_RELEASES.installed,
            # Where it is needed, it comes first, because a test may ask from a network that has no way out.
            on_demand=hasattr(os, "pidfd_open"),
        ),
        Engine(name="rpm", probe=probe_rpm, packages=("rpm",), on_demand=True),
        Engine(name="shells", probe=probe_shells, packages=("zsh", "fish"), on_demand=True),
        Engine(name="sidekiq", probe=queues.probe_sidekiq, packages=("ruby-sidekiq",), on_demand=True),
        Engine(
            name="slurm",
            probe=probe_slurm,
            packages=("slurmctld", "slurmd", "slurm-client", "munge", "iproute2"),
            on_demand=True,
        ),
        Engine(
            name="site-testbed",
            probe=probe_site_testbed,
            packages=("openssh-server", "dnsmasq-base", "socat"),
            on_demand=True,
        ),
        Engine(
            name="sshd",
            probe=probe_sshd,
            packages=("openssh-server", "openssh-client", "iproute2", "procps", "sudo"),
            on_demand=True,
        ),
        Engine(name="systemd", probe=probe_systemd_guest, packages=SYSTEMD_PACKAGES),
        Engine(
            name="temporal",
            probe=applications.probe_temporal,
            packages=("python3-venv", "iproute2", "jq"),
            start=applications.installed_temporal,
            on_demand=True,
        ),
        Engine(name="tshark", probe=probe_tshark, packages=("tshark",)),
        Engine(
            name="valkey",
            probe=queues.probe_valkey,
            packages=("iproute2",),
            start=queues.installed_valkey,
            on_demand=True,
        ),
        Engine(
            name="workers",
            probe=workers.ENVIRONMENT.probe,
            packages=("python3-venv", "curl", "iproute2"),
            start=workers.ENVIRONMENT.installed,
            on_demand=True,
        ),
    )
}


def wanted() -> bool:
    """Tell whether missing engines are to be brought, and are a failure if they cannot be."""
    return bool(os.environ.get("CI")) or os.environ.get("ENGINES") == "install"
