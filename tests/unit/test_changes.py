"""The selection of tests by the files that changed."""

import subprocess
from pathlib import Path

import pytest

from tests import changes
from tests.parts import part_of

ROOT = Path(__file__).parents[2]


@pytest.fixture(autouse=True)
def in_checkout(monkeypatch):
    monkeypatch.chdir(ROOT)


def commit_all(root):
    author = ("-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false")
    for words in (("init",), ("add", "."), (*author, "commit", "--no-verify", "--message=all")):
        subprocess.run(["git", *words], cwd=root, check=True, capture_output=True)


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


@pytest.fixture
def project(tmp_path, monkeypatch, in_checkout):
    monkeypatch.chdir(tmp_path)
    write(
        {
            "LICENSE": "",
            "vacnet/brokers/old.py": "moved = True",
            "tests/unit/brokers/test_count.py": "",
            "tests/helper.py": "",
            "tests/integration/a/site.py": "from tests import (\n    helper,\n)",
            "tests/integration/a/test_a.py": "from tests.integration.a.site import Site",
            "tests/integration/a/apps/worker.rb": "",
            "tests/integration/b/conftest.py": "import tests.helper",
            "tests/integration/c/test_c.py": "from tests.integration.a import site",
            "tests/integration/c/test_page.py": 'PAGE = "docs/workers/queues.md"',
        }
    )
    commit_all(tmp_path)


def test_every_file_of_the_project_has_a_rule():
    listed = subprocess.check_output(["git", "ls-files", "-z", ":!tests", ":!docs"], encoding="utf-8")
    without = []
    for name in listed.split("\0")[:-1]:
        try:
            changes.tests_of(Path(name))
        except changes.NoRuleError:
            without.append(name)
    assert without == [], "add these to TESTS_OF in tests/changes.py"


def test_all_source_selects_some_test():
    assert [str(file) for file in Path("vacnet").rglob("*.py") if not changes.tests_of(file)] == []


def test_the_table_names_only_what_exists():
    named = {*changes.TESTS_OF, *(test for tests in changes.TESTS_OF.values() for test in tests)}
    assert [name for name in named if not Path(name).exists()] == []


def test_each_folder_of_integration_tests_is_named_for_some_change():
    named = {test for tests in changes.TESTS_OF.values() for test in tests}
    folders = {str(file.parent) for file in Path("tests/integration").glob("*/test_*.py")}
    assert folders - named == set()


@pytest.mark.parametrize(
    ("file", "parts"),
    [
        ("vacnet/decide/shares.py", {"unit", "simulation", "factories", "sites"}),
        ("vacnet/brokers/poller.py", {"unit", "workers", "applications"}),
        ("vacnet/drivers/libvirt/domain.py", {"unit", "factories", "libvirt"}),
        ("conf/ansible/site.yml", {"testbed"}),
    ],
)
def test_a_usual_change_selects_few_parts(file, parts):
    assert {part_of(Path(test)).name for test in changes.tests_of(Path(file))} == parts


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        pytest.param("tests/integration/a/test_a.py", ["a/test_a.py"], id="a test"),
        pytest.param("tests/helper.py", ["a/test_a.py", "b", "c/test_c.py"], id="a helper of a helper"),
        pytest.param("tests/integration/a/apps/worker.rb", ["a/test_a.py", "c/test_c.py"], id="data"),
        pytest.param("docs/workers/queues.md", ["c/test_page.py", "pages"], id="a page"),
        pytest.param("LICENSE", [], id="a file without tests"),
    ],
)
def test_a_changed_file_selects_the_tests_that_use_it(project, file, expected):
    write({file: "# changed"})
    assert changes.select("HEAD") == [f"tests/integration/{name}" for name in expected]


def test_a_moved_file_selects_the_tests_of_both_places(project):
    write({"vacnet/one_off/new.py": "moved = True"})
    Path("vacnet/brokers/old.py").unlink()
    commit_all(Path())
    assert {"tests/unit/brokers", "tests/integration/as_is"} < set(changes.select("HEAD~"))


def test_a_deleted_test_is_not_selected(project):
    Path("tests/integration/a/test_a.py").unlink()
    assert changes.select("HEAD") == []


def test_a_file_without_a_rule_selects_all_tests_and_is_named(project, capsys):
    write({"vacnet/new_room/new.py": "", "vacnet/brokers/old.py": "# changed"})
    assert changes.select("HEAD") == ["tests"]
    assert "vacnet/new_room/new.py (not listed" in capsys.readouterr().out


def test_an_unknown_commit_is_an_error(project):
    with pytest.raises(SystemExit, match="no-such"):
        changes.select("no-such")
