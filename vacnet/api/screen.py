"""The screen of a virtual machine, which is all that it shows if it fails before it has a serial console."""

from __future__ import annotations

from vacnet.api.answers import Response


class Screen(Response, frozen=True, kw_only=True):
    """`GET /v1/machines/{machine}/screen`: what `GET /v1/machines/{machine}/screen.png` would send."""

    id: str
    """The machine's id."""
    kept: str = ""
    """The path of the picture that was taken when the machine was stopped for a fault, if there is one."""
    live: bool = False
    """Whether it is a virtual machine that runs on the factory's host, so a picture can be taken now."""
