"""`vacnet config show`: prints every value in force."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import msgspec

from vacnet.cli.app import DEFAULT_OUTPUT, OutputOptions
from vacnet.cli.output import print_json, print_message, print_view
from vacnet.command_errors import CommandError
from vacnet.config.show import BUILT_IN, EffectiveValue, effective
from vacnet.console import model
from vacnet.console.model import Column, Table, Tone, View, cell
from vacnet.exits import Exit
from vacnet.host.load_config import load_config


class SettingsShown(msgspec.Struct, frozen=True, kw_only=True):
    """The effective values of all settings."""

    schema: int = 1
    values: tuple[EffectiveValue, ...]


def show(*, config: Path | None = None, options: OutputOptions = DEFAULT_OUTPUT) -> None:
    """Show the effective value of every setting, with the file and line that sets it.

    Targets that come from pipes are not included. To see their options, use `vacnet
    pipe check`.

    Example: vacnet config show | grep backoff

    Args:
        config: Directory that contains vacnet.toml and conf.d/, or a single file; default: /etc/vacnet.
        options: How to print.
    """
    loaded = load_config(config)
    for problem in loaded.problems:
        print_message(str(problem))
    if loaded.settings is None:
        raise CommandError(
            "settings.unusable",
            "the settings cannot be used, so there is nothing to show",
            exit_code=Exit.BAD_SETTINGS,
        )
    rows = effective(loaded.settings, loaded.settings.targets)
    if options.json:
        print_json(SettingsShown(values=rows))
    else:
        print_view(settings_view(rows), options)


SETTING_COLUMNS = (
    Column(key="key", title="KEY"),
    Column(key="value", title="value", below=True, drop=2, width=24),
    Column(key="place", title="from", drop=1),
)


def settings_view(settings: Iterable[EffectiveValue]) -> View:
    """Return the view of all values in force; built-in values are dim."""
    return View(tables=(Table(columns=SETTING_COLUMNS, rows=tuple(map(_setting_row, settings))),))


def _setting_row(setting: EffectiveValue) -> model.Row:
    built_in = setting.place == BUILT_IN
    rest = Tone.FAINT if built_in else Tone.PLAIN
    cells = {
        "key": cell(model.clean(setting.key), Tone.FAINT if built_in else Tone.STRONG),
        "value": cell(model.clean(setting.value), rest),
        "place": cell(model.clean(setting.place), rest),
    }
    return model.Row(cells=cells)
