"""`python -m tools.pages` writes the tables of the code into the documents that show them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from tools.pages.dashboard import dashboard_page
from tools.pages.dissector import dissector_page
from tools.pages.events import events_page
from tools.pages.json_output import json_page
from tools.pages.markdown import ROOT
from tools.pages.monitoring import metrics_page
from tools.pages.pipe_schema import pipe_schema
from tools.pages.settings import settings_page
from tools.pages.specification import spec_page
from tools.pages.states import life_cycle_page
from vacnet.config.settings import HostDefaults
from vacnet.config.show import example_peers, example_settings

_HOST: Final = HostDefaults(
    node_name="factory1.example.org",
    processors=16,
    state_directory="/var/lib/vacnet",
    runtime_directory="/run/vacnet",
    config_directory="/etc/vacnet",
    runs_as_root=True,
)
"""Of the example: what `vacnet config init` writes differs from it in the name and the processors."""

PAGES: Final[Mapping[str, Callable[[], str]]] = {
    "conf/vacnet.toml": lambda: example_settings(_HOST),
    "conf/peers.toml": example_peers,
    "conf/pipe.schema.json": pipe_schema,
    "docs/operating/dashboard.md": dashboard_page,
    "docs/reference/events.md": events_page,
    "docs/reference/json.md": json_page,
    "docs/development/life-cycle.md": life_cycle_page,
    "docs/reference/metrics.md": metrics_page,
    "docs/reference/settings.md": settings_page,
    "protocol/SPEC.md": spec_page,
    "protocol/vacnet.lua": dissector_page,
}
"""Path in the project to what makes it."""


def main() -> None:
    """Write every page."""
    for path, page in PAGES.items():
        (ROOT / path).write_text(page(), encoding="utf-8")


if __name__ == "__main__":
    main()
