"""`vacnet delivery allow` and `forbid`: switch the service that delivers pushes on and off."""

from __future__ import annotations

import os
import pwd
import re
import subprocess
import sys
from pathlib import Path

from vacnet.cli import output
from vacnet.cli.app import LOCAL
from vacnet.cli.edit_file import MODE_READABLE, write_or_keep
from vacnet.cli.files import text_of
from vacnet.command_errors import CommandError, UsageError
from vacnet.exits import Exit
from vacnet.paths import is_dir

TEMPLATE = "vacnet-delivery@.service"
INSTANCES = "vacnet-delivery@*.service"
OWN_UNITS = Path("/etc/systemd/system")
SYSTEMD = Path("/run/systemd/system")
SERVICE_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PRICE = """\
This host will log in to the other hosts as {user} would, with nobody present, and bring them
the pushes that they have missed. vacnet creates no ssh key, and copies none.

Whoever controls this host can then become root on all hosts. Allow this on two servers, so
that one of them may be down, and not on a workstation.
"""
_USER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")
"""What the name of a unit can hold."""


def allow(*, user: str = "root", yes: bool = False) -> None:
    """Let this host deliver pushes to hosts that have missed them, with nobody logged in.

    Whoever controls this host can then become root on all hosts. Allow this on two
    servers, and not on workstations.

    The command checks the ssh login, and enables the service vacnet-delivery@USER.
    The login must work without an agent or a passphrase. Only hosts that are in this
    host's peer list, or that you have confirmed here, get anything.

    Example: vacnet delivery allow

    Example: vacnet delivery allow --user deploy --yes

    Args:
        user: The user on this host whose ssh configuration and keys are used.
        yes: Do not ask for confirmation.
    """
    from vacnet.cli.hosts.site import confirm, find_site, require_consent  # late: only needed here

    _check_host("have your own init system run `vacnet delivery run` instead")
    account = _account(user)
    output.print_message(PRICE.format(user=user))
    require_consent("Allow this host to deliver pushes?", "delivery", yes=yes)
    confirm(find_site((), LOCAL))
    _check_logins(account)
    if _systemctl("cat", TEMPLATE, must_succeed=False).returncode:
        write_or_keep(OWN_UNITS / TEMPLATE, text_of(TEMPLATE), MODE_READABLE)
        _systemctl("daemon-reload")
    _disable()
    _systemctl("enable", "--now", unit := TEMPLATE.replace("@", f"@{user}"))
    print(f"This host now delivers pushes. `journalctl -u {unit}` shows what it does.")


def forbid() -> None:
    """Stop this host from delivering pushes. Its ssh login is left as it is.

    Example: vacnet delivery forbid
    """
    _check_host("stop `vacnet delivery run`, and remove it from your own init system")
    if not _systemctl("cat", TEMPLATE, must_succeed=False).returncode:
        _disable()
    print("This host delivers no pushes. If its ssh login is no longer needed, revoke it on the other hosts.")


def _check_host(without_systemd: str) -> None:
    if not is_dir(SYSTEMD):
        raise CommandError("delivery.no-systemd", "this host does not run systemd", without_systemd)
    if os.geteuid():
        text = "only root can change services"
        raise CommandError("delivery.not-root", text, "use sudo", exit_code=Exit.NO_PERMISSION)


def _account(user: str) -> pwd.struct_passwd:
    try:
        return pwd.getpwnam(user if _USER.fullmatch(user) else "")
    except KeyError:
        text = f"this host has no user {user!r} that a service can be named after"
        raise UsageError("delivery.no-user", text, "nothing was changed") from None


def _check_logins(account: pwd.struct_passwd) -> None:
    """Try them as the service would: as its user, and without the admin's agent."""
    done = subprocess.run(
        (sys.executable, "-P", "-m", "vacnet.cli.delivery.logins"),
        stdin=subprocess.DEVNULL,
        cwd="/",
        env={"HOME": account.pw_dir, "USER": account.pw_name, "PATH": SERVICE_PATH, "LANG": "C.UTF-8"},
        user=account.pw_uid,
        group=account.pw_gid,
        extra_groups=os.getgrouplist(account.pw_name, account.pw_gid),
        check=False,
    )
    if done.returncode == Exit.NO_PERMISSION:
        text = f"nothing was changed, because {account.pw_name} can log in to no other host"
        remedy = "set up an ssh login that needs no agent or passphrase, or choose another user with --user"
        raise CommandError("delivery.no-login", text, remedy, exit_code=Exit.NO_PERMISSION)
    if done.returncode:
        text = f"nothing was changed, because {account.pw_name} cannot use this host's factory and settings"
        remedy = (
            "the factory must run, and a user other than root needs the group vacnet and passwordless sudo"
        )
        raise CommandError("delivery.no-access", text, remedy)


def _disable() -> None:
    _systemctl("stop", INSTANCES)
    _systemctl("disable", TEMPLATE)  # with all its instances


def _systemctl(*arguments: str, must_succeed: bool = True) -> subprocess.CompletedProcess[str]:
    command = ("systemctl", *arguments)
    done = subprocess.run(command, capture_output=True, encoding="utf-8", errors="replace", check=False)  # noqa: S603 (fixed)
    if done.returncode and must_succeed:
        raise CommandError("delivery.systemctl", f"`{' '.join(command)}` failed ({done.stderr.strip()})")
    return done
