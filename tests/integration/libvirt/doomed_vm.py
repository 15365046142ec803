"""The doomed daemon of the fault points, with virtual machines: `-m tests.integration.libvirt.doomed_vm DIR`.

What is another thing with libvirt than with processes stands here: whose calls fail first, and what a foreign
hand does to a machine (`virsh undefine`, `virsh destroy`).
"""

from __future__ import annotations

import importlib
import sys
from pathlib import Path
from typing import ClassVar

from tests.integration.faults import doomed
from tests.integration.faults.failing import Failing
from vacnet.drivers.libvirt import domain as libvirt_domain
from vacnet.drivers.libvirt.driver import LibvirtDriver
from vacnet.drivers.libvirt.status import fetch_labels
from vacnet.factory import drivers


class Troubled(Failing, LibvirtDriver):
    """The libvirt driver, of which the first calls fail as an engine's that is away."""

    away = doomed.FATE.away
    places: ClassVar[dict[Path, tuple[str, str]]] = {}
    """Directory of machines to the libvirt they are on, and the factory they are of."""

    def __init__(self, settings, state_directory, factory, *given, **more):
        super().__init__(settings, state_directory, factory, *given, **more)
        self.places[state_directory / "machines"] = (settings.uri, factory)


def remove(directory):
    """Remove a machine's domain as somebody does who knows nothing of vacnet."""
    uri, factory = Troubled.places[directory.parent]
    connection = importlib.import_module("libvirt").open(uri)
    for domain in connection.listAllDomains(0):
        # A machine's id is its factory's alone.
        if (
            libvirt_domain.machine_id_from_labels(fetch_labels(domain), factory, domain.UUIDString())
            == directory.name
        ):
            domain.undefine()  # first: so that it is gone, and not ended, when it is destroyed
            domain.destroy()
    connection.close()


if __name__ == "__main__":
    setattr(drivers, "LibvirtDriver", Troubled)  # noqa: B010 (the module exports no such name)
    setattr(doomed, "remove", remove)  # noqa: B010
    sys.exit(doomed.main())
