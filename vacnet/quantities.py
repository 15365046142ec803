"""Durations, sizes and counts as text, the same in logs, reasons and tables.

The second unit of a duration has two digits, so that columns do not move while they count.
"""

from __future__ import annotations

import math

MINUTE = 60
HOUR = 60 * MINUTE
DAY = 24 * HOUR

_UNITS = ((DAY, "d", HOUR, "h"), (HOUR, "h", MINUTE, "m"), (MINUTE, "m", 1, "s"))
_SIZES = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")
_KIBI = 1024
_NUMBER_WORDS = ("no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten")
_TWO_DIGITS = 10
_THREE_DIGITS = 100


def duration(seconds: float) -> str:
    """Return whole seconds in at most two units: `42s`, `4m12s`, `2h05m`, `3d04h`; below 0 counts as 0.

    Infinity and NaN, which a wrong clock may bring, are `?`.
    """
    if not math.isfinite(seconds):
        return "?"
    whole = max(0, int(seconds))
    for size, unit, next_size, next_unit in _UNITS:
        if whole >= size:
            return f"{whole // size}{unit}{whole % size // next_size:02d}{next_unit}"
    return f"{whole}s"


def duration_in_words(seconds: float) -> str:
    """Return a round duration for a sentence: `an hour`, `ten minutes`, `15 minutes`, `90 seconds`."""
    for length, one, many in ((HOUR, "an hour", "hours"), (MINUTE, "a minute", "minutes")):
        if seconds % length == 0:
            return one if seconds == length else f"{count_in_words(int(seconds // length))} {many}"
    return f"{seconds:g} seconds"


def count_in_words(count: int) -> str:
    """Return a count for a sentence: a word up to ten, then digits."""
    return _NUMBER_WORDS[count] if count < len(_NUMBER_WORDS) else str(count)


def plural(count: int, noun: str) -> str:
    """Return the count with its noun: `1 machine`, `2 keys`, `0 factories`."""
    if count == 1:
        return f"1 {noun}"
    ies = noun.endswith("y") and noun[-2:-1] not in "aeiou"
    return f"{count} {noun[:-1]}ies" if ies else f"{count} {noun}s"


def short_size(count_bytes: float) -> str:
    """Return a size in at most five characters, for narrow columns: `1.9G`, `512M`, `43M`."""
    number, unit = size(count_bytes).split()
    return f"{number if float(number) < _TWO_DIGITS else round(float(number))}{unit[0]}"


def size(count_bytes: float) -> str:
    """Return bytes in the binary unit that leaves at most four digits: `1.9 GiB`, `512 MiB`."""
    value = float(count_bytes)
    step = 0
    while value >= _KIBI and step < len(_SIZES) - 1:
        value = value / _KIBI
        step = step + 1
    digits = 1 if step and value < _THREE_DIGITS else 0
    return f"{value:.{digits}f} {_SIZES[step]}"
