"""Finds the site for a command, and asks the admin whether to trust hosts that only gossip names."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from msgspec.structs import replace

from vacnet.api.client import ClientError
from vacnet.cli import output
from vacnet.cli.app import FactoryOptions
from vacnet.cli.edit_file import edit
from vacnet.cli.hosts.reach import ROUTE_SECONDS
from vacnet.command_errors import CommandError, UsageError
from vacnet.config.text import parse_address
from vacnet.console.host_names import as_ranges
from vacnet.console.status_line import clear_status
from vacnet.exits import Exit
from vacnet.host.load_config import existing_config, read_peers_file
from vacnet.paths import exists, is_dir
from vacnet.quantities import plural
from vacnet.site.hosts import Host, Site, choose_hosts, confirmed_in
from vacnet.site.ssh.far_end import CONFIRMED, MAIN_FILE, USUAL, Factory
from vacnet.site.via import site_via

HEADER = "# Hosts outside the peer list that may get this site's secrets through ssh, one on each line.\n"


def find_site(names: Sequence[str], options: FactoryOptions, via: str | None = None) -> Site:
    """Return the members of the space and the peer list, or those of them and other hosts that are named.

    With `via`, that host takes the place of this one.
    """
    site = _own_site(options) if via is None else site_via(via, (options.config or USUAL).absolute())
    without = "using only the hosts in the peer list and on the command line"
    try:
        answer = site.client.peers()
    except ClientError as error:
        output.print_message(f"vacnet: {without}: {error}")
        answer = None
    return choose_hosts(site, answer, names)


def _own_site(options: FactoryOptions) -> Site:
    """Read this host's settings as a login would, so that those with errors can be rolled back."""
    config = (options.config or USUAL).absolute()
    if not exists(config / MAIN_FILE if is_dir(config) else config):
        existing_config(config)  # it says what is missing
    if not is_dir(config):
        text = f"{config} is a file, but this command needs a directory of settings"
        raise UsageError(
            "hosts.no-directory", text, "use --config with the directory that contains vacnet.toml"
        )
    own = Factory(config)
    peers, problems = read_peers_file(own.peers_file)
    for problem in problems:
        if problem.fatal:
            raise CommandError(problem.code, str(problem), "nothing was changed", exit_code=Exit.BAD_SETTINGS)
        output.print_message(f"vacnet: {problem}")
    return Site(
        own=Host(name=own.name, itself=True, is_trusted=True),
        config=config,
        client=output.client_for(options, ROUTE_SECONDS),
        is_cloud=bool(own.value("runtimes", "openstack", "cloud")),
        excluded=frozenset(own.excluded()),
        peers=peers,
        listens=tuple(filter(None, map(parse_address, own.listens()))),
        confirmed=confirmed_in(own.confirmed()),
    )


def ssh_lines(site: Site) -> list[str]:
    """Return what a plan says about the hosts that ssh gets another name for."""
    hosts = [one for one in site.others if one.is_trusted and one.ssh != one.name]
    names = as_ranges(one.name for one in hosts)
    ssh = as_ranges({one.ssh for one in hosts})
    return [f"{','.join(names)}: connecting by ssh to {', '.join(ssh)}"] if hosts else []


# --- confirming ---------------------------------------------------------------------------------------------


def confirm(site: Site) -> Site:
    """On a terminal, ask whether the hosts that only gossip names may get secrets; remember a yes."""
    doubtful = [one for one in site.others if one.ssh and not one.is_trusted]
    if not doubtful or not sys.stdin.isatty():
        return site
    output.print_message(
        f"The space has {plural(len(doubtful), 'host')} outside the peer list that you have not yet trusted:"
    )
    for one in doubtful:
        output.print_message(f"  {one.name}: ssh {one.ssh}")
    when = "for this push" if site.is_remote else "now and in the future"
    if not ask(f"Trust these hosts with this site's secrets, {when}?"):
        return site
    if not site.is_remote:
        _save_confirmed(site, doubtful)
    return replace(site, others=tuple(replace(one, is_trusted=bool(one.ssh)) for one in site.others))


def _save_confirmed(site: Site, hosts: Sequence[Host]) -> None:
    lines = "".join(f"{name}\n" for name in dict.fromkeys(one.ssh for one in hosts))
    try:
        edit(site.config / CONFIRMED, lambda text: f"{text.rstrip()}\n{lines}", lambda: HEADER)
    except OSError as error:
        output.print_message(f"vacnet: your answer could not be saved: {error.filename}: {error.strerror}")


def require_consent(question: str, subject: str, *, yes: bool) -> None:
    """Raise an error, whose code begins with `subject`, unless the admin has passed --yes or answers yes."""
    if not yes and not sys.stdin.isatty():
        text = "nothing was changed, because there is no terminal to ask for confirmation"
        raise UsageError(f"{subject}.no-terminal", text, "add --yes")
    if not yes and not ask(question):
        raise CommandError(f"{subject}.declined", "nothing was changed")


def ask(question: str) -> bool:
    """Return whether the admin answers yes; False without a terminal."""
    if not sys.stdin.isatty():
        return False
    clear_status()
    sys.stdout.flush()
    print(f"{question} [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in {"y", "yes"}
