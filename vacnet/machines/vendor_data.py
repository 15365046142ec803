"""NoCloud's vendor data: what vacnet asks of cloud-init in each virtual machine, and then what the site asks.

cloud-init merges the parts in order, and user_data last, so both the site and a target can overrule vacnet.

Source: cloud-init, "Vendor-data" and "User-data formats".
"""

from __future__ import annotations

from base64 import encodebytes

from vacnet.machines.driver import IPV6_NETWORK, IPV6_ROUTER, MetadataClient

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

_OWN_IPV6 = """#cloud-boothook
#!/bin/sh
# From vacnet. The host lets this machine use only one IPv6 address, but some images choose random ones.
card=$(basename "$(dirname "$(grep -l {mac} /sys/class/net/*/address | head -n 1)")")
echo 0 >"/proc/sys/net/ipv6/conf/$card/disable_ipv6"
ip -6 address replace {address}/{length} dev "$card" nodad
# If the machine has just given itself this address, it is still checking it, and cannot use it in a route.
for _ in $(seq 20); do
    ip -6 route replace default via {router} dev "$card" src {address} metric 1 && exit
    sleep 1
done
exit 1
"""

_HEAD = b'MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary="part"\n\n'
_PART = b"--part\nContent-Type: text/plain\nContent-Transfer-Encoding: base64\n\n"
"""cloud-init tells the kind of a plain text by its first line."""
_END = b"--part--\n"


def vendor_data(of_site: bytes, client: MetadataClient, *, admits_root: bool) -> bytes:
    """Return vacnet's and the site's vendor data as one MIME archive.

    If the site's is itself an archive, or compressed, it is returned alone.
    """
    if of_site.lstrip()[:1] not in {b"", b"#"}:
        return of_site
    parts = (_OWN_NAME + (_ADMIT_ROOT if admits_root else b""), GLOBAL_ADDRESS, _own_ipv6(client), of_site)
    return _HEAD + b"".join(_PART + encodebytes(part) for part in parts if part.strip()) + _END


def _own_ipv6(client: MetadataClient) -> bytes:
    if not client.ipv6:
        return b""
    length = IPV6_NETWORK.prefixlen
    return _OWN_IPV6.format(mac=client.mac, address=client.ipv6, length=length, router=IPV6_ROUTER).encode()
