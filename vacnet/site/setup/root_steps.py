"""The steps of setting up or upgrading a host, in a shell of root there: a bare host has no Python.

Each step can be repeated after an interruption. Its output is collected on the host, so that a lost
connection does not end a package manager half-way.
"""

from __future__ import annotations

import hashlib
import shlex
from pathlib import Path

import msgspec

from vacnet.api.client import ClientError
from vacnet.config.text import clean
from vacnet.site.hosts import Host
from vacnet.site.setup.package import Package
from vacnet.site.ssh.connection import with_path
from vacnet.site.ssh.far_end import UNFINISHED, USUAL
from vacnet.site.ssh.login import connect

STEP_SECONDS = 180.0
INSTALL_SECONDS = 1200.0
GREETING = "vacnet root 1"
ENDED = "vacnet ended with "
LINES_MAX = 40
_STUB = 'PATH=$1:/usr/local/bin:/usr/sbin:/sbin; read -r count; eval "$(dd bs=1 count="$count" 2>/dev/null)"'
_AS_ROOT = (
    f'sudo=; [ "$(id -u)" = 0 ] || sudo="sudo -n --"; $sudo sh -c {shlex.quote(_STUB)} sh "$PATH" || exit 1'
)
_STEPS = r"""
cd /; umask 022; export LC_ALL=C.UTF-8
has() { command -v "$1" >/dev/null; }
fail() { echo "$*"; exit 1; }
installed() { cat /usr/lib/vacnet/environment/version 2>/dev/null || true; }
is_started() { systemctl show --property=ActiveState "$1" 2>/dev/null | grep -Eq '=(activ|failed)'; }

count_gpus() {  # as drivers/gpus.py does; the first kind that is found
    for found in "$(ls /proc/driver/nvidia/gpus 2>/dev/null)" "$(ls /dev/nvidia[0-9]* 2>/dev/null)" \
        "$(grep -ls '^drm_render_minor [1-9]' /sys/class/kfd/kfd/topology/nodes/*/properties)"; do
        if [ -n "$found" ]; then echo "$found" | wc -l; return; fi
    done
    echo 0
}

survey() {  # UNIT
    echo "node=$(uname -n)"
    echo "processors=$(nproc)"
    echo "gpus=$(count_gpus)"
    echo "installed=$(installed)"
    if has vacnet; then echo has_vacnet=true; fi
    vacnet --version </dev/null 2>/dev/null | sed -n '1s/^vacnet /release=/p'
    if has apt-get; then echo takes_deb=true; fi
    if has dnf; then echo takes_rpm=true; fi
    if has systemctl; then echo has_systemd=true; fi
    if is_started "$1"; then echo is_started=true; fi
    if [ -e "$config/$unfinished" ]; then echo is_unfinished=true; fi
    if [ -e "$config/vacnet.toml" ] || [ -e "$config/space.key" ]; then echo has_settings=true; fi
}

traces() {
    command -v vacnet || true
    ls -d /etc/vacnet* /var/lib/vacnet* /opt/vacnet /etc/systemd/system/vacnet* 2>/dev/null || true
    grep -als '/vacne[t].run' /proc/[0-9]*/cmdline || true
}

apt_install() { apt-get install --yes --quiet -o DPkg::Lock::Timeout=300 "$1"; }

install_package() {  # KIND VERSION BYTES SHA256, and the package on stdin
    folder=$(mktemp -d /var/tmp/vacnet.XXXXXX); trap 'rm -rf "$folder"' EXIT
    chmod 755 "$folder"; file=$folder/vacnet.$1
    head -c "$3" >"$file"; exec </dev/null
    [ "$(sha256sum <"$file")" = "$4  -" ] || fail "the package did not arrive whole"
    [ "$(installed)" != "$2" ] || return 0   # for the host's other factory
    if [ "$1" = rpm ]; then
        dnf install --assumeyes "$file"
    else
        export DEBIAN_FRONTEND=noninteractive
        if [ -z "$(installed)" ] || ! apt_install "$file"; then
            apt-get update --quiet || true
            apt_install "$file"
        fi
    fi
    [ "$(installed)" = "$2" ] || fail "the installed version is not $2"
}

stays_up() {  # UNIT; the package does not restart one that had failed
    systemctl start "$1" 2>/dev/null || true
    first=$(systemctl show --property=MainPID "$1"); sleep 3
    systemctl is-active --quiet "$1" && [ "$first" = "$(systemctl show --property=MainPID "$1")" ] ||
        fail "$1 does not stay up; see \`journalctl -u $1\` there"
}

upgrade() {  # UNIT SETTINGS MUST_BE_VALID, and the arguments of install_package
    unit=$1 settings=$2 must_be_valid=$3; shift 3
    was_started=; if is_started "$unit"; then was_started=true; fi
    if vacnet run --check --config "$settings" </dev/null >/dev/null 2>&1; then must_be_valid=true; fi
    install_package "$@"
    [ -z "$was_started" ] || stays_up "$unit"
    [ -z "$must_be_valid" ] || vacnet run --check --config "$settings"
}

put() {  # NAME MODE TEXT
    (umask 077; printf %s "$3" >"$config/.$1.new")
    chmod "$2" "$config/.$1.new"; sync "$config/.$1.new"; mv "$config/.$1.new" "$config/$1"
}

for_this_release() {  # SETTINGS; older releases would refuse `memory`
    if vacnet files vacnet.toml </dev/null 2>/dev/null | grep -q '^memory = '; then printf %s "$1"
    else printf %s "$1" | grep -v '^memory = '; fi
}

write_settings() {  # SETTINGS KEYS PEERS
    mkdir -p "$config"
    if [ ! -e "$config/$unfinished" ]; then
        [ ! -e "$config/vacnet.toml" ] && [ ! -e "$config/space.key" ] || fail "$config has settings by now"
        : >"$config/$unfinished"
    fi
    put space.key 600 "$2"
    [ -e "$config/peers.toml" ] || put peers.toml 644 "$3"
    [ -e "$config/vacnet.toml" ] || put vacnet.toml 644 "$(for_this_release "$1")
"
}

add_users() {  # NAME NUMBER ...; hosts that share a file system need the same numbers
    groupadd --system --force vacnet
    while [ $# -gt 0 ]; do
        number=; [ -z "$2" ] || getent passwd "$2" >/dev/null || number="--uid $2"
        getent passwd "$1" >/dev/null ||
            useradd --system $number --home-dir /nonexistent --shell /usr/sbin/nologin -- "$1"
        shift 2
    done
}

has_unit() { systemctl cat "$1" >/dev/null 2>&1; }

add_unit() {
    unit=/etc/systemd/system/$1
    vacnet files "$1" >"$unit.new"; mv "$unit.new" "$unit"
}

start() {
    has_unit vacnet.service || add_unit vacnet.service
    # Older releases do not have these files.
    if ! has_unit vacnet-shutdown.service && vacnet files vacnet-shutdown.service >/dev/null 2>&1; then
        vacnet files systemd --directory /etc >/dev/null
        vacnet files containers --directory /etc >/dev/null
        add_unit vacnet-shutdown.service
    fi
    systemctl daemon-reload
    systemctl enable --quiet vacnet
    systemctl restart vacnet || fail "see \`journalctl -u vacnet\` there"
}

finish() { rm -f "$config/$unfinished"; }
"""


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """What a host has."""

    node: str
    processors: int
    gpus: int = 0
    installed: str
    """The version of the package; empty: none."""
    has_vacnet: bool = False
    release: str = ""
    """What its `vacnet` says, however that was installed; empty: not known."""
    takes_deb: bool = False
    takes_rpm: bool = False
    has_systemd: bool = False
    is_started: bool = False
    """Whether the unit of the factory runs, or has tried to."""
    is_unfinished: bool = False
    has_settings: bool = False

    def takes(self, package: Package) -> bool:
        return self.takes_deb if package.kind == "deb" else self.takes_rpm


def unit_of(config: str) -> str:
    """Return the unit for a settings directory: the package names both alike."""
    return f"{Path(config).name}.service"


def survey(host: Host, config: str) -> Facts:
    lines = run_step(host, "inspecting the host", "survey", unit_of(config))
    try:
        return msgspec.convert(dict(line.partition("=")[::2] for line in lines), Facts, strict=False)
    except msgspec.ValidationError as error:
        text = f"{host.name} cannot be examined ({clean(str(error))})"
        raise ClientError("host.step-failed", text, "the host needs Linux with GNU coreutils") from error


def traces_on(host: Host) -> list[str]:
    """Return the paths that suggest that a host has a factory, or has had one."""
    return list(filter(None, run_step(host, "inspecting the host", "traces")))


def send_package(host: Host, package: Package, *step: str) -> None:
    digest = hashlib.sha256(package.data).hexdigest()
    words = (*step, package.kind, package.version, str(len(package.data)), digest)
    run_step(host, f"installing vacnet {package.version}", *words, data=package.data)


def run_step(host: Host, doing: str, *words: str, data: bytes = b"") -> list[str]:
    """Run a step, and return its last lines. Its arguments travel on stdin, so they may be secrets.

    Raises:
        ClientError: the host cannot be reached, or the step has failed.
    """
    script = (
        f"echo {GREETING}; config={USUAL} unfinished={UNFINISHED}\n{_STEPS}\n"
        f"said=$(exec 2>&1; set -e; {shlex.join(words)}); code=$?\n"
        f"printf '%s\\n' \"$said\" | tail -n {LINES_MAX}; echo {ENDED}$code"
    ).encode()
    seconds = INSTALL_SECONDS if data else STEP_SECONDS
    lines: list[str] = []
    with connect(host, with_path(_AS_ROOT), b"%d\n%s" % (len(script), script), GREETING) as login:
        login.send(data, seconds)
        while not (line := login.line(seconds).decode(errors="replace").strip()).startswith(ENDED):
            if len(lines) > LINES_MAX:
                raise login.bad_answer()
            lines.append(clean(line))
    if line != f"{ENDED}0":
        said = " / ".join([one[:300] for one in lines if one][-3:])
        raise ClientError(
            "host.step-failed", f"{doing} failed on {host.name} ({said})", "fix the problem, and push again"
        )
    return lines
