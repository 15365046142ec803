"""Stand-ins for DIRAC's and PanDA's pilots, which run only with their servers: `pilots.py NAME STEP...`.

Their log lines, exit codes and files are those in the sources of the real ones.
DIRAC 9.1.22: JobAgent.py, AgentModule.py and AgentReactor.py; its pilot: pilotTools.py.
PanDA's pilot3: control/job.py, control/monitor.py and util/auxiliary.py.

The steps are what the server answers: `job`, `none` or `down`; `long` is a job that runs until the pilot is
told to leave. A number is the exit code.
"""

import os
import shutil
import signal
import sys
import time
from pathlib import Path
from urllib.request import urlopen

OUTPUTS = Path(os.environ["JOBOUTPUTS"])


def dirac(steps):
    def log(line):
        print(f"2026-01-01T00:00:00Z WorkloadManagement/JobAgent {line}", flush=True)

    try:
        with urlopen(f"{os.environ['JOBFEATURES']}/allocated_cpu") as file:  # noqa: S310 (as the pilot does)
            processors = int(file.read())
    except ValueError:
        processors = 1
    (OUTPUTS / "processors").write_text(str(processors))
    control = Path("control/WorkloadManagement/JobAgent").absolute()
    control.mkdir(parents=True)
    log(f"NOTICE:  Control dir: {control}")
    for step in steps:
        if step.isdigit():
            sys.exit(int(step))
        elif step == "none":
            log("NOTICE: Job request OK, but no match found No match found")
        elif step == "down":
            log("NOTICE: Failed to get jobs Connection refused")
        else:
            log("INFO: Received JobID=1, JobType=User, Owner=owner, JobGroup=group")
        while step == "long" and not (control / "stop_agent").exists():
            time.sleep(0.1)  # between two looks: the real job agent polls this file too


def panda(steps):
    def log(level, line):
        print(f"2026-01-01 00:00:00,000 | {level:8} | {line}", flush=True)

    def report_job(*_):
        time.sleep(2)  # a slow exit, which exposes a wrapper that does not wait for its pilot
        (OUTPUTS / "reported").touch()
        sys.exit(143)

    signal.signal(signal.SIGTERM, report_job)
    for step in steps:
        if step.isdigit():
            sys.exit(int(step))
        elif step == "none":
            log("WARNING", "did not get a job -- max number of job request failures reached: 5")
        else:
            log("INFO", "received job: 1 (sleep until the job has finished)")
        while step == "long":
            if time.time() > int(Path(os.environ["MACHINEFEATURES"], "shutdowntime").read_text()) - 600:
                log(
                    "CRITICAL", "shutdowntime minus grace time (600s) has been exceeded - time to abort pilot"
                )
                sys.exit(81)
            time.sleep(0.1)  # between two looks: the real pilot polls shutdowntime too


if __name__ == "__main__":
    shutil.copy(os.environ["X509_USER_PROXY"], OUTPUTS / "proxy")
    {"dirac": dirac, "panda": panda}[sys.argv[1]](sys.argv[2:])
