"""Which host is named for a missed push or for other contents, and when."""

from types import SimpleNamespace

import pytest

from tests import wording
from tests.unit.gossip.net import ring
from vacnet.api.conditions import DRIFT_SECONDS, TargetProblem
from vacnet.decide.versions import MissedPush, marks_of
from vacnet.gossip.rows import FactoryRow, SharedSettings
from vacnet.view import drift
from vacnet.view.drift import Difference, Item, Patience

PROBLEM = TargetProblem("drift.files", "app's files differ from those", target="app")


def members(shared):
    rows = (FactoryRow(name=f"wn{number}", shared=one) for number, one in enumerate(shared))
    return [SimpleNamespace(name=row.name, row=row) for row in rows]


def push(text):
    """Return what a host says about a push such as `2a`; `-` is a host that cannot say."""
    return None if text == "-" else SharedSettings(int(text[0]), text.encode())


@pytest.mark.parametrize(
    ("mine", "others", "code"),
    [
        ("2a", "2a 1a 0 -", None),
        ("0", "0 - -", None),
        ("1a", "1a 1a 2a", "drift.missed-push"),
        ("0", "1a", "drift.missed-push"),
        ("2a", "2b", "drift.two-pushes"),
        ("2a", "2a 2b 1a 1a 1a", None),
    ],
)
def test_a_host_is_behind_any_newer_push(mine, others, code):
    found = drift.missed_push(push(mine), members(map(push, others.split())))
    assert (found and found.problem.code) == code
    if found:
        wording.check(found.problem)


def test_a_host_that_starts_no_workers_is_told_the_command_that_updates_it():
    problem = drift.holds_back("wn02", MissedPush(7, "wn01"), ["a", "b", "c", "d", "e"])
    wording.check(problem)


def test_a_row_names_only_the_addressed_hosts_that_lack_the_push():
    has_it, lacks_it = members([SharedSettings(2, b"2"), SharedSettings(1, b"1")])
    named = ["unknown", has_it.name, lacks_it.name]
    assert drift.awaited(2, named, [has_it, lacks_it]) == marks_of([lacks_it.name, "unknown"])


def judge(*hosts):
    """Return what the first host finds, and how many it asks. `a1 b2` has item a as 1, and b as 2."""
    digests = [{one[:1].encode(): one[1:].encode() for one in host.split()} for host in hosts]
    answers = {drift.digest_of_all(one): one for one in digests}
    mine, *others = (SharedSettings(1, b"p", b"s", drift.digest_of_all(one)) for one in digests)
    groups = drift.comparable(mine, members(others))
    asked = {one: answers[one] for one in drift.worth_asking(groups, mine.contents, bytes(8))}
    items = [Item(name, contents, PROBLEM) for name, contents in digests[0].items()]
    found = drift.other_contents(items, 1 + len(groups.get(mine.contents, ())), groups, asked)
    return "".join(one.key.decode() for one in found), len(asked)


@pytest.mark.parametrize(
    ("hosts", "differing", "asked"),
    [
        (["a1"], "", 0),
        (["a1", "a1", "a1"], "", 0),
        (["a1", "a1", "a2"], "", 0),
        (["a2 b1", "a1 b1", "a1 b1"], "a", 1),
        (["a1", "a2"], "a", 1),
        (["a1 b1", "a1", "a1"], "", 1),
        (["a1 b1", "a1 c1", "a2"], "", 2),
        (["a1", "a2 b1", "a2 c1", "a1 d1"], "a", 3),
        (["a1", *(f"a2 b{number}" for number in range(100))], "a", drift.GROUPS_MAX),
    ],
)
def test_a_host_differs_in_what_at_least_as_many_have_otherwise(hosts, differing, asked):
    assert judge(*hosts) == (differing, asked)


def test_hosts_with_another_push_key_or_architecture_are_not_compared():
    others = [SharedSettings(2, b"q", b"s", b"2"), SharedSettings(1, b"p", b"t", b"2")]
    others += [SharedSettings(1, b"p", b"s", b""), None]
    assert drift.comparable(SharedSettings(1, b"p", b"s", b"1"), members(others)) == {}


def test_a_digest_depends_on_the_key():
    assert len({drift.keyed(ring(bytes([byte]) * 32).sealing, b"password") for byte in (1, 2)}) == 2


def is_due(patience, at, others):
    return bool(patience.due([Difference(b"a", PROBLEM, 1, others)] if others else [], at, is_compared=True))


def test_a_host_that_comes_back_different_is_named_at_once():
    patience = Patience()
    patience.due([], 0, is_compared=False)
    assert is_due(patience, 2, 3)


def test_a_change_that_goes_from_host_to_host_is_named_only_when_it_has_stopped():
    patience, step = Patience(), DRIFT_SECONDS - 1
    assert not any(is_due(patience, number * step, number) for number in range(5))
    assert not is_due(patience, 5 * step, 3)
    assert is_due(patience, 6 * step, 4)
    assert is_due(patience, 7 * step, 5), "a warning does not come and go"
