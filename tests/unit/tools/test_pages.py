"""Documents made from tables of the code are those of the tables."""

import re
import tomllib

import msgspec
import pytest

from tools.pages.__main__ import PAGES
from tools.pages.markdown import ROOT, table, with_blocks
from tools.pages.settings import main_settings, may_be, meaning_of
from vacnet.config.options import HOST_SETTINGS, OPTIONS, PIPE_SETTINGS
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
SETTINGS = {
    **HOST_SETTINGS,
    **{f"pipes.{key}": setting for key, setting in PIPE_SETTINGS.items()},
    **{f"targets.{key}": setting for key, setting in OPTIONS.items()},
}


def reference() -> str:
    """Return the part of the page of settings that lists them all."""
    page = PAGES["docs/reference/settings.md"]()
    return page[page.index("\n## Options of targets") :]


@pytest.mark.medium
@pytest.mark.parametrize("path", PAGES)
def test_the_page_is_what_its_table_makes(path: str) -> None:
    assert (ROOT / path).read_text() == PAGES[path](), "run: python -m tools.pages"


def test_a_table_without_a_place_in_its_document_is_an_error():
    with pytest.raises(ValueError, match="has no line"):
        with_blocks("docs/reference/events.md", table("a | b", []))


def test_the_numbers_in_the_text_about_the_dashboard_are_those_of_the_code():
    text = " ".join((ROOT / "docs/operating/dashboard.md").read_text().split())
    assert f"about {BYTES_MAX >> 20} MiB" in text
    assert ("three days" in text, RETENTION_SECONDS) == (True, 3 * 86_400)


def test_every_key_of_the_settings_has_a_meaning_of_its_own() -> None:
    rows = [line.split(" | ") for line in reference().splitlines() if line.startswith("| `")]
    assert sorted(row[0] for row in rows) == sorted(f"| `{setting.key}`" for setting in SETTINGS.values())
    for key, meaning, *_ in rows:
        assert meaning.endswith((".", ":")), key
        assert len(meaning) > len("Sizes.."), key


@pytest.mark.medium
def test_every_built_in_value_can_be_written_back_so_that_a_site_can_undo_what_a_pipe_sets() -> None:
    sections = {"Top of the file": "", "`[pipes.PREFIX]`": "[pipes.vo]", "Options of targets": "[defaults]"}
    lines = []
    for part in sorted(reference().split("\n## ")[1:], key=lambda part: not part.startswith("Top")):
        title = part.partition("\n")[0]
        lines.append(
            next((to for start, to in sections.items() if title.startswith(start)), title.strip("`"))
        )
        rows = (line.split(" | ") for line in part.splitlines() if line.startswith("| `"))
        written = ((row[0], row[-1].removesuffix(" |").partition("; ")[0]) for row in rows)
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


@pytest.mark.parametrize("dotted", ["factory.cores", "space.processors", "targets.NAME.name", "mounts"])
def test_a_main_setting_that_its_section_lacks_makes_no_page(dotted: str) -> None:
    with pytest.raises(ValueError, match=dotted):
        main_settings({"factory.processors": "It exists.", dotted: "It does not."})


@pytest.mark.parametrize(
    ("dotted", "words"),
    [
        ("targets.token_file", "an absolute path"),
        ("targets.yield_seconds", "seconds, up to a day"),
        ("targets.max_wallclock_seconds", "seconds, from a minute to 366 days"),
        ("fetch.timeout_seconds", "seconds, from 0.1 s to 10 minutes"),
        ("fetch.pipe_bytes_max", "bytes, from 1 KiB to 64 MiB"),
        ("runtimes.openstack.requests_per_second", "a number, from 0.5 to 1,000"),
    ],
)
def test_what_a_key_may_be_is_said_in_its_own_unit(dotted: str, words: str) -> None:
    assert may_be(SETTINGS[dotted].key, SETTINGS[dotted].check) == words


def test_the_page_leaves_the_fine_print_of_values_to_the_messages() -> None:
    cells = [may_be(setting.key, setting.check) for setting in SETTINGS.values()]
    assert [cell for cell in cells if re.search(r"valid|printable|\(", cell)] == []


def test_a_key_takes_the_example_that_the_page_gives_for_it() -> None:
    examples = [
        (setting, example)
        for setting in SETTINGS.values()
        for example in re.findall(r"(?:such as|like) `(.+?)`", may_be(setting.key, setting.check))
    ]
    assert len(examples) > 15
    for setting, example in examples:
        value = example if example[0].isalpha() else tomllib.loads(f"value = {example}")["value"]
        assert setting.check.accepts(value), setting.key


def test_a_key_without_a_meaning_makes_no_page() -> None:
    class Silent(msgspec.Struct):
        """It does not say what its key does."""

        key: str = ""
        other: str = ""
        """Something."""

    assert meaning_of(Silent, "other") == "Something."
    with pytest.raises(KeyError):
        meaning_of(Silent, "key")
