"""A machine as the metadata service has it, with its directory made as the factory makes it."""

from msgspec.structs import replace

from tests.unit.machines.samples import HOST, spec
from vacnet.config.engines import Model
from vacnet.machines.directory import prepare
from vacnet.machines.driver import MetadataClient
from vacnet.machines.metadata_pages import SiteMetadata

USER_DATA = b"#cloud-config\nruncmd: [[poweroff]]\n\xff\x00"
SITE = SiteMetadata(vendor_data=b"#cloud-config\ntimezone: UTC\n", public_key="ssh-ed25519 AAAA root@wn01")
MAC = "56:4d:a9:fe:a9:03"


def resident(home, number=3, *, address="169.254.169.3", user_data=USER_DATA):
    machine_id = f"1700000000_grid-prod_{number:02d}"
    made = replace(
        spec(Model.VM),
        id=machine_id,
        uuid=f"5b1c2d3e-0000-4000-8000-{number:012d}",
        number=number,
        name=f"wn01-{number:02d}.example.org",
        directory=home / machine_id,
    )
    prepare(made, HOST, user_data)
    return MetadataClient(spec=made, address=address, mac=MAC)
