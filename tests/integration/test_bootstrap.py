"""An old commit installs what it always did, whatever the authors of its packages have released since.

The index is a folder of the test's own. It offers the versions of a small lock, and newer ones that are
broken. pip is the oldest that a supported Python brings: later ones forgive more.
"""

import hashlib
import io
import os
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from tests.left_out import leave_out

ROOT = Path(__file__).parents[2]
OLDEST_PIP = "pip==22.3 --hash=sha256:1daab4b8d3b97d1d763caeb01a4640a2250a0ea899e257b1e44b9eded91e15ab"
"""What Python 3.11.0 brings. It does not run with later versions."""
OLDEST_PYTHON = "python3.11"

BACKEND = """\
import zipfile
import builder

METADATA = "Metadata-Version: 2.1\\nName: {name}\\nVersion: 1.0\\n"

def build_wheel(folder, config_settings=None, metadata_directory=None):
    name = "{name}-1.0-py3-none-any.whl"
    with zipfile.ZipFile(folder + "/" + name, "w") as wheel:
        wheel.writestr("{name}-1.0.dist-info/METADATA", METADATA)
        wheel.writestr("{name}-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\\nTag: py3-none-any\\n")
        wheel.writestr("{name}-1.0.dist-info/RECORD", "")
    return name

build_editable = build_wheel
"""


def project(name: str) -> dict[str, str]:
    """Return the files of a package that is built with the package `builder`."""
    built = "[build-system]\nrequires = ['builder']\nbuild-backend = 'backend'\nbackend-path = ['.']\n"
    named = f"[project]\nname = '{name}'\nversion = '1.0'\n"
    return {"pyproject.toml": built + named, "backend.py": BACKEND.format(name=name)}


class Index:
    """A package index in a folder; what it is given comes back as a line of a lock."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def wheel(self, name: str, version: str, needs: str = "", code: str = "") -> str:
        about = f"{name}-{version}.dist-info"
        required = f"Requires-Dist: {needs}\n" if needs else ""
        made = io.BytesIO()
        with zipfile.ZipFile(made, "w") as archive:
            archive.writestr(f"{name}.py", code)
            head = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\nProvides-Extra: more\n"
            archive.writestr(f"{about}/METADATA", head + required)
            archive.writestr(f"{about}/WHEEL", "Wheel-Version: 1.0\nTag: py3-none-any\n")
            archive.writestr(f"{about}/RECORD", "")
        return self._offer(name, version, "-py3-none-any.whl", made.getvalue())

    def source(self, name: str) -> str:
        made = io.BytesIO()
        with tarfile.open(fileobj=made, mode="w:gz") as archive:
            for path, text in (project(name) | {"PKG-INFO": "Metadata-Version: 2.1\n"}).items():
                info = tarfile.TarInfo(f"{name}-1.0/{path}")
                info.size = len(text)
                archive.addfile(info, io.BytesIO(text.encode()))
        return self._offer(name, "1.0", ".tar.gz", made.getvalue())

    def _offer(self, name: str, version: str, ending: str, content: bytes) -> str:
        folder = self.folder / name
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"{name}-{version}{ending}").write_bytes(content)
        links = (f'<a href="{path.name}">{path.name}</a>' for path in folder.glob(f"{name}-*"))
        (folder / "index.html").write_text(f"<!DOCTYPE html><html><body>{' '.join(links)}</body></html>")
        return f"{name}=={version} --hash=sha256:{hashlib.sha256(content).hexdigest()}\n"


@pytest.fixture(scope="module")
def old_python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a Python whose new environments have the oldest pip."""
    if not (oldest := shutil.which(OLDEST_PYTHON, path=os.defpath)):
        leave_out("pip", f"the oldest one needs the distribution's {OLDEST_PYTHON}")
    folder = tmp_path_factory.mktemp("python")
    (folder / "wanted").write_text(OLDEST_PIP)
    got = subprocess.run(
        [sys.executable, "-m", "pip", "download", "--no-deps", "-r", folder / "wanted", "-d", folder],
        capture_output=True,
        text=True,
        check=False,
    )
    if got.returncode:
        leave_out("pip", f"the oldest one cannot be fetched: {got.stderr.strip()[-300:]}")
    python = folder / "python3"
    python.write_text(
        f"""#!/bin/sh
"{oldest}" "$@" || exit
[ "$2" != venv ] || .venv/bin/python -m pip install --quiet --no-index "{folder}"/pip-*.whl
"""
    )
    python.chmod(0o755)
    return python


@pytest.mark.slow
def test_bootstrap_installs_the_lock_and_no_newer_release(tmp_path: Path, old_python: Path) -> None:
    index = Index(tmp_path / "index")
    checkout = tmp_path / "checkout"
    (checkout / "tools").mkdir(parents=True)
    shutil.copy(ROOT / "tools/bootstrap", checkout / "tools/bootstrap")
    for path, text in project("site").items():
        (checkout / path).write_text(text)
    (checkout / "requirements").mkdir()
    (checkout / "requirements/build.txt").write_text(index.wheel("builder", "1.0"))
    (checkout / "requirements/run.txt").write_text(
        index.wheel("screen", "1.0", needs="markdown[more]>=1")
        + index.wheel("markdown", "1.0")
        + index.source("engine")
    )
    for name in ("builder", "screen", "markdown"):
        index.wheel(name, "2.0", code="raise ImportError('a release that breaks others')\n")

    clean = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
    environment = clean | {
        "PYTHON": str(old_python),
        "PIP_CONFIG_FILE": os.devnull,
        "PIP_INDEX_URL": index.folder.as_uri(),
    }
    done = subprocess.run(
        ["tools/bootstrap", "run"], cwd=checkout, env=environment, capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stderr
    listed = subprocess.check_output(
        [checkout / ".venv/bin/python", "-m", "pip", "list", "--format=freeze"], text=True
    )
    assert {"pip==22.3", "builder==1.0", "screen==1.0", "markdown==1.0", "engine==1.0"} <= set(listed.split())


@pytest.mark.medium
def test_the_lock_has_all_that_its_packages_require() -> None:
    done = subprocess.run([sys.executable, "-m", "pip", "check"], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


def test_an_existing_environment_keeps_its_python(tmp_path):
    for name in ("tools", "requirements", ".venv/bin"):
        (tmp_path / name).mkdir(parents=True)
    shutil.copy(ROOT / "tools/bootstrap", tmp_path / "tools")
    for name in ("requirements/build.txt", "requirements/run.txt", "pyproject.toml"):
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / ".venv/vacnet-place").write_text(str(tmp_path))
    for name in (".venv/bin/python", "other"):
        (tmp_path / name).write_text(f'#!/bin/sh\necho "$*" >>{tmp_path / name}.calls\n')
        (tmp_path / name).chmod(0o755)

    subprocess.run(
        ["tools/bootstrap", "run"], cwd=tmp_path, env=os.environ | {"PYTHON": "./other"}, check=True
    )

    assert "-m pip install" in (tmp_path / ".venv/bin/python.calls").read_text()
    assert not (tmp_path / "other.calls").exists()
