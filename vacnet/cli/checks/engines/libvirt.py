"""Checks of a host that runs virtual machines with libvirt."""

from __future__ import annotations

import asyncio
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from vacnet.api.status import Status
from vacnet.config.engines import LIBVIRT
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.console.doctor import bad
from vacnet.console.health import Finding
from vacnet.drivers.host import KVM, QEMU, inspect_kvm
from vacnet.drivers.libvirt.driver import find_engine_problem
from vacnet.host.checks import at_setting


def check_engine(settings: Settings, targets: Sequence[Target]) -> Iterator[FileProblem]:
    if problem := asyncio.run(find_engine_problem(settings.libvirt)):
        yield at_setting(settings, "runtimes.libvirt.uri", problem, targets[0].places.get("machine_model"))


def diagnose_kvm(settings: Settings, root: Path) -> Iterator[Finding]:
    """Yield for `doctor` what makes virtual machines slow on the host whose files are below `root`."""
    if not any(target.machine_model in LIBVIRT.models for target in settings.targets):
        return
    found = inspect_kvm(None, frozenset(), "", root)
    wanted = settings.libvirt.domain_type
    if problem := found.missing_kvm:
        effect = "cannot start" if wanted == KVM else "are emulated, which is slow"
        if wanted != QEMU:
            text = f"KVM is not available ({problem.text}), so virtual machines {effect}"
            yield Finding(Status.WARNING, "host", replace(problem, text=text))
    elif not (root / "dev/kvm").stat().st_mode & (stat.S_IRGRP | stat.S_IWGRP):
        yield bad(
            "host.kvm-root-only",
            "only root can use /dev/kvm, so libvirt probes QEMU again each time a machine starts, which "
            "takes a minute",
            "run `chgrp kvm /dev/kvm; chmod 660 /dev/kvm`, and add a udev rule that does so at each boot",
        )
