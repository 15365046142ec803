"""`network`: what a machine is connected to."""

import enum

from vacnet.config.values import Check, choice, pattern

DOCKER_NETWORK = "docker:"
"""Before the name of an existing network of Docker or Podman."""


class Network(enum.StrEnum):
    """The networks that vacnet provides."""

    NAT = "nat"
    NONE = "none"
    PRIVATE = "private"


_OWN = choice(Network)
_OF_ENGINE = pattern("", rf"{DOCKER_NETWORK}[A-Za-z0-9][A-Za-z0-9_.-]{{0,254}}")
NETWORK = Check(
    f"{_OWN.expected}, or {DOCKER_NETWORK}NAME for an existing Docker network",
    lambda value: value if _OF_ENGINE.accepts(value) else _OWN(value),
).called(f"`nat`, `none`, `private` or `{DOCKER_NETWORK}NAME`")
