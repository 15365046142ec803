"""Checks for `vacnet doctor` that systemd gives machines their grace period when the host shuts down."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from vacnet.cli.checks.engines.docker import diagnose_drop_ins
from vacnet.cli.files import INSTALL_SHUTDOWN_UNIT
from vacnet.config.libraries.library import SHUTDOWN_SECONDS
from vacnet.config.site import Settings
from vacnet.console.doctor import good, warning
from vacnet.console.health import Finding
from vacnet.factory.systemd import unit_property

UNIT = "vacnet-shutdown.service"
FORCED_AFTER_MINUTES = SHUTDOWN_SECONDS // 60
_LOSS = "so at a shutdown, workers may lose their broker, network or engine before their jobs are finished"


def check_shutdown(settings: Settings, root: Path) -> list[Finding]:
    """Check a host whose `vacnet.service` is running, and whose files are below `root`."""
    findings = [*_check_unit(), *diagnose_drop_ins(settings, root), *_check_time_limit(settings)]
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


def _check_time_limit(settings: Settings) -> Iterator[Finding]:
    names = [target.name for target in settings.targets if target.grace_seconds > SHUTDOWN_SECONDS]
    limits = (unit_property(unit, "JobTimeoutUSec") for unit in ("reboot.target", "poweroff.target"))
    if names and f"{FORCED_AFTER_MINUTES}min" in limits:
        yield warning(
            "shutdown.forced-early",
            f"systemd forces a shutdown after {FORCED_AFTER_MINUTES} minutes, which is less than the "
            f"grace_seconds of {', '.join(names)}",
            "run `systemctl edit reboot.target poweroff.target`, and set JobTimeoutSec=90min under [Unit]",
        )
