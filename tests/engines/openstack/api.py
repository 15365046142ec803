"""What tests do in the cloud themselves, by plain HTTP: so they do not share a fault with the driver."""

from __future__ import annotations

import json
import secrets
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.engines.openstack.configuration import ENDPOINTS, PASSWORD, QEMU, RECORDS

FLAVORS = {"tiny": (1, 128, 1), "small": (1, 512, 10), "medium": (1, 2048, 40), "large": (4, 8192, 160)}
"""Processors, MiB of memory, GiB of disk."""
_ANSWER_SECONDS = 120
_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class User:
    """Somebody who is logged in to the project of the same name, for an hour."""

    def __init__(self, name: str = "admin") -> None:
        named = {"name": name, "domain": {"id": "default"}}
        identity = {"methods": ["password"], "password": {"user": {**named, "password": PASSWORD}}}
        self._token = ""
        login = {"auth": {"identity": identity, "scope": {"project": named}}}
        with self._open("POST", "identity/auth/tokens", login) as response:
            self._token = response.headers["X-Subject-Token"]

    def ask(self, method: str, path: str, body: object = None) -> Any:
        """Return the response to a request; the path begins with the service, as in `compute/servers`.

        Raises:
            OSError: it was refused or not answered.
        """
        with self._open(method, path, body) as response:
            return json.loads(response.read() or "null")

    def add_image(self, name: str, content: bytes, **properties: str) -> str:
        """Upload an image, raw unless `disk_format` is given, and return its id."""
        described = {"name": name, "disk_format": "raw", "container_format": "bare", **properties}
        image: str = self.ask("POST", "image/v2/images", described)["id"]
        self.ask("PUT", f"image/v2/images/{image}/file", content)
        return image

    def _open(self, method: str, path: str, body: object) -> Any:
        service, _, rest = path.partition("/")
        headers = {
            "X-Auth-Token": self._token,
            "X-OpenStack-Nova-API-Version": "2.60",
            "Content-Type": "application/octet-stream" if isinstance(body, bytes) else "application/json",
        }
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(f"{ENDPOINTS[service]}/{rest}", data, headers, method=method)  # noqa: S310
        try:
            return _DIRECT.open(request, timeout=_ANSWER_SECONDS)
        except urllib.error.HTTPError as error:
            with error:
                raise OSError(f"{method} {path}: {error.code} {error.read()[:400]!r}") from None


class Project:
    """A new project with a member, whose application credential is in `clouds_file`."""

    cloud = "site-project"
    """Its name in that file."""

    def __init__(self, directory: Path, *, cores: int = 20) -> None:
        self.admin = User()
        name = f"test-{secrets.token_hex(4)}"
        self.id: str = self.admin.ask("POST", "identity/projects", {"project": {"name": name}})["project"][
            "id"
        ]
        described = {"name": name, "password": PASSWORD, "domain_id": "default"}
        user = self.admin.ask("POST", "identity/users", {"user": described})["user"]["id"]
        role = self.admin.ask("GET", "identity/roles?name=member")["roles"][0]["id"]
        self.admin.ask("PUT", f"identity/projects/{self.id}/users/{user}/roles/{role}")
        self.set_quota(cores=cores, instances=-1, ram=-1)
        self.member = User(name)
        asked = {"application_credential": {"name": "vacnet"}}
        made = self.member.ask("POST", f"identity/users/{user}/application_credentials", asked)
        self._credential = {
            f"application_credential_{key}": made["application_credential"][key] for key in ("id", "secret")
        }
        self.clouds_file = directory / "clouds.yaml"
        self.write_clouds_file()

    def write_clouds_file(self, auth_url: str = ENDPOINTS["identity"], **options: str) -> None:
        auth = {"auth_url": auth_url, **self._credential}
        cloud = {"auth_type": "v3applicationcredential", "auth": auth, "region_name": "RegionOne", **options}
        self.clouds_file.write_text(json.dumps({"clouds": {self.cloud: cloud}}, indent=2), encoding="utf-8")

    def set_quota(self, **limits: int) -> None:
        self.admin.ask("PUT", f"compute/os-quota-sets/{self.id}", {"quota_set": {**limits, "force": True}})

    def servers(self) -> list[dict[str, Any]]:
        """Return the servers of all pages."""
        page = self.member.ask("GET", "compute/servers/detail")
        found = page["servers"]
        while "servers_links" in page:
            page = self.member.ask("GET", f"compute/servers/detail?marker={found[-1]['id']}")
            found += page["servers"]
        return found

    def ports(self) -> list[dict[str, Any]]:
        return self.member.ask("GET", f"network/v2.0/ports?project_id={self.id}")["ports"]

    def images(self) -> list[dict[str, Any]]:
        """Return the images that the project owns."""
        return self.member.ask("GET", f"image/v2/images?owner={self.id}")["images"]

    def clear(self) -> None:
        """Delete its servers and images."""
        for server in self.servers():
            with suppress(OSError):  # it was being deleted
                self.member.ask("DELETE", f"compute/servers/{server['id']}")
        for image in self.images():
            self.member.ask("DELETE", f"image/v2/images/{image['id']}")


def has_its_hosts() -> bool:
    """Tell whether all services answer, and Nova can place servers on both hosts."""
    try:
        admin = User()
        admin.ask("GET", "image/v2/images")
        return len(admin.ask("GET", "compute/os-hypervisors")["hypervisors"]) == len((RECORDS, QEMU))
    except OSError:
        return False


def furnish() -> None:
    """Add the zones, the flavors, and the public image `blank`."""
    admin = User()
    for zone in (RECORDS, QEMU):
        made = admin.ask(
            "POST", "compute/os-aggregates", {"aggregate": {"name": zone, "availability_zone": zone}}
        )
        admin.ask(
            "POST", f"compute/os-aggregates/{made['aggregate']['id']}/action", {"add_host": {"host": zone}}
        )
    for name, (processors, memory, disk) in FLAVORS.items():
        flavor = {"id": name, "name": name, "vcpus": processors, "ram": memory, "disk": disk}
        admin.ask("POST", "compute/flavors", {"flavor": flavor})
    admin.add_image("blank", bytes(512), visibility="public")
