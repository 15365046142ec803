"""NoCloud's vendor data: what vacnet asks of cloud-init in each virtual machine, and then what the site asks.

cloud-init merges the parts in order, and user_data last, so both the site and a target can overrule vacnet.

Source: cloud-init, "Vendor-data" and "User-data formats".
"""

from __future__ import annotations

from base64 import encodebytes

_OWN_NAME = b"#cloud-config\nmanage_etc_hosts: localhost\n"
"""No name server knows a machine's name, and `hostname -f` looks it up."""
_ADMIT_ROOT = b"disable_root: false\n"
"""Without this, a key admits only the image's default user."""

GLOBAL_ADDRESS = b"""#!/bin/sh
# From vacnet. NetworkManager gives a link-local address the scope "link", and Linux does not masquerade with
# such an address. So that containers reach the network, add the same address with the scope "global".
ip -4 -o address show scope link | while read -r _ card _ address _; do
    case $address in 169.254.*/16) ip address replace "${address%/*}/32" dev "$card" scope global ;; esac
done
"""

_HEAD = b'MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary="part"\n\n'
_PART = b"--part\nContent-Type: text/plain\nContent-Transfer-Encoding: base64\n\n"
"""cloud-init tells the kind of a plain text by its first line."""
_END = b"--part--\n"


def vendor_data(of_site: bytes, *, admits_root: bool) -> bytes:
    """Return vacnet's and the site's vendor data as one MIME archive.

    If the site's is itself an archive, or compressed, it is returned alone.
    """
    if of_site.lstrip()[:1] not in {b"", b"#"}:
        return of_site
    parts = (_OWN_NAME + (_ADMIT_ROOT if admits_root else b""), GLOBAL_ADDRESS, of_site)
    return _HEAD + b"".join(_PART + encodebytes(part) for part in parts if part.strip()) + _END
