"""Runs the steps of a deployment as systemd units, so that they outlive a lost connection.

The caller repeats its request until the job has a result. A job's ID is that of its deployment, and a number.
"""

import fcntl
import json
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from common import RUNTIME, Failure, run, say, succeeds, write

JOBS = RUNTIME / "jobs"
OWNER = RUNTIME / "owner"
SET_UP = "set-up"
POLL_S = 15


@contextmanager
def locked(name: str) -> Iterator[None]:
    RUNTIME.mkdir(exist_ok=True)
    with (RUNTIME / f"{name}.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def unit(job_id: str, name: str) -> str:
    """An installation of packages must not be interrupted, so it has another prefix."""
    return f"photon-app-{SET_UP if name == SET_UP else 'job'}-{job_id}"


def begin(job_id: str, name: str, arguments: str) -> None:
    """Starts a job, unless it has been started. The latest deployment takes over from an earlier one."""
    deployment, _, number = job_id.partition("-")
    with locked("requests"):
        if (JOBS / f"{job_id}.log").exists():
            return
        if number == "0":
            write(OWNER, deployment)
            run("systemctl", "stop", "photon-app-job-*")
        elif not OWNER.exists() or OWNER.read_text(encoding="ascii") != deployment:
            raise Failure("another deployment has started meanwhile")
        JOBS.mkdir(mode=0o700, exist_ok=True)
        write(JOBS / f"{job_id}.json", arguments)
        output = f"StandardOutput=append:{JOBS / job_id}.log"
        command = ["python3", "-B", str(Path(__file__).parent), "work", job_id, name]
        run("systemd-run", "--collect", "--service-type=exec", "--unit", unit(job_id, name), "-p", output, *command)


def follow(job_id: str, name: str, seen_lines: int) -> dict[str, Any]:
    """Waits for new progress or the result."""
    log = JOBS / f"{job_id}.log"
    result = JOBS / f"{job_id}.result"
    deadline = time.monotonic() + POLL_S
    while not result.exists() and log.read_bytes().count(b"\n") <= seen_lines:
        if time.monotonic() > deadline:
            if not succeeds("systemctl", "is-active", unit(job_id, name)) and not result.exists():
                raise Failure("the step was interrupted, perhaps by another deployment")
            break
        time.sleep(0.2)
    answer = json.loads(result.read_text(encoding="utf-8")) if result.exists() else {}
    return {**answer, "progress": log.read_text(encoding="utf-8").split("\n")[seen_lines:-1]}


def work(job_id: str, function: Callable[..., object]) -> None:
    path = JOBS / f"{job_id}.json"
    arguments = json.loads(path.read_text(encoding="utf-8"))
    path.unlink()
    answer: dict[str, object]
    try:
        with locked("work"):
            answer = {"is_done": True, "result": function(**arguments)}
    except (Failure, OSError) as error:
        answer = {"error": str(error)}
    except Exception:
        say(traceback.format_exc())
        answer = {"error": "the guest's program has failed"}
    write(JOBS / f"{job_id}.result", json.dumps(answer))
