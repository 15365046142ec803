"""Which version of the rules has what. Factories of other releases rely on these numbers."""

import pytest

from vacnet.decide.rule_version import Rules


@pytest.mark.parametrize(
    ("rule", "version"),
    [
        ("by_size", 2),
        ("knows_workers", 3),
        ("knows_demand", 4),
        ("remembers_shares", 5),
        ("shares_resources", 6),
        ("weighs_evidence", 7),
    ],
)
def test_a_rule_holds_from_its_version_on(rule, version):
    assert not getattr(Rules(version - 1), rule)
    assert getattr(Rules(version), rule)
    assert getattr(Rules(version + 1), rule)


def test_under_the_first_rules_even_a_large_host_chooses_once_a_second():
    assert Rules(1).choice_seconds(128) == 1
    assert Rules(2).choice_seconds(128) < 1
