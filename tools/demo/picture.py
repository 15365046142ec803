"""The picture of the demo: a view of the Mandelbrot set cut into tiles, as PNG and in the terminal."""

from __future__ import annotations

import itertools
import math
import random
import struct
import threading
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from rich.console import Console
from rich.style import Style
from rich.text import Text

WIDTH = 960
HEIGHT = 600
_SIGNATURE = b"\x89PNG\r\n\x1a\n"
_RGB_8_BIT = (8, 2, 0, 0, 0)
"""Bit depth, colour type, compression, filter method and interlace."""


def png(width: int, height: int, pixels: bytes) -> bytes:
    """Return a PNG of `width` x `height` pixels, three bytes each, row by row from the top.

    Source: PNG (Third Edition), W3C 2025, sections 5 (datastream) and 9 (filters). Filter type 0 throughout.
    """
    stride = width * 3
    rows = b"".join(b"\0" + pixels[start : start + stride] for start in range(0, height * stride, stride))
    header = struct.pack(">IIBBBBB", width, height, *_RGB_8_BIT)
    chunks = ((b"IHDR", header), (b"IDAT", zlib.compress(rows, 9)), (b"IEND", b""))
    return _SIGNATURE + b"".join(_chunk(name, body) for name, body in chunks)


def _chunk(name: bytes, body: bytes) -> bytes:
    return struct.pack(">I", len(body)) + name + body + struct.pack(">I", zlib.crc32(name + body))


@dataclass(frozen=True, slots=True)
class View:
    """A place in the complex plane."""

    name: str
    x: float
    y: float
    width: float
    limit: int
    """After this many steps a point counts as inside the set."""
    points: int
    """Samples across a pixel, odd: chosen so that each view costs 25 to 45 CPU seconds in all."""


VIEWS = (
    View("the whole set", -0.65, 0.0, 3.6, 120, 5),
    View("seahorse valley", -0.7480, 0.1150, 0.03, 400, 1),
    View("elephant valley", 0.2875, 0.0125, 0.03, 400, 1),
    View("a spiral", -0.7269, 0.1889, 0.012, 500, 1),
    View("an antenna", -0.1592, 1.0317, 0.03, 400, 3),
)


ROUGH = {"limit": 20, "points": 1}
"""Changes to a view for slow or busy hosts, which cut its cost to a tenth."""


@dataclass(frozen=True, slots=True)
class Tile:
    """A rectangle of the picture, in pixels from the upper left corner."""

    number: int
    left: int
    top: int
    columns: int
    rows: int


@dataclass(frozen=True, slots=True)
class Picture:
    """One picture cut into tiles, in two batches of work: the left half, then the right one."""

    view: View
    hue: float
    batches: tuple[tuple[Tile, ...], tuple[Tile, ...]]

    @property
    def tiles(self) -> dict[int, Tile]:
        """Return all tiles by number."""
        return {tile.number: tile for batch in self.batches for tile in batch}

    def task(self, tile: Tile) -> dict[str, float]:
        """Return what a worker needs to render a tile."""
        step = self.view.width / WIDTH
        return {
            "number": tile.number,
            "left": self.view.x + step * (tile.left - WIDTH / 2),
            "top": self.view.y - step * (tile.top - HEIGHT / 2),
            "step": step,
            "columns": tile.columns,
            "rows": tile.rows,
            "limit": self.view.limit,
            "points": self.view.points,
            "hue": self.hue,
        }


def picture(seed: int, tiles: int, *, rough: bool = False) -> Picture:
    """Return the picture for a seed in this many tiles, at least two; seed 1 is the whole set."""
    rng = random.Random(seed)
    first = (tiles + 1) // 2
    left = _cut(0, WIDTH // 2, first, first_number=0)
    right = _cut(WIDTH // 2, WIDTH - WIDTH // 2, tiles - first, first_number=first)
    rng.shuffle(left)
    rng.shuffle(right)
    view = VIEWS[(seed - 1) % len(VIEWS)]
    return Picture(replace(view, **ROUGH) if rough else view, rng.random(), (tuple(left), tuple(right)))


def _cut(left: int, width: int, count: int, first_number: int) -> list[Tile]:
    """Cut a half of the picture into `count` tiles, about as wide as high, which cover it exactly."""
    rows = max(1, round(math.sqrt(count * HEIGHT / width)))
    tiles: list[Tile] = []
    for row in range(rows):
        in_row = _share(count, rows, row + 1) - _share(count, rows, row)
        top, bottom = _share(HEIGHT, rows, row), _share(HEIGHT, rows, row + 1)
        edges = [left + _share(width, in_row, k) for k in range(in_row + 1)]
        for start, end in itertools.pairwise(edges):
            tiles.append(Tile(first_number + len(tiles), start, top, end - start, bottom - top))
    return tiles


def _share(whole: int, parts: int, until: int) -> int:
    """Return where the first `until` of `parts` nearly equal parts of a whole end."""
    return whole * until // parts


class Canvas:
    """The picture as it grows; several threads may put tiles on it."""

    def __init__(self) -> None:
        """Start with an empty, dark picture."""
        self._pixels = bytearray(b"\x10\x0e\x1c" * (WIDTH * HEIGHT))
        self._lock = threading.Lock()

    def draw(self, tile: Tile, body: bytes) -> None:
        """Put the rendered pixels of a tile in their place: `columns * rows * 3` bytes."""
        stride = tile.columns * 3
        with self._lock:
            for row in range(tile.rows):
                start = ((tile.top + row) * WIDTH + tile.left) * 3
                self._pixels[start : start + stride] = body[row * stride : (row + 1) * stride]

    def pixel(self, column: int, row: int) -> tuple[int, int, int]:
        """Return red, green and blue of one pixel."""
        start = (row * WIDTH + column) * 3
        red, green, blue = self._pixels[start : start + 3]
        return red, green, blue

    def save(self, path: Path) -> None:
        """Write the picture as a PNG."""
        with self._lock:
            pixels = bytes(self._pixels)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(png(WIDTH, HEIGHT, pixels))


COLUMNS_MAX = 72
_UPPER_HALF = "▀"
_SAMPLES = 3
"""Samples across each pixel of the preview."""


def drawable(console: Console) -> bool:
    """Whether a console has the colours and the character for a preview."""
    return console.color_system not in {None, "standard"} and "utf" in console.encoding.lower()


def columns_for(lines: int, width: int) -> int:
    """Return how wide the picture may be to have at most this many lines in a window of `width`."""
    return min(2 * lines * WIDTH // HEIGHT, width)


def preview(canvas: Canvas, columns: int) -> Iterator[Text]:
    """Yield the lines of the picture, `columns` characters wide, each character two pixels."""
    side = WIDTH / columns
    for line in range(int(HEIGHT / side) // 2):
        text = Text()
        for column in range(columns):
            upper, lower = (_mean(canvas, column * side, (2 * line + k) * side, side) for k in (0, 1))
            text.append(_UPPER_HALF, Style(color=upper, bgcolor=lower))
        yield text


def _mean(canvas: Canvas, left: float, top: float, side: float) -> str:
    """Return the mean colour of a square of the picture, as rich writes colours."""
    steps = [side * (k + 0.5) / _SAMPLES for k in range(_SAMPLES)]
    pixels = [canvas.pixel(int(left + x), int(top + y)) for x in steps for y in steps]
    red, green, blue = (sum(values) // len(pixels) for values in zip(*pixels, strict=True))
    return f"#{red:02x}{green:02x}{blue:02x}"
