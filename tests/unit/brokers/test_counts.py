"""What counts as a number of jobs."""

import pytest

from vacnet.brokers.counts import JOBS_MAX, parse_number


@pytest.mark.parametrize(
    ("text", "jobs"),
    [
        ("0", 0),
        ("012", 12),
        ("3.0", 3),
        ("0.2", 1),
        ("1e+06", 10**6),
        ("1e999", JOBS_MAX),
        ("9" * 20, JOBS_MAX),
    ],
)
def test_a_number_is_rounded_up_and_limited(text, jobs):
    assert parse_number(text) == jobs


@pytest.mark.parametrize("text", ["", "-1", "NaN", "inf", "1 job", "1_000", "\u0663"])
def test_anything_else_is_no_number(text):
    assert parse_number(text) is None
