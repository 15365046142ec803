"""Which factories count, for what, and how much their processors are worth."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import (
    HERE,
    NOW,
    PROBING,
    TARGET,
    add_member,
    make_row,
    make_status,
    running,
)
from vacnet.agent.members import members_of
from vacnet.gossip.rows import FactoryRow
from vacnet.gossip.table import Table

DAY = 86_400


@pytest.fixture
def table():
    return Table(FactoryRow(name=HERE, processors_total=100), 1, NOW)


def add_departed(table, name, *rows, seconds=1, **fields):
    add_member(table, name, *rows, silent_seconds=seconds, **fields).departed_at = NOW - seconds


def add_silent(table, name, *rows, seconds=60, **fields):
    add_member(table, name, *rows, silent_seconds=seconds, **fields)


def status_of_others(table):
    return make_status(TARGET, PROBING, *members_of(table, NOW).reports("t"))


@pytest.mark.parametrize("add", [add_silent, add_departed])
def test_a_factory_that_is_not_live_offers_no_room(table, add):
    add_member(table, "live", make_row(can_start=1), processors_free=2, weight=1.5)
    add(table, "gone", make_row(can_start=5), processors_free=5)
    members = members_of(table, NOW)
    assert members.live == 1
    assert members.free_processors() == 2
    assert members.free_work(8, lambda _processors: 1.0) == 3
    assert members.capacity() == 12
    assert status_of_others(table).candidates == ("live",)


@pytest.mark.parametrize(
    ("add", "seconds", "machines", "tickets"),
    [
        (add_silent, 599, 3, 1),
        (add_silent, 600, 3, 0),
        (add_silent, DAY - 1, 3, 0),
        (add_silent, DAY + 1, 0, 0),
        (add_departed, 599, 3, 1),
        (add_departed, 600, 0, 0),
    ],
)
def test_its_tickets_count_for_ten_minutes_and_its_machines_until_it_is_forgotten(
    table, add, seconds, machines, tickets
):
    add(table, "gone", make_row(tickets=1, **running(3)), seconds=seconds)
    assert status_of_others(table).machines_running == machines
    assert status_of_others(table).taken == tickets


@pytest.mark.parametrize(
    ("add", "seconds", "changes_in"),
    [
        pytest.param(add_silent, 60, 540, id="loses its tickets"),
        pytest.param(add_silent, 600, DAY - 600, id="is forgotten"),
        pytest.param(add_departed, 60, 540, id="has said goodbye"),
        pytest.param(add_departed, 600, math.inf, id="no longer counts"),
    ],
)
def test_the_list_of_members_lasts_until_one_that_is_not_live(table, add, seconds, changes_in):
    add_member(table, "live")
    add(table, "gone", seconds=seconds)
    assert members_of(table, NOW).changes_at == NOW + changes_in


def test_only_a_factory_that_did_not_say_goodbye_is_silent(table):
    add_member(table, "live")
    add_silent(table, "silent")
    add_departed(table, "departed")
    assert members_of(table, NOW).silent == {"silent"}


@pytest.mark.parametrize(
    ("rows", "reports"),
    [
        pytest.param([make_row()], 1, id="offers it"),
        pytest.param([make_row(gone=True)], 0, id="has ceased to"),
        pytest.param([make_row(target="another")], 0, id="never did"),
    ],
)
def test_only_a_factory_that_offers_a_target_reports_on_it(table, rows, reports):
    add_member(table, "other", *rows)
    members = members_of(table, NOW)
    assert len(members.reports("t")) == reports
    assert (members.by_name["other"].report("t") is not None) == bool(reports)


ROW = make_row()


@pytest.mark.parametrize(
    ("row", "fields", "is_unchanged"),
    [
        pytest.param(ROW, {}, True, id="the same"),
        pytest.param(replace(ROW, can_start=1), {}, False, id="a new row"),
        pytest.param(ROW, {"weight": 2.0}, False, id="a new weight"),
        pytest.param(ROW, {"silent_seconds": 60}, False, id="fallen silent"),
    ],
)
def test_a_report_is_outdated_by_any_change_of_its_factory(table, row, fields, is_unchanged):
    add_member(table, "other", ROW)
    (report,) = members_of(table, NOW).reports("t")
    add_member(table, "other", row, **fields)
    assert members_of(table, NOW).by_name["other"].is_unchanged(report) is is_unchanged


@pytest.mark.parametrize(
    ("fields", "is_heard"),
    [
        pytest.param({}, True, id="live"),
        pytest.param({"silent_seconds": 60}, False, id="silent"),
        pytest.param({"overflow_after_seconds": 60}, False, id="in reserve too"),
    ],
)
def test_the_site_is_heard_if_one_factory_is_live_and_not_in_reserve(table, fields, is_heard):
    add_member(table, "cloud", overflow_after_seconds=300)
    add_member(table, "other", **fields)
    assert members_of(table, NOW).has_own_host() is is_heard


def test_a_factory_whose_row_has_yet_to_arrive_may_be_in_reserve(table):
    table.add("new", 1, NOW)
    assert not members_of(table, NOW).has_own_host()


def test_targets_elsewhere_are_those_with_a_share_on_a_live_factory(table):
    rows = [make_row(target=name, share=share) for name, share in {"ours": 1, "theirs": 1, "idle": 0}.items()]
    add_member(table, "live", *rows)
    add_silent(table, "silent", make_row(target="lost", share=1))
    assert members_of(table, NOW).targets_except({"ours"}) == {"theirs"}


def test_the_space_follows_the_oldest_rules_of_a_live_factory(table):
    add_member(table, "old", rule_version=3)
    add_member(table, "new", rule_version=99)
    add_silent(table, "older", rule_version=1)
    assert members_of(table, NOW).rules.version == 3
