"""`neutron.py ADDRESS` answers for neutron: one shared flat network with DHCP, on the bridge `flat`.

It asks for no token and filters no traffic. Source: the Networking API v2.0 reference.
"""

import json
import subprocess
import sys
import threading
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

ADDRESS = sys.argv[1]
PREFIX = ADDRESS.rpartition(".")[0]
MACS = {f"{PREFIX}.{number}": f"fa:16:3e:00:00:{number:02x}" for number in range(10, 250)}
NETWORK, SUBNET = str(uuid.uuid4()), str(uuid.uuid4())
THINGS = {
    "networks": [
        {"id": NETWORK, "name": "vm-net", "shared": True, "subnets": [SUBNET], "mtu": 1500}
        | {"status": "ACTIVE", "admin_state_up": True, "tenant_id": "admin", "router:external": False}
    ],
    "subnets": [
        {"id": SUBNET, "network_id": NETWORK, "cidr": f"{PREFIX}.0/24", "ip_version": 4}
        | {"enable_dhcp": True, "gateway_ip": None, "dns_nameservers": [], "host_routes": []}
    ],
    "security_groups": [
        {"id": str(uuid.uuid4()), "name": name, "description": "", "security_group_rules": []}
        for name in ("default", "batch")
    ],
    "ports": [],
    "floatingips": [],
    "extensions": [],
}
NEW_PORT = {
    "name": "",
    "status": "ACTIVE",
    "admin_state_up": True,
    "device_id": "",
    "device_owner": "",
    "security_groups": [],
    "binding:vnic_type": "normal",
    "binding:vif_type": "bridge",
    "binding:vif_details": {"bridge_name": "flat", "port_filter": True},
    "binding:profile": {},
}
LOCK = threading.Lock()


def answer(method, path, query, body):
    match method, path:
        case "GET", []:
            links = [{"rel": "self", "href": f"http://{ADDRESS}:9696/v2.0/"}]
            return 200, {"versions": [{"id": "v2.0", "status": "CURRENT", "links": links}]}
        case "GET", [_, "quotas", _]:
            return 200, {"quota": {"port": -1}}
        case "GET", [_, kind] if kind in THINGS:
            return 200, {kind: [one for one in THINGS[kind] if matches(one, query)]}
        case "POST", [_, "ports"]:
            return 201, {"port": add_port(body["port"])}
        case _, [_, kind, name]:
            for one in THINGS.get(kind, ()):
                if one["id"] == name.replace("_", "-"):
                    return touch(method, kind, one, body)
    return 404, {"NeutronError": {"type": "NotFound", "message": "Not found", "detail": ""}}


def matches(thing, query):
    return all(str(thing[key]).lower() in map(str.lower, query[key]) for key in query.keys() & thing.keys())


def add_port(asked):
    taken = {port["mac_address"] for port in THINGS["ports"]}
    address = next(address for address, mac in MACS.items() if mac not in taken)
    port = NEW_PORT | asked | {"id": str(uuid.uuid4()), "mac_address": MACS[address]}
    port["fixed_ips"] = [{"subnet_id": SUBNET, "ip_address": address}]
    port["project_id"] = port["tenant_id"] = asked.get("project_id") or asked.get("tenant_id", "")
    THINGS["ports"].append(port)
    return port


def touch(method, kind, thing, body):
    if method == "DELETE":
        THINGS[kind].remove(thing)
        return 204, None
    thing.update(body.get(kind[:-1], {}))
    return 200, {kind[:-1]: thing}


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        url = urlsplit(self.path)
        path = [word for word in url.path.removesuffix(".json").replace("-", "_").split("/") if word]
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        with LOCK:
            status, data = answer(self.command, path, parse_qs(url.query), body)
            text = json.dumps(data).encode() if data else b""
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_PUT = do_DELETE = respond  # noqa: N815


subprocess.Popen(
    [
        *("dnsmasq", "--no-daemon", "--port=0", "--interface=flat", "--leasefile-ro", "--dhcp-authoritative"),
        *(f"--dhcp-range={PREFIX}.0,static", "--dhcp-option=option:router"),  # no router is offered
        *(f"--dhcp-host={mac},{address}" for address, mac in MACS.items()),
    ]
)
ThreadingHTTPServer((ADDRESS, 9696), Handler).serve_forever()
