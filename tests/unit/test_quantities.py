"""Numbers for sentences."""

import pytest

from vacnet.quantities import duration_in_words


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(60, "a minute"), (90, "90 seconds"), (600, "ten minutes"), (5400, "90 minutes"), (7200, "two hours")],
)
def test_a_duration_in_words_has_the_largest_unit_that_divides_it(seconds, text):
    assert duration_in_words(seconds) == text
