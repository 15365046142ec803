"""`make docs` on a small manual of the test's own. Slow, because it installs the generator."""

import re
import shutil
import subprocess

import pytest

from tests.integration.pages.blocks import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

TASK = """\
# A task

## 2. Set `idle_seconds`

```sh tested on=vac01 until=^(ready|done)$
echo "ready" --now
```

| pipe |
| --- |
| `a \\| b` |

See [above](#2-set-idle_seconds), [the rules](../CONTRIBUTING.md#rules) and [a file](../conf/site.toml).
"""
MANUAL = {
    "README.md": "# Home\n",
    "CONTRIBUTING.md": "# Contributing\n\n## Rules\n",
    "conf/site.toml": "[space]\n",
    "docs/README.md": (
        "# Index\n\n## Tasks\n\n- [Start here](task.md): unlike [the next](another.md)\n"
        "    - [Look up](reference/settings.md)\n- [Go on](another.md): last\n"
    ),
    "docs/task.md": TASK,
    "docs/another.md": "# Another task\n",
    "docs/reference/settings.md": "# Settings\n\n| name |\n| --- |\n| `idle_seconds` |\n",
}


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    folder = tmp_path_factory.mktemp("checkout")
    for name in ("vacnet", "conf", "tools", "requirements"):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("Makefile", "pyproject.toml", "README.md"):
        shutil.copy(ROOT / name, folder)
    subprocess.run(["tools/bootstrap", "docs"], cwd=folder, check=True)
    return folder


def make_docs(checkout, changes):
    for page in (page for top in ("docs", "conf", "tools") for page in (checkout / top).rglob("*.md")):
        page.unlink()
    for name, text in (MANUAL | changes).items():
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (checkout / name).write_text(text)
    return subprocess.run(["make", "docs"], cwd=checkout, capture_output=True, text=True, check=False)


@pytest.fixture
def site(checkout):
    done = make_docs(checkout, {})
    assert done.returncode == 0, done.stderr
    return checkout / "build/site"


def test_the_navigation_has_the_order_titles_and_levels_of_the_index(site):
    entries = re.findall(r'class="toctree-l(\d).*?<a [^>]*>([^<]*)', (site / "index.html").read_text())
    assert entries == [
        ("1", "Index"),
        ("1", "Start here"),
        ("2", "Look up"),
        ("1", "Go on"),
        ("1", "Contributing"),
    ]


def test_a_page_has_the_blocks_tables_anchors_and_links_that_github_shows(site):
    page = (site / "docs/task.html").read_text()
    text = re.sub(r"<[^>]*>", "", page)
    assert '<span class="nb">echo</span>' in page
    assert "vac01" not in page
    assert "a | b" in text
    assert '<section id="2-set-idle_seconds">' in page
    assert 'href="../CONTRIBUTING.html#rules"' in page
    assert [file.name for file in site.glob("_downloads/*/*")] == ["site.toml"]


def test_a_search_for_a_setting_leads_to_its_row(site):
    assert '"idle_seconds":[[' in (site / "searchindex.js").read_text()
    assert 'id="setting-idle_seconds"' in (site / "docs/reference/settings.html").read_text()


def test_the_site_loads_nothing_from_other_hosts_and_has_no_path_of_the_checkout(site, checkout):
    files = {file: file.read_bytes() for file in site.rglob("*") if file.is_file()}
    elsewhere = re.compile(rb"""(<(script|link|img)[^>]*=|url\(|@import )["']?(https?:)?//""")
    assert [file for file, content in files.items() if elsewhere.search(content)] == []
    assert [file for file, content in files.items() if bytes(checkout) in content] == []


@pytest.mark.parametrize(
    "link", ["[a](gone.md)", "[a](task.md#gone)", "[a](#gone)", "[a](../conf/gone.toml)", "![a](gone.svg)"]
)
def test_a_broken_link_fails_the_build_which_names_its_page(checkout, link):
    done = make_docs(checkout, {"docs/another.md": f"# Another task\n\n{link}\n"})
    assert done.returncode != 0
    assert re.search(r"docs/another\.md:.*gone", done.stderr)


def test_a_page_that_the_index_lacks_fails_the_build(checkout):
    done = make_docs(checkout, {"docs/forgotten.md": "# Forgotten\n"})
    assert done.returncode != 0
    assert "docs/forgotten.md" in done.stderr
