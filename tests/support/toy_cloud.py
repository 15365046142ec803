"""An OpenStack project for tests: Keystone, Nova, Glance, Neutron and Cinder on one port of loopback.

It answers as the API references of these services say, which is enough for openstacksdk. Nothing changes by
itself: a server stays as it is until a request or the test changes it.

    with toy_cloud(tmp_path) as cloud:  # the cloud "toy" of the file `cloud.clouds_file`
        cloud.fail("POST /compute/servers", 503)
"""

from __future__ import annotations

import hashlib
import json
import re
import threading
import time
import uuid
from collections import deque
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

SECRET = "secret-of-the-toy-credential"  # noqa: S105
PROJECT = "0123456789abcdef0123456789abcdef"
REGION = "RegionOne"
ENDPOINTS = {"identity": "v3", "compute": "v2.1", "image": "v2", "network": "v2.0", "volume": "v3"}
"""The version of each service's API. The names are the first part of the path."""
FLAVORS = (("tiny", 1, 128, 1), ("small", 1, 2048, 20), ("medium", 2, 4096, 40), ("large", 8, 16384, 160))
"""Name, processors, memory in MiB and disk in GiB."""
FAULT_NAMES = {400: "badRequest", 403: "forbidden", 404: "itemNotFound", 409: "conflictingRequest"}
POWER_STATES = {"ACTIVE": 1, "PAUSED": 3, "SHUTOFF": 4, "SUSPENDED": 7}
NO_VALID_HOST = {"code": 500, "message": "No valid host was found. "}
LOST = 0
"""In place of a status: the request is carried out, and the connection is closed without an answer."""
DROPPED = 1
"""In place of a status: the connection is closed, and the request is not carried out."""
Json = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Asked:
    """One request."""

    what: str
    """Method and path, without the version and the query: `GET /compute/servers/detail`."""
    query: dict[str, str]
    body: Any
    token: str
    microversion: int
    """The minor version of Nova's API."""
    region: str = REGION
    at: float = 0.0
    """By `time.monotonic`."""


def timestamp(later=0.0):
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + later))


def refusal(status, message=""):
    """Return an error as Nova words it. Proxies answer 502 and above, in HTML."""
    message = message or HTTPStatus(status).phrase
    if status >= HTTPStatus.BAD_GATEWAY:
        return status, f"<html>\n <head><title>{status}</title></head>\n <body>{message}</body>\n</html>"
    if status == HTTPStatus.UNAUTHORIZED:
        return status, {"error": {"code": status, "title": "Unauthorized", "message": message}}
    name = "overLimit" if status in {413, 429} else FAULT_NAMES.get(status, "computeFault")
    return status, {name: {"code": status, "message": message}}


def _by_id(*things):
    return {thing["id"]: thing for thing in things}


def _thing(**fields):
    return {"id": str(uuid.uuid4()), **fields}


class ToyCloud(ThreadingHTTPServer):
    """The project's contents, and switches for faults."""

    def __init__(self):  # noqa: PLR0915 (a flat list of switches)
        super().__init__(("127.0.0.1", 0), _Request)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.clouds_file = ""
        self.lock = threading.RLock()
        self.asked: list[Asked] = []
        self.created: list[Json] = []
        """The body of each request that created a server."""
        self.tokens: set[str] = set()
        """The valid tokens; clear it to make them expire."""
        self.secret = SECRET
        """Of the application credential, and the password."""
        self.project = PROJECT
        """To which the credentials lead. All servers are in `PROJECT` and `REGION`."""
        self.regions = [REGION]
        self.newest_microversion = 93
        self.clock_ahead = 0.0
        """Seconds by which Nova's clock is wrong."""
        self.requests_per_second = 0
        """Further requests are answered with 429; 0: any number is taken."""
        self.retry_after = "1"
        """The header of 413 and 429; empty: none."""
        self.refused_for_rate = 0
        self.bytes_sent = 0
        self.quota = {"cores": 20, "instances": 10, "ram": 51200}
        self.quota_is_late = False
        """A server over the quota is accepted and then goes to ERROR, and `/limits` shows no usage."""
        self.zero_is_no_limit = False
        """As with unified limits."""
        self.without_hosts: set[tuple[str, str]] = set()
        """Names of flavors with their zone, or "", whose servers find no valid host."""
        self.copies_slowly = False
        """A new volume stays `downloading`, and its server in BUILD, until `give_up_volume`."""
        self.new_status = "ACTIVE"
        """The status of new servers: ACTIVE, BUILD, or ERROR with `new_fault`."""
        self.new_fault = NO_VALID_HOST
        self.stops = True
        """Whether `os-stop` makes a server SHUTOFF at once."""
        self.deletes = True
        """Whether a deleted server goes at once; otherwise its task stays `deleting` until `vanish`."""
        self.leaves_behind = False
        """Whether the ports and volumes of a deleted server stay, as when Nova could not delete them."""
        self.deleted_ids: set[str] = set()
        self.page_size = 1000
        self._taken_at: deque[float] = deque()
        self._failures: list[tuple[str, Any]] = []
        self._outages: list[tuple[str, Any]] = []
        self._furnish()

    def _furnish(self):
        self.servers: dict[str, Json] = {}
        self.deleted_servers: dict[str, Json] = {}
        """Lists of changes have them, without tags and metadata."""
        self.flavors: dict[str, Json] = {}
        for flavor in FLAVORS:
            self.add_flavor(*flavor)
        self.images: dict[str, Json] = {}
        self.add_image("blank")
        self.zones, self.key_pairs = ["north", "south"], {"admin": {"name": "admin"}}
        self.volume_types = _by_id(_thing(name="classic"), _thing(name="high-speed"))
        self.networks = _by_id(_thing(name="vm-net", status="ACTIVE"))
        self.security_groups = _by_id(_thing(name="default"))
        self.ports: dict[str, Json] = {}
        self.volumes: dict[str, Json] = {}

    # --- what tests do ------------------------------------------------------------------------

    def fail(self, pattern, status, message="", *, times=1):
        """Answer the next requests whose `what` begins with `pattern` with an error, `LOST` or `DROPPED`."""
        answer = (status, None) if status in {LOST, DROPPED} else refusal(status, message)
        with self.lock:
            self._failures += [(pattern, answer)] * times

    @contextmanager
    def away(self, status=DROPPED, pattern=""):
        """Fail all requests, or those that begin with `pattern`, while the block runs."""
        self._outages.append((pattern, (status, None) if status in {LOST, DROPPED} else refusal(status)))
        try:
            yield
        finally:
            self._outages.pop()

    def set_status(self, server_id, status, fault=None):
        """Change a server's status, as its guest, its host or an admin of the cloud would."""
        with self.lock:
            server = self.servers[server_id]
            server |= {
                "status": status,
                "updated": timestamp(self.clock_ahead),
                "OS-EXT-STS:vm_state": {"BUILD": "building", "SHUTOFF": "stopped"}.get(
                    status, status.lower()
                ),
                "OS-EXT-STS:power_state": POWER_STATES.get(status, 0),
                "OS-EXT-STS:task_state": "spawning" if status == "BUILD" else None,
            }
            if status == "ACTIVE" and not server["OS-SRV-USG:launched_at"]:
                server["OS-SRV-USG:launched_at"] = timestamp().replace("Z", ".000000")
            if status == "ERROR":
                server["fault"] = {"created": timestamp(), **(fault or self.new_fault)}

    def vanish(self, server_id):
        """Delete a server, as somebody else would."""
        with self.lock:
            self.deleted_ids.add(server_id)
            deleted = {
                "status": "DELETED",
                "updated": timestamp(self.clock_ahead),
                "tags": [],
                "metadata": {},
            }
            self.deleted_servers[server_id] = self.servers.pop(server_id) | deleted
            for port in [port for port in self.ports.values() if port["device_id"] == server_id]:
                if not self.leaves_behind:
                    del self.ports[port["id"]]
            for volume in [volume for volume in self.volumes.values() if volume["server"] == server_id]:
                volume |= {"server": "", "status": "available"}
                if volume["delete_on_termination"] and not self.leaves_behind:
                    del self.volumes[volume["id"]]

    def add_server(self, name, flavor="small", *, status="ACTIVE", **fields):
        """Add a server that somebody else created, and return its id. Fields: `metadata`, `tags`."""
        size = next(size for size in self.flavors.values() if size["name"] == flavor)
        server = _thing(name=name, flavor=size, created=timestamp(), tenant_id=PROJECT, addresses={})
        with self.lock:
            self.servers[server["id"]] = server
            server |= {"metadata": {}, "tags": [], "OS-SRV-USG:launched_at": None, **fields}
            self.set_status(server["id"], status)
        return server["id"]

    def add_flavor(self, name, processors, memory_mib, disk_gib=20, extra_specs=None):
        sizes = {"vcpus": processors, "ram": memory_mib, "disk": disk_gib}
        self.flavors |= _by_id(_thing(name=name, extra_specs=extra_specs or {}, **sizes))

    def add_image(self, name, visibility="public", owner="admin", **fields):
        """Add an image, and return its id."""
        sizes = {"size": 512, "min_disk": 0, "min_ram": 0}
        image = _thing(
            name=name, status="active", visibility=visibility, owner=owner, tags=[], **sizes, **fields
        )
        self.images[image["id"]] = image
        return image["id"]

    def give_up_volume(self, server_id):
        """End a build as Nova does when it has waited too long for the volume, and return that volume."""
        volume = next(one for one in self.volumes.values() if one.get("meant_for") == server_id)
        message = (
            f"Build of instance {server_id} aborted: Volume {volume['id']} did not finish being created even "
            "after we waited 187 seconds or 61 attempts. And its status is downloading."
        )
        self.set_status(server_id, "ERROR", {"code": 500, "message": message})
        return volume

    def count(self, pattern):
        """Count the requests whose `what` begins with `pattern`."""
        return sum(bool(re.match(pattern, asked.what)) for asked in list(self.asked))

    # --- all services -------------------------------------------------------------------------

    def answer(self, asked):
        """Return the status and the body for a request."""
        self.asked.append(asked)
        if self._is_too_fast(asked):
            return refusal(429)
        failure = next((f for f in (*self._outages, *self._failures) if re.match(f[0], asked.what)), None)
        if failure is None:
            return self._route(asked)
        if failure not in self._outages:
            self._failures.remove(failure)
        if failure[1][0] == LOST:
            self._route(asked)
        return failure[1]

    def _is_too_fast(self, asked):
        while self._taken_at and self._taken_at[0] <= asked.at - 1:
            self._taken_at.popleft()
        if 0 < self.requests_per_second <= len(self._taken_at):
            self.refused_for_rate += 1
            return True
        self._taken_at.append(asked.at)
        return False

    def _route(self, asked):
        if asked.microversion > self.newest_microversion and " /compute" in asked.what:
            return refusal(406, f"Version 2.{asked.microversion} is not supported by the API.")
        for pattern, method in ROUTES.items():
            if found := re.fullmatch(pattern.replace("ID", "([^/]+)"), asked.what):
                if asked.token not in self.tokens and method not in {ToyCloud.versions, ToyCloud.log_in}:
                    return refusal(401, "The request you have made requires authentication.")
                try:
                    return method(self, asked, *found.groups())
                except KeyError as missing:
                    return refusal(404, f"{missing.args[0]} could not be found.")
        return refusal(404, f"The toy cloud does not know {asked.what}")

    def versions(self, _asked, service):
        link = {"rel": "self", "href": f"{self.url}/{service}/{ENDPOINTS[service]}/"}
        version = {"id": ENDPOINTS[service], "status": "CURRENT", "links": [link]}
        if service == "compute":
            version |= {"min_version": "2.1", "version": "2.93"}
        return 200, {"versions": [version]}

    def log_in(self, asked):
        identity = asked.body["auth"]["identity"]
        password = identity.get("password", {}).get("user", {}).get("password")
        if identity.get("application_credential", {}).get("secret", password) != self.secret:
            return refusal(401, "The request you have made requires authentication.")
        self.tokens.add(token := uuid.uuid4().hex)
        catalog = []
        for service, version in ENDPOINTS.items():
            path = service + (f"/{version}" if service in {"compute", "volume"} else "")
            endpoints = [
                {"interface": "public", "region": one, "region_id": one, "url": f"{self.url}/{one}/{path}"}
                for one in self.regions
            ]
            catalog.append({"type": service.replace("volume", "block-storage"), "endpoints": endpoints})
        owner = {"id": self.project, "name": "toy", "domain": {"id": "default", "name": "Default"}}
        times = {"issued_at": timestamp(), "expires_at": timestamp(3600)}
        body = {"methods": ["application_credential"], "user": owner, "project": owner, "catalog": catalog}
        return 201, {"token": body | times}, {"X-Subject-Token": token}

    def _page(self, asked, things):
        """Return a page of a list, newest first, and the query for the next page if this one is full."""
        things = things[::-1]
        if marker := asked.query.get("marker"):
            ids = [thing["id"] for thing in things]
            if marker not in ids:
                return None, ""
            things = things[ids.index(marker) + 1 :]
        limit = min(int(asked.query.get("limit", self.page_size)), self.page_size)
        full = len(things) >= limit
        return things[:limit], urlencode(asked.query | {"marker": things[limit - 1]["id"]}) if full else ""

    def listing(self, asked, service, kind, things=None):
        if things is None:
            things = [
                thing
                for thing in getattr(self, kind.replace("-", "_")).values()
                if all(
                    str(thing.get(key)) == value for key, value in asked.query.items() if key not in PAGING
                )
            ]
        page, query = self._page(asked, things)
        if page is None:
            return refusal(400, f"marker [{asked.query['marker']}] not found")
        path = asked.what.split(f"/{service}", 1)[1]
        body: Json = {kind.replace("-", "_"): page}
        if query and service == "image":
            body["next"] = f"/v2{path}?{query}"
        elif query:
            href = f"{self.url}/{service}/{ENDPOINTS[service]}{path}?{query}"
            body[f"{kind.replace('-', '_')}_links"] = [{"rel": "next", "href": href}]
        return 200, body

    def show(self, _asked, service, kind, thing_id):
        kind = kind.replace("-", "_")
        thing = getattr(self, kind)[thing_id]
        return 200, thing if service == "image" else {kind[:-1]: thing}

    def delete(self, _asked, kind, thing_id):
        if getattr(self, kind)[thing_id].get("status") == "downloading":
            return refusal(400, "Invalid volume: Volume status must be available or error.")
        self.deleted_ids.add(getattr(self, kind).pop(thing_id)["id"])
        return 204, None

    # --- Nova ---------------------------------------------------------------------------------

    def _used(self, *more):
        sizes = [*(server["flavor"] for server in self.servers.values()), *more]
        cores, ram = (sum(size[key] for size in sizes) for key in ("vcpus", "ram"))
        return {"cores": cores, "instances": len(sizes), "ram": ram}

    def limits(self, _asked):
        used = dict.fromkeys(self.quota, 0) if self.quota_is_late else self._used()
        most = {"cores": "maxTotalCores", "instances": "maxTotalInstances", "ram": "maxTotalRAMSize"}
        taken = {"cores": "totalCoresUsed", "instances": "totalInstancesUsed", "ram": "totalRAMUsed"}
        absolute = {most[key]: self.quota[key] for key in most} | {taken[key]: used[key] for key in taken}
        return 200, {"limits": {"rate": [], "absolute": absolute | {"maxServerMeta": 128}}}

    def list_flavors(self, asked):
        hidden = set() if asked.microversion >= 61 else {"extra_specs"}
        flavors = [{key: one[key] for key in one.keys() - hidden} for one in self.flavors.values()]
        return self.listing(asked, "compute", "flavors", flavors)

    def list_zones(self, _asked):
        zones = [{"zoneName": name, "zoneState": {"available": True}} for name in self.zones]
        return 200, {"availabilityZoneInfo": zones}

    def show_key_pair(self, _asked, name):
        return 200, {"keypair": self.key_pairs[name]}

    def list_volume_types(self, _asked):
        return 200, {"volume_types": list(self.volume_types.values())}

    def _servers_seen_by(self, asked):
        return self.servers if (self.project, asked.region) == (PROJECT, REGION) else {}

    def _shown(self, asked, server):
        size = server["flavor"]
        embedded = {key: size[key] for key in ("vcpus", "ram", "disk")} | {"original_name": size["name"]}
        shown = server | {"flavor": embedded if asked.microversion >= 47 else {"id": size["id"]}}
        return {key: value for key, value in shown.items() if key != "tags" or asked.microversion >= 26}

    def list_servers(self, asked):
        tags = (
            set(filter(None, asked.query.get("tags", "").split(","))) if asked.microversion >= 26 else set()
        )
        since = asked.query.get("changes-since", "")
        servers = [
            {
                key: value
                for key, value in self._shown(asked, server).items()
                if key != "fault" or server["OS-SRV-USG:launched_at"]
            }
            for server in (
                *self._servers_seen_by(asked).values(),
                *(self.deleted_servers.values() if since else ()),
            )
            if server["updated"] >= since and tags <= set(server["tags"])
        ]
        return self.listing(asked, "compute", "servers", servers)

    def show_server(self, asked, server_id):
        return 200, {"server": self._shown(asked, self._servers_seen_by(asked)[server_id])}

    def _invalid(self, asked):
        """Return why Nova would call a request for a server bad, or nothing."""
        new = asked.body["server"]
        networks = new["networks"] if isinstance(new.get("networks"), list) else []
        texts = [text for pair in new.get("metadata", {}).items() for text in pair]
        faults = {
            f"Flavor {new['flavorRef']} could not be found.": new["flavorRef"] not in self.flavors,
            "Can not find requested image": new.get("imageRef") and new["imageRef"] not in self.images,
            "Network could not be found.": any(
                n["uuid"] not in self.networks for n in networks if "uuid" in n
            ),
            "'networks' is a required property": asked.microversion >= 37 and "networks" not in new,
            "Additional properties are not allowed ('tags')": asked.microversion < 52 and "tags" in new,
            "Invalid input for tags": any(
                not re.fullmatch("[^,/]{1,60}", tag) for tag in new.get("tags", ())
            ),
            "The requested availability zone is not available": new.get("availability_zone", "north")
            not in self.zones,
            "Additional properties are not allowed ('volume_type')": asked.microversion < 67
            and any("volume_type" in device for device in new.get("block_device_mapping_v2", ())),
            "Invalid input for metadata": any(len(text) > 255 for text in texts),
            f"'{new.get('user_data')}' is too long": len(new.get("user_data", "")) > 65535,
        }
        return next((message for message, found in faults.items() if found), "")

    def create_server(self, asked):
        if message := self._invalid(asked):
            return refusal(400, message)
        new = asked.body["server"]
        size = self.flavors[new["flavorRef"]]
        used, wanted = self._used(), self._used(size)
        over = [
            f"Quota exceeded for {key}: Requested {wanted[key] - used[key]}, "
            f"but already used {used[key]} of {most} {key}"
            for key, most in self.quota.items()
            if self.zero_is_no_limit <= most < wanted[key]
        ]
        if over and not self.quota_is_late:
            return refusal(403, over[0])
        self.created.append(new)
        kept = {key: new[key] for key in ("metadata", "tags") if key in new}
        image = {"id": new["imageRef"]} if new.get("imageRef") else ""
        server_id = self.add_server(new["name"], size["name"], status="BUILD", image=image, **kept)
        fault = {"code": 413, "message": over[0]} if over else None
        status = "BUILD" if self.copies_slowly else self.new_status
        has_no_host = (size["name"], new.get("availability_zone", "")) in self.without_hosts
        self.set_status(server_id, "ERROR" if over or has_no_host else status, fault)
        self._attach(server_id, new)
        return 202, {"server": {"id": server_id, "links": [], "adminPass": "password-of-the-server"}}

    def _attach(self, server_id, new):
        for network in new["networks"] if isinstance(new.get("networks"), list) else ():
            self.ports |= _by_id(_thing(name="", network_id=network["uuid"], device_id=server_id))
        for device in new.get("block_device_mapping_v2", ()):
            if self.copies_slowly:
                self.servers[server_id]["OS-EXT-STS:task_state"] = "block_device_mapping"
                self.volumes |= _by_id(_thing(status="downloading", server="", meant_for=server_id))
            elif device.get("destination_type") == "volume":
                goes = device.get("delete_on_termination", False)
                volume = _thing(delete_on_termination=goes)
                self.servers[server_id]["os-extended-volumes:volumes_attached"] = [volume]
                self.volumes |= _by_id(volume | {"status": "in-use", "server": server_id})

    def delete_server(self, _asked, server_id):
        self.servers[server_id] |= {
            "OS-EXT-STS:task_state": "deleting",
            "updated": timestamp(self.clock_ahead),
        }
        if self.deletes:
            self.vanish(server_id)
        return 204, None

    def act(self, asked, server_id):
        status = self.servers[server_id]["status"]
        if "os-getConsoleOutput" in asked.body:
            gone = refusal(404, "Guest does not have a console available.")
            return (200, {"output": "TOY CONSOLE OUTPUT\n"}) if status == "ACTIVE" else gone
        if "os-stop" not in asked.body:
            return refusal(400, f"There is no such action: {list(asked.body)}")
        if status not in {"ACTIVE", "ERROR"}:
            return refusal(409, f"Cannot 'stop' instance {server_id} while it is in status {status}")
        self.servers[server_id]["OS-EXT-STS:task_state"] = "powering-off"
        if self.stops:
            self.set_status(server_id, "SHUTOFF")
        return 202, None

    # --- Glance -------------------------------------------------------------------------------

    def list_images(self, asked):
        """List images; as in Glance, a parameter that is not about pages selects by a tag or a property."""
        wanted = {
            key: value for key, value in asked.query.items() if key not in {*PAGING, "tag", "os_hidden"}
        }
        images = [
            image
            for image in self.images.values()
            if wanted.items() <= image.items()
            and asked.query.get("tag") in {None, *image["tags"]}
            and ("visibility" in wanted or image["visibility"] != "community" or image["owner"] == PROJECT)
        ]
        return self.listing(asked, "image", "images", images)

    def create_image(self, asked):
        image = _thing(status="queued", size=None, owner=PROJECT, tags=[], min_disk=0, min_ram=0)
        image |= {"created_at": timestamp(), "updated_at": timestamp(), **asked.body}
        if image["id"] in {*self.images, *self.deleted_ids}:
            return 409, f"Image with identifier {image['id']} already exists!"
        self.images[image["id"]] = image
        return 201, image

    def upload(self, asked, image_id):
        image, data = self.images[image_id], asked.body or b""
        if image["status"] != "queued":
            return 409, "Image status transition from active to saving is not allowed"
        image |= {"status": "active", "size": len(data), "os_hash_algo": "sha512"}
        image["os_hash_value"] = hashlib.sha512(data).hexdigest()
        image["checksum"] = hashlib.md5(data, usedforsecurity=False).hexdigest()
        return 204, None


PAGING = frozenset({"limit", "marker", "sort", "sort_key", "sort_dir", "fields", "is_public"})
_KINDS = "(images|networks|ports|security-groups|volumes)"
ROUTES: dict[str, Any] = {
    "GET /ID": ToyCloud.versions,
    "POST /identity/auth/tokens": ToyCloud.log_in,
    "GET /compute/limits": ToyCloud.limits,
    "GET /compute/flavors/detail": ToyCloud.list_flavors,
    "GET /compute/os-availability-zone": ToyCloud.list_zones,
    "GET /compute/os-keypairs/ID": ToyCloud.show_key_pair,
    "GET /volume/types": ToyCloud.list_volume_types,
    "GET /compute/servers(?:/detail)?": ToyCloud.list_servers,
    "GET /compute/servers/ID": ToyCloud.show_server,
    "POST /compute/servers": ToyCloud.create_server,
    "POST /compute/servers/ID/action": ToyCloud.act,
    "DELETE /compute/servers/ID": ToyCloud.delete_server,
    "GET /image/images": ToyCloud.list_images,
    "POST /image/images": ToyCloud.create_image,
    "PUT /image/images/ID/file": ToyCloud.upload,
    f"GET /ID/{_KINDS}(?:/detail)?": ToyCloud.listing,
    f"GET /ID/{_KINDS}/ID": ToyCloud.show,
    r"DELETE /\w+/(images|ports|volumes)/ID": ToyCloud.delete,
}


class _Request(BaseHTTPRequestHandler):
    server: ToyCloud

    def _read_body(self):
        if self.headers.get("Transfer-Encoding") != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        data = b""
        while chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]:
            data += chunk
        return data

    def _serve(self):
        url, data = urlsplit(self.path), self._read_body()
        region, path = re.fullmatch(r"(?:/(Region\w+))?(.*)", url.path).groups(REGION)
        path = re.sub(r"^(/\w+)/v[\d.]+", r"\1", path).rstrip("/")
        body = json.loads(data) if data and "json" in self.headers.get("Content-Type", "") else data
        versions = (
            self.headers.get(name, "") for name in ("OpenStack-API-Version", "X-OpenStack-Nova-API-Version")
        )
        minor = int(found[1]) if (found := re.search(r"2\.(\d+)", " ".join(versions))) else 1
        token = self.headers.get("X-Auth-Token", "")
        with self.server.lock:
            query = dict(parse_qsl(url.query))
            asked = Asked(f"{self.command} {path}", query, body, token, minor, region, time.monotonic())
            status, answer, *more = self.server.answer(asked)
            text = answer if isinstance(answer, str) else "" if answer is None else json.dumps(answer)
            self.server.bytes_sent += len(text)
        if status in {LOST, DROPPED}:
            return
        headers = {"Content-Type": "text/html" if isinstance(answer, str) else "application/json"}
        headers |= {"Content-Length": str(len(text.encode())), **(more[0] if more else {})}
        if status in {413, 429} and self.server.retry_after:
            headers["Retry-After"] = self.server.retry_after
        with suppress(ConnectionError):  # the client was killed
            self.send_response(status)
            for name, value in headers.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(text.encode())

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _serve  # noqa: N815

    def date_time_string(self, _timestamp=None):
        return super().date_time_string(time.time() + self.server.clock_ahead)

    def log_message(self, *_arguments):
        """Log nothing."""


@contextmanager
def toy_cloud(directory, kind=ToyCloud):
    """Run a cloud, and write a `clouds.yaml` into `directory` that calls it "toy"."""
    with kind() as cloud:
        credential = {"application_credential_id": "toy", "application_credential_secret": SECRET}
        auth = {"auth_url": f"{cloud.url}/identity/v3", **credential}
        path = directory / "clouds.yaml"
        path.write_text(
            json.dumps({"clouds": {"toy": {"auth_type": "v3applicationcredential", "auth": auth}}})
        )
        path.chmod(0o600)
        cloud.clouds_file = str(path)
        threading.Thread(target=cloud.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield cloud
        finally:
            cloud.shutdown()
