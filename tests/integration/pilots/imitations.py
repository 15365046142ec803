"""Imitations of the pilots, for tests that cannot wait for the real ones: `imitations.py NAME STEP...`.

Each step is something that happens to the pilot, and a number is its exit code. The log lines and habits are
those that the real pilots have shown.
"""

import os
import signal
import sys
import time
from pathlib import Path
from urllib.request import urlopen

OUTPUTS = Path(os.environ["JOBOUTPUTS"])
PANDA_LOG = {
    "take": "received job: 1 (sleep until the job has finished)",
    "good": "setting job as completed (state=finished)",
    "bad": "setting job as completed (state=failed)",
    "none": "response=StatusCode=20",
    "old-none": "did not get a job -- sleep 60s and repeat -- status: 20",
    "no-role": "did not get a job -- sleep 90s and repeat -- status: {'StatusCode': '60'}",
    "forbidden": "failed to send request: HTTP Error 403: Forbidden",
    "away": "fatal error in job download loop - cannot continue",
    "overloaded": "failed to send request: HTTP Error 503: Service Unavailable",
    "accepted": "server responded with: res = {'StatusCode': '0', 'command': 'NULL'}",
    "rejected": "server responded with: res = {'StatusCode': '60'}",
    "no-queue": "failed to resolve queuedata for queue=EXAMPLE_QUEUE, wrong PandaQueue name?",
    "offline": "specified queue is OFFLINE: EXAMPLE_QUEUE -- aborting",
    "too-long": "time since job start (90s) has exceeded the limit (60s) - time to abort pilot",
    "untrusted": "error occurred with urlopen: [SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed",
    "reworded": "a message that no wrapper knows",
    "failing": "this job has now completed (state=failed)",
    "signal": "caught signal: SIGTERM in FRAME=",
    "lost": "server responded with: res = {'StatusCode': 30}",
    # With the server's interface api/v1, as in 3.15.
    "v1-good": "Setting job as completed (state=finished)",
    "v1-bad": "Setting job as completed (state=failed)",
    "v1-none": "Dispatcher success=False. message='No jobs in PanDA'",
    "v1-no-role": (
        "Dispatcher success=False. message='no production/pilot role in VOMS FQANs or non pilot owner'"
    ),
    "v1-no-login": "Dispatcher success=False. message='SSL secure connection is required'",
    "v1-slow": "Dispatcher success=False. message='Timed out'",
    "v1-accepted": (
        "server responded with: res = "
        "{'success': True, 'message': '', 'data': {'StatusCode': 0, 'command': 'NULL'}}"
    ),
    "v1-lost": (
        "server responded with: res = "
        "{'success': True, 'message': 'Database error', 'data': {'StatusCode': 30}}"
    ),
    "v1-rejected": (
        "server responded with: res = "
        "{'success': False, 'message': 'production or pilot role required', 'data': None}"
    ),
}
DIRAC_LOG = {
    "take": "Received JobID=1, JobType=User, Owner=user, JobGroup=example_user",
    "good": "Exit status:0",
    "bad": "Payload execution failed with error code 1",
    "back": "Failure ==> rescheduling (during Failed to setup proxy: Error retrieving proxy)",
    "none": "Job request OK, but no match found No match found ( 1510 : )",
    "forbidden": "Failed to get jobs Permission denied ( 13 : No access to https://dirac.example.org)",
    "away": "Failed to get jobs 503 Server Error: Service Unavailable",
    "reworded": "a message that no wrapper knows",
}
DIRAC_OTHER_LINES = {
    "good-in-apptainer": "None/[1]JobWrapper INFO: Final job status Done ; Execution Complete",
    "unreported": "None/[1]JobWrapper INFO: Final job status Failed ; Failed sending requests",
    "job-output": "step 1: Final job status Done, Exit status:0",
    "no-socket": "Issue getting socket: ('dips', 'dirac.example.org', 9135) [Errno 111] Connection refused",
    "full": "ERROR [CheckWorkerNode] 99 MB < 2560 MB, not enough local disk space available, exiting",
}


def panda(step):
    def report_job(*_):
        time.sleep(1.5)  # a slow exit, which exposes a wrapper that does not wait for its pilot
        (OUTPUTS / "reported").touch()
        sys.exit(143)

    signal.signal(signal.SIGTERM, report_job)
    while step == "wait":
        (OUTPUTS / "waiting").touch()
        deadline = Path(os.environ["MACHINEFEATURES"], "shutdowntime")
        if deadline.exists() and time.time() > int(deadline.read_text()) - 600:
            sys.exit(0)  # without a word to the server
        if (OUTPUTS / "go-on").exists():
            return
        time.sleep(0.05)  # between two looks: the real pilot polls too
    if step in {"bad", "v1-bad"}:
        panda("failing")  # before it sends the report
    print(f"2026-01-01 00:00:00,000 | INFO     | {PANDA_LOG[step]}", flush=True)
    if step == "take":
        try:
            os.setpgrp()
        except OSError:
            sys.exit(0)  # the real pilot loses a thread, and its job with it
    if step in {"good", "bad", "v1-good", "v1-bad"} and "PILOT_NOKILL" not in os.environ:
        os.kill(os.getppid(), signal.SIGKILL)


def dirac(step):
    def log(line):
        print(f"2026-01-01T00:00:00Z WorkloadManagement/JobAgent INFO: {line}", flush=True)

    control = Path("control/WorkloadManagement/JobAgent").absolute()
    if step == "install":
        (OUTPUTS / "waiting").touch()
        signal.pause()
    if not control.exists():
        control.mkdir(parents=True)
        log(f" Control dir: {control}")
        with urlopen(f"{os.environ['JOBFEATURES']}/allocated_cpu") as file:  # noqa: S310 (as the pilot does)
            (OUTPUTS / "processors").write_bytes(file.read())
    if step == "wait":
        (OUTPUTS / "waiting").touch()
        while not (control / "stop_agent").exists():
            time.sleep(0.05)  # between two looks: the real job agent polls this file too
    elif step in DIRAC_LOG:
        log(DIRAC_LOG[step])
    else:
        print(DIRAC_OTHER_LINES[step], flush=True)


def main(name, *steps):
    (OUTPUTS / "environment").write_text("".join(f"{key}={value}\n" for key, value in os.environ.items()))
    for step in steps:
        if step.isdigit():
            sys.exit(int(step))
        {"dirac": dirac, "panda": panda}[name](step)


if __name__ == "__main__":
    main(*sys.argv[1:])
