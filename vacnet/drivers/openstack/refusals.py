"""What it is about when a cloud refuses a server. Only the text tells, because there are few error codes."""

from __future__ import annotations

import enum
from http import HTTPStatus

from vacnet.drivers.base import RefusalError, find_pattern
from vacnet.drivers.openstack.login import SECTION


class About(enum.Enum):
    """What another attempt has to change. The value is a pattern of the cloud's message; the first counts."""

    HOSTS = r"no valid host|not enough hosts|maximum number of retries|exhausted all hosts"
    ZONE = r"availability zone is not available"
    FLAVOR = r"flavor.*(too small|not be found)|Resource class:(?!VCPU|MEMORY_MB)"
    """With unified limits, that includes disks, dedicated processors and GPUs."""
    NAME = r"already exists|(host ?)?name.* (in use|taken|registered)"


REMEDIES = {
    r"quota|limit ?exceeded|over (a )?limit|maximum number of (?!retries)": (
        "if this persists, ask for a larger quota"
    ),
    f"{About.HOSTS.value}|no more ip addresses": (
        "the cloud is full, and the factory will retry; if this persists, ask the cloud's admins"
    ),
    r"did not finish being created": (
        f"if this persists, use a smaller image or another volume_type in {SECTION}, or ask the cloud's "
        "admins"
    ),
    r"volume.?type|API version|version [0-9.]+ is not supported": f"check volume_type in {SECTION}",
    r"security.?group": f"check security_groups in {SECTION}",
    r"network": f"check network and extra_networks in {SECTION}",
    r"key_name|keypair": f"check key_name in {SECTION}",
    r"availability zone": f"check availability_zones in {SECTION}",
    r"flavor": f"choose other flavors in {SECTION}",
    r"policy|not authorized|forbidden": "ask the cloud's admins for the role member in the project",
}
"""For refusals that are no failure of the machine."""
_QUOTA_PARTS = (r"\bcores\b|class:VCPU", r"\binstances\b|\bservers\b", r"\bram\b|class:MEMORY_MB")
"""The names of `Amount.parts` in refusals, with the old quotas and with unified limits."""


def about(refusal: RefusalError) -> About | None:
    pattern = find_pattern(refusal.message, (one.value for one in About))
    return About(pattern) if pattern else None


def remedy_for(refusal: RefusalError) -> str:
    """Return what to do, or an empty string if the machine has failed."""
    other = "ask the cloud's admins" if refusal.code == HTTPStatus.FORBIDDEN else ""
    return REMEDIES.get(find_pattern(refusal.message, REMEDIES), other)


def exceeded_parts(refusal: RefusalError) -> list[int]:
    """Return which of `Amount.parts` a refusal names as exceeded."""
    if not find_pattern(refusal.message, ("quota|over a limit",)):
        return []
    return [number for number, name in enumerate(_QUOTA_PARTS) if find_pattern(refusal.message, (name,))]
