"""Plays the guests of servers that are only records: they report to their factory and power off.

What they did is the truth against which the factory's record is held.
"""

import base64
import re
import threading
import urllib.request
from collections import defaultdict
from contextlib import suppress

DONE = "200 done"
LOOK_SECONDS = 1.0
_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def uuid_of(server):
    return server["metadata"]["vacnet.uuid"]


def runs(server):
    return server["status"] == "ACTIVE" and not server["OS-EXT-STS:task_state"]


class Guests:
    """The guests of one project. Each tries again until its factory answers."""

    def __init__(self, project):
        self.project = project
        self.working = set()
        """The targets whose guests show at once that they have work."""
        self.last_words = {}
        """By target or by machine's uuid: the message with which a guest ends. The others go on."""
        self.said = {}
        """By machine's uuid: the message that its factory has taken."""
        self.servers = defaultdict(set)
        """By machine's uuid: all servers that were seen."""
        self._proved = set()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._follow)
        self._thread.start()

    def put(self, server, name, text=""):
        """Write a file to a server's joboutputs, as its guest would; raise `OSError` if that fails."""
        url = f"{self._joboutputs(server)}/{name}"
        request = urllib.request.Request(url, text.encode(), method="PUT")  # noqa: S310
        _DIRECT.open(request, timeout=60).close()

    def power_off(self, server):
        self.project.member.ask("POST", f"compute/servers/{server['id']}/action", {"os-stop": None})

    def close(self):
        self._closed.set()
        self._thread.join()

    def _joboutputs(self, server):
        """A container's server has the URL only in its user_data, which Nova shows to the admin."""
        if "joboutputs" in server["metadata"]:
            return server["metadata"]["joboutputs"]
        shown = self.project.admin.ask("GET", f"compute/servers/{server['id']}")["server"]
        script = base64.b64decode(shown["OS-EXT-SRV-ATTR:user_data"]).decode()
        return re.search(r"^base=(.*)$", script, re.MULTILINE)[1] + "/joboutputs"

    def _follow(self):
        while not self._closed.wait(LOOK_SECONDS):
            with suppress(OSError):  # a page began at a server that has been deleted
                for server in self.project.servers():
                    self._play(server)

    def _play(self, server):
        if "vacnet.uuid" not in server["metadata"]:
            return
        uuid, target = uuid_of(server), server["metadata"]["vacnet.target"]
        self.servers[uuid].add(server["id"])
        if not runs(server):
            return
        with suppress(OSError):  # the factory is away, or has just ended the machine
            if target in self.working and uuid not in self._proved:
                self.put(server, "job_started")
                self._proved.add(uuid)
            if message := self.last_words.get(uuid) or self.last_words.get(target):
                self.put(server, "shutdown_message", message)
                self.said[uuid] = message
                self.power_off(server)
