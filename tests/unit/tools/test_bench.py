"""The command that runs benchmarks, with made-up ones."""

from __future__ import annotations

import json
from collections.abc import Callable
from importlib import import_module
from pathlib import Path

import pytest

from tools.bench import __main__ as bench
from tools.bench import programs
from tools.bench.table import BENCHES, module_of
from tools.space.space import CHECKOUT

Add = Callable[..., None]


@pytest.fixture
def add(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Add:
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setattr(bench, "module_of", str)
    monkeypatch.setattr(programs, "wanted", lambda: False)

    def add(name: str, body: str, *needs: str) -> None:
        imports = "import os, sys\nfrom tools.bench.figure import Figure\n"
        (tmp_path / f"{name}.py").write_text(f"{imports}def measure(seconds): {body}\n")
        monkeypatch.setitem(BENCHES, name, needs)

    return add


@pytest.mark.medium
def test_a_benchmark_that_fails_loses_no_figure(
    add: Add, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "figures.json"
    add("broken", "yield Figure('early', float('nan'), 's'); sys.exit(3)")
    add("later", f"yield Figure('saved', open('{file}').read().count('early'), '')")

    assert bench.main(["broken", "later", "--json", str(file)]) == 1

    assert {row["name"]: row["value"] for row in json.loads(file.read_text())} == {"early": None, "saved": 1}
    out, err = capfd.readouterr()
    assert out.index("early") < out.index("later")
    assert err.split()[1:] == ["broken"]


def test_a_missed_goal_is_shown_and_is_no_failure(add: Add, capfd: pytest.CaptureFixture[str]) -> None:
    add("slow", "yield Figure('start', 1234.5, 'ms', 1.5, 'once', seconds)")

    assert bench.main(["slow", "--seconds", "500"]) == 0

    line = capfd.readouterr().out.splitlines()[1]
    assert line.split(" | ") == ["start: 1230 ms", "floor 500, ratio 2.47", "at most 1.5: NO", "once"]


def test_a_peer_that_cannot_be_installed_fails_only_its_benchmark(
    add: Add, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(programs, "wanted", lambda: True)
    monkeypatch.setattr(programs, "why_missing", lambda _name: "absent")
    monkeypatch.setattr(programs, "install", lambda _packages: "offline")
    add("beside", "yield Figure('compared', 1, '')", "serf")
    add("alone", "yield Figure('measured', 1, '')")

    assert bench.main(["beside", "alone"]) == 1

    out = capfd.readouterr().out
    assert [word for word in ("offline", "compared", "measured") if word in out] == ["offline", "measured"]


@pytest.mark.slow
@pytest.mark.engine("slurm")
def test_a_benchmark_with_a_peer_has_a_network_of_its_own(add: Add, tmp_path: Path) -> None:
    file, network = tmp_path / "figures.json", Path("/proc/thread-self/ns/net")
    here, body = str(network.readlink()), f"yield Figure(os.readlink('{network}'), 0, '')"
    add("beside", body, "slurm")
    add("alone", body)

    assert bench.main(["beside", "alone", "--json", str(file)]) == 0

    assert [row["name"] == here for row in json.loads(file.read_text())] == [False, True]


@pytest.mark.parametrize("name", BENCHES)
def test_each_benchmark_loads_and_is_on_a_page(name: str) -> None:
    assert callable(import_module(module_of(name)).measure)
    folder = CHECKOUT / "docs/development/benchmarks"
    assert any(f"`{name}`" in page.read_text() for page in (folder.with_suffix(".md"), *folder.iterdir()))
