"""Short and naturally sorted names of hosts."""

from __future__ import annotations

import pytest

from vacnet.console.host_names import as_ranges, common_domain, natural_key, short_name


def test_2_comes_before_10() -> None:
    names = ["10", "a", "vac02", "vac2", "vac10", "vac10b"]
    assert sorted(set(names), key=natural_key) == names


@pytest.mark.parametrize(
    ("names", "short"),
    [
        ([], []),
        (["a.example.org"], ["a"]),
        (["a.x.example.org", "a.y.example.org"], ["a.x", "a.y"]),
        (["a.example.org", "b"], ["a.example.org", "b"]),
        (["a.example.org", "192.0.2.1", "[::1]:995"], ["a", "192.0.2.1", "[::1]:995"]),
    ],
)
def test_only_the_domain_of_all_is_left_out(names: list[str], short: list[str]) -> None:
    assert [short_name(name, common_domain(names)) for name in names] == short


@pytest.mark.parametrize(
    ("names", "ranges"),
    [
        ("wn03 wn01 wn02 wn07 db", ["db", "wn[01-03,07]"]),
        ("wn9 wn10 wn1 wn", ["wn", "wn[1,9-10]"]),
        ("r1n1.a r1n2.a r1n2.b", ["r1n[1-2].a", "r1n2.b"]),
        ("192.0.2.1 192.0.2.2", ["192.0.2.1", "192.0.2.2"]),
    ],
)
def test_names_that_differ_in_one_number_become_a_range(names, ranges):
    assert as_ranges(names.split()) == ranges
