"""`vacnet config`: creates, imports, checks and shows the settings of this host's factory."""

from vacnet.cli.app import group
from vacnet.cli.config import check, example, import_vac, init, show

app = group("config")
app.command(init.init)
app.command(example.example)
app.command(import_vac.import_vac, name="import")
app.command(check.check)
app.command(show.show)
