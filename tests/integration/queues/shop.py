"""Three real factories that run the unchanged worker of an application, by the target that a user writes."""

from __future__ import annotations

from tests.integration.examples.site import Site
from tests.integration.queues.applications import Application
from vacnet.api.space import MachineState

FACTORIES = 3


class Shop:
    """The target `shop`. `options` are further lines of it; without an `image`, its workers are processes."""

    def __init__(self, site: Site, app: Application, options: str = "", image: str = "", **keys: str) -> None:
        """`keys` are further ones of its `queue`."""
        self.site, self.app = site, app
        queue = {"kind": app.kind, "url": "${BROKER_URL}", "name": app.queue} | keys
        variables = site.directory / "shop.env"
        variables.write_text("".join(f"{name}={value}\n" for name, value in app.environment.items()))
        variables.chmod(0o600)
        command = f'command = "{" ".join(app.command)}"\nworking_directory = "{app.directory}"'
        self.settings = f"""
            [targets.shop]
            target_share = 1
            {f'root_image = "docker://{image}"' if image else command}
            environment_file = "{variables}"
            queue = {{ {", ".join(f'{key} = "{value}"' for key, value in queue.items())} }}
            mounts = ["{app.directory}"]
            {options}
        """

    def start(self, processors: int, others: str = "") -> None:
        """Start the factories, and wait until all know that the queue is empty."""
        self.site.start(self.settings + others, FACTORIES, processors)
        self.site.wait(self._is_empty_for_all, "the queue is asked")

    def _is_empty_for_all(self) -> bool:
        targets = (target for factory in self.site.factories for target in factory.space().targets)
        return all(target.waiting == 0 for target in targets)

    def machines(self) -> list[MachineState]:
        return self.site.machines("shop")

    def workers(self) -> list[MachineState]:
        """Return the machines that have not ended."""
        return [one for one in self.machines() if not one.outcome]

    def wait_for_ends(self, *jobs: str) -> None:
        self.site.wait(lambda: set(jobs) <= set(self.app.ended()), "the jobs end")

    def wait_until_idle(self) -> None:
        self.site.wait(lambda: not self.workers(), "no worker is left")
