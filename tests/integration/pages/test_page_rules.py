"""The pages stay short, their links lead somewhere, and no block of commands escapes the tests."""

import re

import pytest

from tests.integration.pages.blocks import MANUAL, ROOT, blocks_of, prose_of

NOT_COMMANDS = {"text", "toml", "yaml", "ini", "json", "sql"}
TASKS = "first-job concepts install own-worker own-image scaling deploy ci-runners gpus hosts monitoring"
README = ROOT / "README.md"
INDEX = ROOT / "docs/README.md"
PAGES = [
    README,
    ROOT / "CONTRIBUTING.md",
    *sorted(page for top in ("docs", "conf", "protocol") for page in (ROOT / top).rglob("*.md")),
]


def name(page):
    return str(page.relative_to(ROOT))


def words(page):
    """Count the words of the text and of its blocks, but not the lines of tables or the marks of lists."""
    return len(re.findall(r"\w\S*", page.read_text()))


def anchors(page):
    titles = re.findall(r"^#+ (.*)", prose_of(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


def test_the_readme_and_each_page_are_short():
    assert words(README) <= 950
    development = (ROOT / "docs/development").rglob("*.md")
    assert [name(page) for page in (*MANUAL, *development) if words(page) > 2200] == []


def prose_words(pages):
    return sum(len(re.findall(r"\w\S*", prose_of(page))) for page in pages)


def test_the_pages_for_users_are_short_in_all():
    assert prose_words((README, INDEX, *MANUAL)) <= 45_000


@pytest.mark.parametrize("task", TASKS.split())
def test_a_page_for_ordinary_workers_has_none_of_the_terms_for_pilots(task):
    terms = r"\b(?:proofs?|proven|probes?|fizzle[sd]?|windows?|tickets?|shutdown codes?)\b"
    (page,) = (page for page in MANUAL if page.stem == task)
    assert re.findall(terms, page.read_text()) == []


def test_the_index_leads_to_every_page():
    pages = [page.relative_to(INDEX.parent) for page in ROOT.glob("docs/*/**/*.md")]
    assert [page for page in pages if f"({page})" not in INDEX.read_text()] == []


def test_every_figure_of_the_readme_is_on_a_page_of_benchmarks():
    figure = re.compile(r"\d[\d.,]*(?:%| s\b| ms\b| MiB)")
    figures = set(figure.findall(README.read_text()))
    assert figures
    pages = [page.read_text() for page in PAGES if name(page).startswith("docs/development/benchmarks")]
    assert figures <= set(figure.findall("".join(pages)))


@pytest.mark.parametrize("page", PAGES, ids=name)
def test_links_lead_to_a_file_and_a_heading(page):
    def leads_somewhere(file, anchor):
        target = page.parent / (file or page.name)
        return target.exists() and (not anchor or anchor in anchors(target))

    links = re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", prose_of(page))
    assert [link for link in links if not leads_somewhere(*link)] == []


@pytest.mark.parametrize("page", MANUAL, ids=name)
def test_a_block_of_commands_is_marked_for_a_test_or_the_page_says_why_not(page):
    text = page.read_text()
    fences = re.findall(r"^```([^\n]*)\n.*?^```(?=\s*([^\n]*))", text, re.MULTILINE | re.DOTALL)
    after_unmarked = [after for kind, after in fences if " " not in kind and kind not in NOT_COMMANDS]
    assert [line for line in after_unmarked if not line.startswith("No test runs this")] == []
    # A block with a mark that nothing understands would never be run.
    assert len(re.findall(r"^```\w* ", text, re.MULTILINE)) == len(list(blocks_of(page)))


def test_a_page_with_marked_blocks_is_named_by_a_test_that_reads_blocks():
    tests = "".join(text for file in ROOT.glob("tests/**/*.py") if "blocks_of(" in (text := file.read_text()))
    assert [page.name for page in MANUAL if any(blocks_of(page)) and f'{page.name}"' not in tests] == []


def test_a_reader_sees_which_file_and_host_a_block_is_for():
    for block in (block for page in PAGES for block in blocks_of(page)):
        assert block.file in block.before, block.text
        assert block.host in block.before, block.text
