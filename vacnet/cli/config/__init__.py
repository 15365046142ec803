"""`vacnet config`: creates, imports, checks and shows this host's settings, and pushes them to others."""

from vacnet.cli.app import group
from vacnet.cli.config import check, example, import_files, init, show
from vacnet.cli.push.command import push

app = group("config")
app.command(init.init)
app.command(example.example)
app.command(import_files.import_files, name="import")
app.command(check.check)
app.command(show.show)
app.command(push)
