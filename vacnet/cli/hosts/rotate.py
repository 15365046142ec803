"""`vacnet key rotate`: changes the key on all hosts, and reports the result."""

from __future__ import annotations

from vacnet.cli import output
from vacnet.cli.app import FactoryOptions
from vacnet.cli.hosts.site import confirm, find_site
from vacnet.command_errors import CommandError
from vacnet.console.host_names import as_ranges
from vacnet.exits import Exit
from vacnet.gossip.liveness import Liveness
from vacnet.quantities import plural
from vacnet.site.rotate import KeyRotated, RotationStoppedError, rotate


def rotate_key(options: FactoryOptions, *, encrypt: bool | None) -> int:
    """Change the key, print the result, and return the exit code."""
    output.client_for(options).health()  # only a running factory knows the members
    site = confirm(find_site((), options))
    if site.own.state != Liveness.LIVE:
        raise CommandError(
            "rotate.no-members", "this host's factory did not return the list of hosts", "try again"
        )
    names = tuple(one.name for one in (site.own, *site.others))
    try:
        result = rotate(site, encrypt=encrypt)
    except RotationStoppedError as stop:
        return _report(stop, names, options, {None: "", True: " --encrypt", False: " --no-encrypt"}[encrypt])
    dropped = f"dropped {', '.join(result.dropped)}"
    key = f"{'encrypted ' if result.encrypts else ''}key {result.key}"
    text = f"the {key} is now in use on {plural(len(result.factories), 'host')}; {dropped}"
    lines = [f"{name} was skipped: {problem.text}" for name, problem in result.left_out.items()]
    lines += [
        (
            f"observe key {one} is not encrypted, so factories do not respond to it; create a new key with "
            "`vacnet key new --role observe`"
        )
        for one in result.ignored
    ]
    output.print_result(result, "\n".join((*lines, text)), options)
    return Exit.OK


def _report(stop: RotationStoppedError, names: tuple[str, ...], options: FactoryOptions, flag: str) -> int:
    problems = {name: error.problem for name, error in stop.failed.items()}
    if options.json:
        output.print_json(KeyRotated(factories=names, failed=problems))
    else:
        print("\n".join(f"{name}: FAILED: {problem}" for name, problem in problems.items()), flush=True)
    output.print_message(
        f"vacnet: failed on {','.join(as_ranges(problems))}, so {stop.state}; fix the problem, or run "
        f"`vacnet peers remove HOST` if a host no longer exists, and then run `vacnet key rotate{flag}` "
        "again"
    )
    codes = {error.exit_code for error in stop.failed.values()}
    return codes.pop() if len(codes) == 1 else Exit.FAILED
