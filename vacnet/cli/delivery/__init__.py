"""`vacnet delivery`: lets this host bring its last push to hosts that have missed it."""

from vacnet.cli.app import group
from vacnet.cli.delivery import check, run, unit

app = group("delivery")
app.command(unit.allow)
app.command(unit.forbid)
app.command(check.check)
app.command(run.run)
