"""What the members of a space and the nodes of a testbed have in common."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from vacnet.api.answers import SpaceState
from vacnet.api.client import Client, ClientError
from vacnet.quantities import plural


@dataclass
class Factory:
    """A factory on this host, running or not: where its files are, and how it is asked."""

    number: int
    """From 1."""
    name: str
    directory: Path

    @property
    def config(self) -> Path:
        """Return the directory of its settings."""
        return self.directory / "config"

    @property
    def state(self) -> Path:
        """Return its state directory, with record and machines."""
        return self.directory / "state"

    @property
    def socket(self) -> Path:
        """Return its control socket."""
        return self.state / "control.sock"

    def client(self) -> Client:
        """Return a client of its control socket."""
        return Client(self.socket)

    def space(self) -> SpaceState | None:
        """Return the space as it sees it; None when it does not answer."""
        try:
            return self.client().space()
        except ClientError:
            return None

    def live(self) -> int:
        """Return how many factories it sees live, itself included; 0 when it does not answer."""
        space = self.space()
        return sum(one.state == "live" for one in space.factories) if space else 0

    def summary(self, count: int) -> str:
        """Return in words what it sees of `count` factories, and what it runs."""
        space = self.space()
        if space is None:
            return "factory does not answer"
        live = sum(one.state == "live" for one in space.factories)
        machines = sum(one.machines_running for one in space.factories if one.itself)
        return f"sees {live} of {count} live, {plural(machines, 'machine')}, vacnet {space.version}"
