"""Writes the shell command with which an admin can run a machine's payload by hand."""

from __future__ import annotations

import shlex
from itertools import pairwise
from pathlib import Path

from vacnet.drivers.file_copies import as_originals
from vacnet.drivers.process.hosts_file import HOSTS
from vacnet.drivers.process.layer import own_copy
from vacnet.drivers.process.limits import SYSTEM, TMP, UNPACKED
from vacnet.drivers.process.plan import Plan
from vacnet.drivers.process.services.by_hand import with_services


def equivalent_command(plan: Plan) -> str:
    """Return a shell command that runs the payload as its supervisor does, for the factory's user.

    With it an admin can find out why a machine fails. It also works after the machine has ended, because it
    creates the removed folders again. Limits, the log file and the deadline are left out, and after the end
    also the files and links of `ordinary`. `M` is the machine's directory. The command contains no secrets,
    and so not the target's variables.
    """
    user = plan["user"]
    home = plan["directory"]
    owner = list[str]()
    become = list[str]()
    if user is not None:
        owner = ["-o", str(user["uid"]), "-g", str(user["gid"])]
        groups = ",".join(map(str, user["groups"]))
        become = ["setpriv", f"--reuid={user['uid']}", f"--regid={user['gid']}"]
        become += [f"--groups={groups}" if groups else "--clear-groups", "--no-new-privs"]
    if "services" in plan:
        become = with_services(plan)
    variables = [f"{name}={value}" for name, value in plan["environment"].items()]
    unpacked = {f"{home}/{UNPACKED}"} & {*plan["environment"].values()}
    own = [
        path
        for option, path in pairwise(plan["arguments"])
        if option == "--bind" and path.startswith(f"{home}/{SYSTEM}/")
    ]
    hosts = str(own_copy(Path(home), HOSTS))  # unlike bwrap, Apptainer cannot skip a file that is missing
    needs_hosts = plan.get("forwards") and any(hosts in word for word in plan["arguments"])
    steps = (
        *([["install", "-D", "-m", "644", str(HOSTS), hosts]] if needs_hosts else []),
        ["install", "-d", *owner, plan["scratch"], f"{home}/{TMP}", *unpacked, *own],
        ["cd", plan["scratch"]],
        [*become, "env", "-i", *variables, *(as_originals(word, home) for word in plan["arguments"])],
    )
    return f"M={shlex.quote(home)}; {' && '.join(_quote_arguments(arguments, home) for arguments in steps)}"


def _quote_arguments(arguments: list[str], home: str) -> str:
    """Quote arguments for a shell, with the machine's directory replaced by `$M`."""
    parts = ([shlex.quote(part) if part else "" for part in word.split(home)] for word in arguments)
    return " ".join('"$M"'.join(part) or "''" for part in parts)
