"""Expects an error by its code, for tests that do not record its wording."""

from contextlib import contextmanager

import pytest


@contextmanager
def raises(kind, code, *data):
    """Expect an error with this code, whose message contains these paths, values or commands."""
    with pytest.raises(kind) as caught:
        yield caught
    assert caught.value.problem.code == code, caught.value
    assert all(str(value) in str(caught.value) for value in data), caught.value
