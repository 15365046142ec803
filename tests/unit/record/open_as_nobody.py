"""A program that opens a database without root's rights, and prints why it was refused."""

import os
import sys
from pathlib import Path

from vacnet.record.database_file import open_database
from vacnet.record.disk_full import ReserveFile
from vacnet.record.rows import RecordError

NOBODY = 65534

if __name__ == "__main__":
    if os.geteuid() == 0:
        os.setgroups([])
        os.setgid(NOBODY)
        os.setuid(NOBODY)
    path = Path(sys.argv[1])
    try:
        open_database(path, ReserveFile(path.with_name("reserve")), 0.0)
    except RecordError as error:
        sys.stdout.write(str(error))
