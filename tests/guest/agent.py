"""Runs commands in the guest with systemd, one after the other, for whoever has the other end of its port.

A line of JSON comes in for each command, and one goes out when it has ended; the first goes out at once.
"""

import base64
import json
import subprocess
from pathlib import Path


def main():
    (port,) = Path("/dev").glob("vport*p1")
    with port.open("r+b", buffering=0) as lines:
        lines.write(b"{}\n")
        while line := _read_line(lines):
            _write(lines, json.dumps(_run(**json.loads(line))).encode() + b"\n")


def _write(port, data):
    """Write all of it; the port takes at most 32 KiB at a time."""
    while data:
        data = data[port.write(data) :]


def _read_line(port):
    """Return the next line; the port itself would be read byte by byte."""
    line = bytearray()
    while not line.endswith(b"\n"):
        line += port.read(1 << 16)
    return line


def _run(command, given):
    done = subprocess.run(
        ["/bin/sh", "-c", command],
        input=base64.b64decode(given),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    return {"code": done.returncode, "output": done.stdout.decode(errors="replace")}


if __name__ == "__main__":
    main()
