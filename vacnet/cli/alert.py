"""`vacnet alert test`."""

from __future__ import annotations

from typing import Annotated

from vacnet.cli import output
from vacnet.cli.app import FACTORY, LOCAL, FactoryOptions, group
from vacnet.cli.hosts.reach import client_of

app = group("alert")


@app.command(name="test")
def send_test(*, factory: Annotated[str | None, FACTORY] = None, options: FactoryOptions = LOCAL) -> None:
    """Send a test message with a factory's `alert_command`.

    The factory runs the command itself, as it would for a real problem. If the
    command succeeds, any warning about its earlier failure ends.

    Example: vacnet alert test

    Args:
        factory: Use the factory of another host, through your own ssh login.
        options: Whom to ask and how to print.
    """
    with client_of(factory, options, ("alert", "test")) as client:
        sent = client.send_test_alert()
    if options.json:
        output.print_json(sent)
    else:
        print(f"alert_command succeeded on {sent.factory}; check that the test message has arrived")
