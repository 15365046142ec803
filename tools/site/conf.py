"""Sphinx's settings. The pages stay plain Markdown: the navigation is made here, from the manual's index."""

from __future__ import annotations

import re
import shutil
from collections import defaultdict
from typing import TYPE_CHECKING

from docutils import nodes
from sphinx import addnodes

from vacnet import __version__

if TYPE_CHECKING:
    from sphinx.application import Sphinx

INDEX = "docs/README"
SETTINGS = "docs/reference/settings"

project = "vacnet"
root_doc = "README"
include_patterns = [
    "README.md",
    "CONTRIBUTING.md",
    "docs/**.md",
    "conf/**.md",
    "protocol/**.md",
    "tools/**.md",
]
exclude_patterns = [".*", "build"]

# Read the pages as GitHub does.
extensions = ["myst_parser"]
myst_heading_anchors = 6
myst_disable_syntax = ["myst_block_break", "myst_line_comment", "myst_role", "myst_target"]
smartquotes = False
highlight_language = "text"
suppress_warnings = ["misc.highlighting_failure"]  # a block that Pygments cannot read is still shown

html_theme = "furo"
html_title = f"vacnet {__version__}"
html_static_path = ["static"]
html_css_files = ["site.css"]
html_js_files = [("ranking.js", {"defer": "defer"})]
html_copy_source = False
html_use_index = False
html_show_copyright = False
html_show_sphinx = False


def setup(app: Sphinx) -> None:
    app.connect("source-read", _add_navigation)
    app.connect("doctree-read", _use_github_anchors, priority=400)  # before Sphinx collects the headings
    app.connect("doctree-read", _index_settings)
    app.connect("build-finished", _add_front_door)


def _add_navigation(app: Sphinx, page: str, source: list[str]) -> None:
    """Append to a page the lists of the pages below it. Sphinx reports any page that is in no list."""
    for (parent, caption), entries in _navigation(app).items():
        if parent == page:
            options = [":hidden:", f":caption: {caption}"] if caption else [":hidden:"]
            source[0] += "\n".join(["\n", "```{toctree}", *options, "", *entries, "```", ""])


def _navigation(app: Sphinx) -> dict[tuple[str, str], list[str]]:
    """Return the entries of each list, by the page that it belongs to and its caption."""
    lists = defaultdict(list, {(root_doc, ""): [f"/{INDEX}"]})
    unlisted = app.env.found_docs - {root_doc}
    parents, section = [root_doc], ""
    for line in app.env.doc2path(INDEX).read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            section = line.removeprefix("## ")
        elif entry := re.match(r"( *)- \[(.+?)\]\(([^):#]+)\.md\)", line):
            indent, title, path = entry.groups()
            page, _ = app.env.relfn2path(path, INDEX)
            del parents[len(indent) // 4 + 1 :]
            lists[parents[-1], "" if indent else section].append(f"{title.replace('`', '')} </{page}>")
            parents.append(page)
            unlisted.discard(page)
    lists[root_doc, "In the repository"] += sorted(page for page in unlisted if not page.startswith("docs/"))
    return lists


def _use_github_anchors(_app: Sphinx, page: nodes.document) -> None:
    """Put GitHub's anchor first among those of a heading, so that it is the one that readers copy."""
    for section in page.findall(nodes.section):
        section["ids"].sort(key=lambda anchor: anchor != section.get("slug"))


def _index_settings(app: Sphinx, page: nodes.document) -> None:
    """Make a setting's row the first result of a search for its name. Many pages mention each."""
    if app.env.docname != SETTINGS:
        return
    rows = {name.astext(): row for row in page.findall(nodes.row) for name in row[0].findall(nodes.literal)}
    for name, row in rows.items():
        if "_" in name:  # a plain word, such as `queue`, is more likely a search for its topic
            row["ids"].append(f"setting-{name}")
            row[0].append(addnodes.index(entries=[("single", name, f"setting-{name}", "main", None)]))


def _add_front_door(app: Sphinx, error: Exception | None) -> None:
    """Give the home page the name that web servers look for."""
    if error is None:
        shutil.copy(app.outdir / f"{root_doc}.html", app.outdir / "index.html")
