"""Checks for `vacnet doctor` that systemd gives machines their grace period when the host shuts down."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from vacnet.cli.files import FOLDER, INSTALL_DROP_INS, INSTALL_PODMAN_DROP_IN, INSTALL_SHUTDOWN_UNIT
from vacnet.config.model import Model
from vacnet.config.site import Settings
from vacnet.console.doctor import good, warning
from vacnet.console.health import Finding
from vacnet.drivers.docker.client import is_podman
from vacnet.factory.systemd import unit_property
from vacnet.paths import exists

UNIT = "vacnet-shutdown.service"
PODMAN_DROP_IN = "etc/containers/containers.conf.d/10-vacnet.conf"
FORCED_AFTER_MINUTES = 30
"""systemd's default `JobTimeoutSec` of a reboot and a power-off."""
_LOSS = "so at a shutdown, workers may lose their broker, network or engine before their jobs are finished"


def check_shutdown(settings: Settings, root: Path) -> list[Finding]:
    """Check a host whose `vacnet.service` is running, and whose files are below `root`."""
    findings = [*_check_unit(), *_check_drop_ins(settings, root), *_check_time_limit(settings)]
    return findings or [good("shutdown.waits", "a shutdown waits for workers, up to their grace_seconds")]


def _check_unit() -> Iterator[Finding]:
    if unit_property(UNIT, "LoadState") == "not-found":
        remedy = f"as root, run `{INSTALL_SHUTDOWN_UNIT}` and `systemctl start {UNIT}`"
        yield warning("shutdown.unit-missing", f"systemd has no {UNIT}, {_LOSS}", remedy)
    elif not unit_property(UNIT, "WantedBy"):
        remedy = f"run `systemctl add-wants vacnet.service {UNIT}` and `systemctl start {UNIT}`"
        yield warning("shutdown.unit-unwanted", f"nothing starts {UNIT} at boot, {_LOSS}", remedy)
    elif unit_property(UNIT, "ActiveState") != "active" and not unit_property(UNIT, "Job"):
        remedy = f"run `systemctl start {UNIT}`"
        yield warning("shutdown.unit-inactive", f"{UNIT} is not active, {_LOSS}", remedy)


def _check_drop_ins(settings: Settings, root: Path) -> Iterator[Finding]:
    if not settings.pipes and all(target.machine_model is not Model.DOCKER for target in settings.targets):
        return
    names = sorted(str(path.relative_to(FOLDER)) for path in FOLDER.glob("systemd/system/*/*.conf"))
    if any(not exists(root / "etc" / name) and not exists(root / "usr/lib" / name) for name in names):
        yield warning(
            "shutdown.drop-ins-missing",
            "systemd lacks vacnet's drop-in files for Docker and Podman, so it may kill containers during "
            "their grace period",
            f"as root, run `{INSTALL_DROP_INS}` and `systemctl daemon-reload`",
        )
    if is_podman(settings.docker.socket.removeprefix("unix://")) and not exists(root / PODMAN_DROP_IN):
        yield warning(
            "shutdown.podman-exits",
            f"/{PODMAN_DROP_IN} is missing, so workers in Podman lose their jobs if the host shuts down "
            "while the factory is stopped",
            f"as root, run `{INSTALL_PODMAN_DROP_IN}` and `systemctl try-restart podman`",
        )


def _check_time_limit(settings: Settings) -> Iterator[Finding]:
    names = [target.name for target in settings.targets if target.grace_seconds > FORCED_AFTER_MINUTES * 60]
    limits = (unit_property(unit, "JobTimeoutUSec") for unit in ("reboot.target", "poweroff.target"))
    if names and f"{FORCED_AFTER_MINUTES}min" in limits:
        yield warning(
            "shutdown.forced-early",
            f"systemd forces a shutdown after {FORCED_AFTER_MINUTES} minutes, which is less than the "
            f"grace_seconds of {', '.join(names)}",
            "run `systemctl edit reboot.target poweroff.target`, and set JobTimeoutSec=90min under [Unit]",
        )
