"""The job of the applications in Python, and how they take orders."""

import json
import os
import sys
import time
from pathlib import Path

URL = os.environ["BROKER_URL"]
PREFIX = os.environ.get("KEY_PREFIX", "")
JOBS = Path(os.environ["JOBS"])


def work(name, seconds):
    """Last for some seconds, or until a file `NAME.go` appears. Fail if the name or a file says so."""
    _note("start", name)
    end = time.monotonic() + seconds
    while (left := end - time.monotonic()) > 0 and not (JOBS / f"{name}.go").exists():
        time.sleep(min(left, 0.1))  # the job itself, which looks for the file meanwhile
    if name.startswith("bad") or (JOBS / "outage").exists():
        raise ConnectionError(name)
    _note("end", name)


def _note(what, name):
    with (JOBS / "log").open("a") as log:
        log.write(f"{what} {name} {time.time()}\n")


def take_orders(submit):
    print(flush=True)
    for line in sys.stdin:
        submit(**json.loads(line))
        print(flush=True)
