"""Documents made from tables of the code are those of the tables."""

import msgspec
import pytest

from tools.pages.__main__ import PAGES
from tools.pages.markdown import ROOT, table, with_blocks
from tools.pages.settings import meaning_of
from vacnet.config.settings import HostDefaults, read_settings
from vacnet.config.toml import SourceFile
from vacnet.record.snapshots import BYTES_MAX, RETENTION_SECONDS

HOST = HostDefaults(
    node_name="a.example.org",
    processors=2,
    state_directory="/var/lib/vacnet",
    runtime_directory="/run/vacnet",
    config_directory="/etc/vacnet",
)


@pytest.mark.parametrize("path", PAGES)
def test_the_page_is_what_its_table_makes(path: str) -> None:
    assert (ROOT / path).read_text() == PAGES[path](), "run: python -m tools.pages"


def test_a_table_without_a_place_in_its_document_is_an_error():
    with pytest.raises(ValueError, match="has no line"):
        with_blocks("docs/events.md", table("a | b", []))


def test_the_numbers_in_the_text_about_the_dashboard_are_those_of_the_code():
    text = " ".join((ROOT / "docs/dashboard.md").read_text().split())
    assert f"about {BYTES_MAX >> 20} MiB" in text
    assert ("three days" in text, RETENTION_SECONDS) == (True, 3 * 86_400)


def test_every_key_of_the_settings_has_a_meaning_of_its_own() -> None:
    rows = [line.split(" | ") for line in PAGES["docs/settings.md"]().splitlines() if line.startswith("| `")]
    assert len(rows) > 80
    for key, meaning, *_ in rows:
        assert meaning.endswith((".", ":")), key
        assert len(meaning) > len("Sizes.."), key


def test_every_built_in_value_can_be_written_back_so_that_a_site_can_undo_what_a_pipe_sets() -> None:
    sections = {
        "Top of the file": "",
        "`[pipes.PREFIX]`, beside": "[pipes.vo]",
        "Options of targets": "[defaults]",
    }
    lines = []
    for part in PAGES["docs/settings.md"]().split("\n## ")[1:]:
        title = part.partition("\n")[0]
        lines.append(
            next((to for start, to in sections.items() if title.startswith(start)), title.strip("`"))
        )
        rows = (line.split(" | ") for line in part.splitlines() if line.startswith("| `"))
        written = ((row[0], row[-1].removesuffix(" |")) for row in rows)
        lines += [
            f"{key.strip('|` ')} = {value.strip('`')}" for key, value in written if value.startswith("`")
        ]
    own = '[targets.a]\nroot_image = "x"\nuser_data = "x"\n'
    given = f'[space]\nname = "test"\n[pipes.vo]\nvacuum_pipe_url = "/x"\n{own}'
    plain = read_settings([SourceFile("f", given.encode())], HOST).settings
    files = [SourceFile("built-in", "\n".join(lines).encode()), SourceFile("f", given.encode())]
    reading = read_settings(files, HOST)
    assert (reading.problems, len(lines) > 80) == ((), True)
    assert plain is not None
    assert reading.settings is not None
    for section in (
        "space",
        "factory",
        "process",
        "docker",
        "libvirt",
        "fetch",
        "control",
        "metrics",
        "metadata",
        "vacquery",
        "downtime",
    ):
        assert getattr(reading.settings, section) == getattr(plain, section)
    assert reading.settings.targets[0].digest() == plain.targets[0].digest()


def test_a_key_without_a_meaning_makes_no_page() -> None:
    class Silent(msgspec.Struct):
        """It does not say what its key does."""

        key: str = ""
        other: str = ""
        """Something."""

    assert meaning_of(Silent, "other") == "Something."
    with pytest.raises(KeyError):
        meaning_of(Silent, "key")
