"""The Grafana board as Grafana reads it: placed without overlap, and all that it names is there to choose.

Source: the JSON model of Grafana 11, "Dashboard JSON model" and "Variables"; later versions convert it.
"""

from __future__ import annotations

import json
import re
from itertools import pairwise
from pathlib import Path
from typing import Any

from vacnet.console.plot.colours import COLOURS, GREY
from vacnet.factory.job_metrics import JOB_METRICS
from vacnet.factory.metrics import TARGET_STATES
from vacnet.outcomes import Kind

TEXT = (Path(__file__).parents[3] / "conf/alerts/grafana.json").read_text()
BOARD: dict[str, Any] = json.loads(TEXT)
PANELS = BOARD["panels"]
COLUMNS = 24
"""Grafana's grid."""
GRAFANAS_OWN = {"__rate_interval", "__all"}
UNITS = {"none", "percentunit", "s", "Bps", "cps", "bytes"}
"""Of Grafana's list, as `getCategories` of its package data knows them."""
KINDS = {"stat", "timeseries", "state-timeline"}


def _cells(panel: dict[str, Any]) -> set[tuple[int, int]]:
    at = panel["gridPos"]
    return {(x, y) for x in range(at["x"], at["x"] + at["w"]) for y in range(at["y"], at["y"] + at["h"])}


def _queries() -> list[str]:
    return [target["expr"] for panel in PANELS for target in panel["targets"]]


def test_panels_lie_beside_each_other_and_within_the_grid() -> None:
    cells = [_cells(panel) for panel in PANELS]
    assert sum(map(len, cells)) == len(set().union(*cells))
    assert max(x for x, _ in set().union(*cells)) < COLUMNS
    assert len({panel["id"] for panel in PANELS}) == len(PANELS)


def test_every_variable_that_is_used_can_be_chosen_before_it_is_used() -> None:
    names = [one["name"] for one in BOARD["templating"]["list"]]
    assert names == ["datasource", "space", "factory"]
    assert set(re.findall(r"\$\{?(\w+)", TEXT)) == {*names, *GRAFANAS_OWN}
    queries = [one for one in BOARD["templating"]["list"] if one["type"] == "query"]
    for before, one in pairwise([{"name": "datasource"}, *queries]):
        assert f"${before['name']}" in json.dumps(one).replace("{", "")


def test_each_panel_says_what_it_is_and_in_which_unit() -> None:
    for panel in PANELS:
        assert panel["type"] in KINDS
        assert panel["fieldConfig"]["defaults"]["unit"] in UNITS
        assert [one["refId"] for one in panel["targets"]] == list("ABCDEFGHIJKL"[: len(panel["targets"])])
        assert all(one["legendFormat"] and one["expr"] for one in panel["targets"])
        assert all(one["datasource"] == panel["datasource"] for one in panel["targets"])
    assert len({panel["title"] for panel in PANELS}) == len(PANELS)


def test_every_query_asks_for_the_chosen_factories_alone() -> None:
    for query in _queries():
        names = re.findall(r"\b(?:vacnet|process)_[a-z_]+", query)
        assert names
        assert query.count('instance=~"$factory"') == len(names), query


def test_metrics_that_other_programs_have_too_are_asked_of_vacnet() -> None:
    for query in _queries():
        for labels in re.findall(r"\bprocess_[a-z_]+\{([^}]*)\}", query):
            assert 'job="vacnet"' in labels, query


def test_the_numbers_of_the_whole_space_are_never_added_up() -> None:
    """Every factory tells them all."""
    assert [query for query in _queries() if re.search(r"sum[^(]*\((?:rate\()?vacnet_space_", query)] == []


def test_what_finds_nothing_in_good_times_says_so() -> None:
    for panel in PANELS:
        may_be_empty = all(one["expr"].endswith("> 0") for one in panel["targets"])
        may_be_empty |= any(row.name in one["expr"] for row in JOB_METRICS for one in panel["targets"])
        assert ("noValue" in panel["fieldConfig"]["defaults"]) == may_be_empty, panel["title"]


def test_the_stack_has_the_colours_of_the_terminal() -> None:
    overrides = PANELS[0]["fieldConfig"]["overrides"]
    assert [one["matcher"]["options"] for one in overrides] == [one["refId"] for one in PANELS[0]["targets"]]
    colours = [one["properties"][0]["value"]["fixedColor"] for one in overrides]
    assert colours[:-3] == [colour.full for colour in (*COLOURS, GREY)]


def test_every_outcome_and_state_has_its_colour() -> None:
    (overrides,) = (found for panel in PANELS[1:] if (found := panel["fieldConfig"]["overrides"]))
    assert {one["matcher"]["options"] for one in overrides} == set(Kind)
    assert all(one["properties"][0]["value"]["fixedColor"] for one in overrides)
    (timeline,) = (panel for panel in PANELS if panel["type"] == "state-timeline")
    (mapping,) = timeline["fieldConfig"]["defaults"]["mappings"]
    assert [one["text"] for one in mapping["options"].values()] == list(TARGET_STATES)
    assert all(one["color"] for one in mapping["options"].values())
    for number, state in enumerate(TARGET_STATES, 1):
        assert (
            f'{number} * vacnet_space_target_state{{instance=~"$factory",state="{state}"}}'
            in (timeline["targets"][0]["expr"])
        )
