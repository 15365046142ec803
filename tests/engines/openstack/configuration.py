"""The addresses of the tests' OpenStack, and the configuration files of its services."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

API_ADDRESS = "198.18.35.1"
"""In the range that RFC 2544 sets aside for tests. Its network leads nowhere else."""
FACTORY_ADDRESS = "198.18.35.2"
"""The host's own address on that network: here servers reach a factory."""
NETWORK = "vm-net"
RECORDS, QEMU = "records", "qemu"
"""The availability zones, of one host each: servers are only records (the default), or really boot."""
PAGE = 5
"""The most that Nova lists at once."""
PASSWORD = "not-secret"  # noqa: S105
ENDPOINTS = {
    "identity": f"http://{API_ADDRESS}:5000/v3",
    "compute": f"http://{API_ADDRESS}:8774/v2.1",
    "placement": f"http://{API_ADDRESS}:8778",
    "image": f"http://{API_ADDRESS}:9292",
    "network": f"http://{API_ADDRESS}:9696",
}
BRIEF_IDENTITY = f"http://{API_ADDRESS}:5001/v3"
"""A second keystone, whose tokens last for `BRIEF_SECONDS`."""
BRIEF_SECONDS = 10

_Sections = Mapping[str, Mapping[str, object]]
_ADMIN = {
    "auth_type": "password",
    "auth_url": ENDPOINTS["identity"],
    "username": "admin",
    "password": PASSWORD,
    "user_domain_id": "default",
    "project_name": "admin",
    "project_domain_id": "default",
}
_PRIVSEP = {"helper_command": "privsep-helper --config-file /etc/nova/nova.conf"}


def _database(name: str) -> dict[str, str]:
    return {"connection": f"mysql+pymysql://root@127.0.0.1/{name}"}


_KEYSTONE: _Sections = {
    "database": _database("keystone"),
    # A file, because nova needs the whole catalogue as soon as it starts.
    "catalog": {"driver": "templated", "template_file": "/etc/keystone/catalog"},
    "identity": {"password_hash_rounds": 4},
    "fernet_tokens": {"key_repository": "/data/token-keys"},
    "fernet_receipts": {"key_repository": "/data/token-keys"},
    "credential": {"key_repository": "/data/credential-keys"},
}
_NOVA: _Sections = {
    "DEFAULT": {
        "transport_url": "rabbit://guest:guest@127.0.0.1/",
        "my_ip": API_ADDRESS,
        "state_path": "/data",
        "enabled_apis": "osapi_compute",
        "osapi_compute_workers": 1,
        "default_schedule_zone": RECORDS,
        "vif_plugging_timeout": 0,  # the stub for neutron sends no events
        "vif_plugging_is_fatal": False,
        "disk_allocation_ratio": 100,
        "service_down_time": 600,  # on a loaded host
    },
    "api": {"max_limit": PAGE},
    "api_database": _database("nova_api"),
    "database": _database("nova"),
    "keystone_authtoken": _ADMIN,
    "placement": _ADMIN,
    "neutron": _ADMIN,
    "conductor": {"workers": 1},
    "scheduler": {"workers": 1, "discover_hosts_in_cells_interval": 5},
    "compute": {"consecutive_build_service_disable_threshold": 0},
    "oslo_concurrency": {"lock_path": "/run"},
    "vnc": {"enabled": False},
    "libvirt": {"virt_type": "qemu", "cpu_mode": "none"},
    "nova_sys_admin": _PRIVSEP,
    "vif_plug_linux_bridge_privileged": _PRIVSEP,
}
_INI: Mapping[str, _Sections] = {
    "keystone/keystone.conf": {**_KEYSTONE, "cache": {"backend": "dogpile.cache.memory_pickle"}},
    "keystone/brief/keystone.conf": {**_KEYSTONE, "token": {"expiration": BRIEF_SECONDS}},
    "placement/placement.conf": {"placement_database": _database("placement"), "keystone_authtoken": _ADMIN},
    "glance/glance-api.conf": {
        "DEFAULT": {"workers": 0},
        "database": _database("glance"),
        "glance_store": {"filesystem_store_datadir": "/data/images"},
        "paste_deploy": {
            "flavor": "keystone",
            "config_file": "/usr/share/glance-common/glance-api-paste.ini",
        },
        "keystone_authtoken": _ADMIN,
    },
    "nova/nova.conf": {**_NOVA, "wsgi": {"api_paste_config": "/usr/share/nova-common/api-paste.ini"}},
    "nova/records.conf": {"DEFAULT": {"host": RECORDS, "compute_driver": "fake.FakeDriver"}},
    "nova/qemu.conf": {"DEFAULT": {"host": QEMU, "compute_driver": "libvirt.LibvirtDriver"}},
}
_LINES = {
    "hosts": ["127.0.0.1 localhost cloud"],
    "keystone/catalog": [
        f"catalog.RegionOne.{service}.{key} = {url if key != 'name' else service}"
        for service, url in ENDPOINTS.items()
        for key in ("name", "publicURL", "internalURL", "adminURL")
    ],
    "libvirt/libvirtd.conf": ['auth_unix_rw = "none"'],
    "libvirt/qemu.conf": [
        *('user = "root"', 'group = "root"', "remember_owner = 0", 'security_driver = "none"'),
        *("namespaces = []", "cgroup_controllers = []", 'stdio_handler = "file"'),
    ],
}


def configure(root: Path) -> None:
    """Write the files under /etc."""
    for name, lines in {**_LINES, **{name: _ini(sections) for name, sections in _INI.items()}}.items():
        path = root / "etc" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("\n".join(lines) + "\n", encoding="utf-8")


def _ini(sections: _Sections) -> list[str]:
    return [
        line
        for name, options in sections.items()
        for line in (f"[{name}]", *(f"{key} = {value}" for key, value in options.items()))
    ]
