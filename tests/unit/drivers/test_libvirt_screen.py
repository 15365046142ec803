"""What libvirt sends of a screen becomes a PNG of limited size."""

import random

import pytest

from tests import codes
from tests.guest.screen import rows_of_png
from vacnet.drivers.libvirt.screen import as_png
from vacnet.machines.driver import UnavailableError

ROWS = [b"\n\n\n\xff\0\0\0\xff\0", b"\0\0\xff   \1\2\3"]
"""The first pixel looks like the end of the header."""
PPM = b"P6\n3 2\n255\n" + b"".join(ROWS)


def test_a_ppm_becomes_a_png_with_the_same_pixels():
    assert rows_of_png(as_png(PPM)) == ROWS


def test_a_png_stays_as_it_is():
    png = as_png(PPM)
    assert as_png(png) == png


@pytest.mark.parametrize("sent", [b"", b"GIF89a", PPM[:-1], b"P6\n0 0\n255\n"])
def test_anything_else_is_refused(sent):
    with codes.raises(UnavailableError, "screen.unknown-format"):
        as_png(sent)


def test_a_large_screen_of_noise_is_refused():
    with codes.raises(UnavailableError, "screen.too-large"):
        as_png(b"P6\n1600 1200\n255\n" + random.Random(1).randbytes(1600 * 1200 * 3))
