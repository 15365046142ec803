"""docs/grid-sites/virtual-machines.md says what the code does: its target is good, and so are its figures."""

import os
import re
import subprocess
from pathlib import Path

import yaml

from vacnet.config.settings import HostDefaults, read_settings
from vacnet.config.toml import SourceFile
from vacnet.fetch.image_checks import AUTHORITIES
from vacnet.fetch.images import CONFIRM_SECONDS
from vacnet.machines.lifecycle import GRACE_SECONDS

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "grid-sites/virtual-machines.md").read_text()
HOST = HostDefaults(
    node_name="wn01.example.org",
    processors=8,
    state_directory="/var/lib/vacnet",
    runtime_directory="/run/vacnet",
    config_directory="/etc/vacnet",
    runs_as_root=True,
)


def test_the_target_is_good_as_it_stands():
    shown, *_ = re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL)
    space = '[space]\nname = "vac.example.org"\n'
    reading = read_settings([SourceFile("vacnet.toml", (space + shown).encode())], HOST)
    assert reading.problems == ()
    assert reading.settings is not None
    (target,) = reading.settings.targets
    assert target.image_sha256.startswith("5b1c2d3e")


def test_figures_and_places_are_those_of_the_code():
    text = " ".join(PAGE.split())
    assert ("at most once a minute" in text, CONFIRM_SECONDS) == (True, 60)
    assert f"cuts the power after `grace_seconds` ({GRACE_SECONDS})" in text
    assert f"`{AUTHORITIES}`" in text


CURL = """#!/bin/sh
echo "$@" >>"$0.asked"
[ "$(wc -l <"$0.asked")" -gt 3 ] || exit 7  # as curl ends when a connection is refused
"""


def test_a_last_word_outlasts_a_restart_of_the_factory(tmp_path):
    start = PAGE.index("    ask() {")
    loop = PAGE[start : PAGE.index('    cd "$(', start)]
    for name, script in {"curl": CURL, "sleep": "#!/bin/sh\n"}.items():
        (tmp_path / name).write_text(script)
        (tmp_path / name).chmod(0o755)
    call = "ask -T shutdown_message there"
    path = f"{tmp_path}:{os.environ['PATH']}"
    subprocess.run(["sh", "-c", f"{loop}\n{call}"], env={"PATH": path}, check=True)
    asked = (tmp_path / "curl.asked").read_text().splitlines()
    assert (len(asked), len(set(asked))) == (4, 1)
    assert "-T shutdown_message" in asked[0]


def test_the_payload_is_stopped_before_the_network_and_then_leaves_a_message(tmp_path):
    user_data = yaml.safe_load(PAGE.split("```yaml\n")[1].split("```")[0])
    (payload,), (command,) = user_data["write_files"], user_data["runcmd"]
    assert {"systemd-run", "After=network.target", payload["path"]} <= set(command.split())
    job = "trap 'echo handed back; exit' TERM; kill $PPID; while kill -0 $PPID; do :; done"
    for name, script in {"curl": 'cat "$5"', "sleep": job}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "TMPDIR": str(tmp_path)}
    uploaded = subprocess.check_output(["sh", "-c", payload["content"]], env=environment)
    assert uploaded.startswith(b"handed back\n100 ")
