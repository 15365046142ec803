"""How much memory a host offers."""

import pytest

from tests import wording
from tests.builders import HOST, make_settings
from vacnet.config.sections import GIB, MIB
from vacnet.config.settings import read_settings
from vacnet.config.show import effective, example_settings
from vacnet.config.toml import SourceFile
from vacnet.factory.settings import for_agent
from vacnet.host import memory
from vacnet.host.settings import offered_memory

TARGET = '[targets.shop]\ncommand = "/bin/true"\n'
V1 = "30 1 0:1 {root} /cg rw - cgroup cgroup rw,memory\n"
V2 = "30 1 0:1 / /cg rw - cgroup2 cgroup2 rw\n"


def _host(root, gibibytes, files=()):
    for name, text in {"proc/meminfo": f"MemTotal:  {gibibytes << 20} kB\n", **dict(files)}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(str(text))
    return root


@pytest.mark.parametrize(
    ("line", "has", "offers"),
    [
        ("", 24, 8 * GIB),
        ('memory_per_processor = "3 GiB"', 24, 12 * GIB),
        ('memory = "10 GiB"', 24, 10 * GIB),
        ('memory = "auto"', 8, 7 * GIB),
        ('memory = "auto"', 100, 95 * GIB),
        ('memory = "auto"', 2, 2 * GIB),
        ('memory = "auto"\nmemory_per_processor = "200 MiB"', 1, 200 * MIB),
    ],
)
def test_what_a_host_offers(tmp_path, line, has, offers):
    assert offered_memory(make_settings(f"[factory]\n{line}").factory, _host(tmp_path, has)) == offers


@pytest.mark.parametrize(
    ("mount", "own", "files", "gibibytes"),
    [
        (V2, "0::/", {"memory.max": 6 * GIB}, 6),
        (V2, "0::/", {"memory.max": "max"}, 24),
        (V2, "0::/", {"memory.max": 30 * GIB}, 24),
        (V2, "0::/a/b/factory", {"a/memory.max": 5 * GIB, "a/b/memory.max": 6 * GIB}, 5),
        (V2, "0::/unit", {"cgroup.procs": "", "unit/memory.max": GIB}, 24),
        (V1.format(root="/"), "4:memory:/a", {"a/memory.limit_in_bytes": 6 * GIB}, 6),
        (V1.format(root="/docker/1"), "4:memory:/docker/1", {"memory.limit_in_bytes": 6 * GIB}, 6),
    ],
    ids=["container", "no limit", "high limit", "slice", "only the factory", "v1", "v1 container"],
)
def test_a_cgroup_counts_if_it_limits_the_machines(tmp_path, mount, own, files, gibibytes):
    kernel = {"proc/self/mountinfo": mount, "proc/self/cgroup": own}
    kernel |= {f"cg/{name}": text for name, text in files.items()}
    assert memory.total_memory(_host(tmp_path, 24, kernel)) == gibibytes * GIB


def test_a_new_host_offers_its_memory_with_the_same_workers_and_digest_as_an_old_one(monkeypatch):
    monkeypatch.setattr(memory, "total_memory", lambda _root: 100 * GIB)
    new, old = make_settings(example_settings(HOST) + TARGET), make_settings(TARGET)
    assert for_agent(new, new.targets).memory_bytes == 95 * GIB
    assert new.targets[0].memory_bytes_per_processor == 2 * GIB
    assert new.digest() == old.digest()


@pytest.mark.parametrize("value", ['""', '"auto"', '"10 GiB"'])
def test_the_setting_is_shown_as_written(value):
    rows = effective(make_settings(f"[factory]\nmemory = {value}"), ())
    assert [row.value for row in rows if row.key == "factory.memory"] == [value]


@pytest.mark.parametrize(
    "text", ['[factory]\nmemory = "all"', f'{TARGET}memory = "4 GiB"'], ids=["value", "place"]
)
def test_a_mistake_is_explained(text):
    (problem,) = read_settings(
        [SourceFile("vacnet.toml", f'space.name = "s"\n{text}'.encode())], HOST
    ).problems
    wording.check(problem)
