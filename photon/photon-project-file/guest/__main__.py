"""Manages a Compose application from within its guest. `photon` runs this through the guest agent, and reads JSON.

Another release's command may call the copy on the volume, so `status` and `authorize` can only gain fields.
"""

import json
import os
import shutil
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import engine
import jobs
import system
import versions
from common import ENVIRONMENT, VOLUME, Failure, run, say, succeeds, write

RESUME_UNIT = "photon-app-resume"
# The services start again after this time, if the deployment that has stopped them does not continue.
PAUSE_MAX_S = 120
RETRY_S = 30
KEY_LIFETIME_S = 120


def status() -> dict[str, Any]:
    """Writes nothing, so it works on a full volume."""
    usage = shutil.disk_usage(VOLUME)
    answer: dict[str, Any] = {
        "used_bytes": usage.used,
        "free_bytes": usage.free,
        "is_set_up": system.is_set_up(),
        "gets_updates": system.has_updater(),
        "needs_restart": Path("/run/reboot-required").exists(),
    }
    if version := versions.current():
        answer |= {"values": version.values, "outcome": version.outcome, "undo_snapshot": version.undo_snapshot}
    return answer


def services() -> dict[str, Any]:
    version = versions.current()
    finished = version.finished if version else []
    try:
        containers = engine.containers()
    except Failure as failure:
        return {**status(), "docker_error": str(failure)}
    rows = []
    for container in containers:
        has_finished = container.has_finished() and container.service in finished
        rows.append({"name": container.service, "state": "finished" if has_finished else container.describe()})
    missing = set(version.images if version else []) - {container.service for container in containers}
    return {**status(), "services": rows + [{"name": name, "state": "missing"} for name in sorted(missing)]}


def set_up(device: str | None = None, insecure_registries: list[str] | None = None) -> dict[str, Any]:
    system.set_up(device, insecure_registries)
    return status()


def stage(version: dict[str, Any], logins: dict[str, str], ports: list[int]) -> bool:
    try:
        return versions.stage(versions.Version(**version), VOLUME / f"upload-{version['id']}", logins, ports)
    finally:
        for archive in VOLUME.glob("upload-*"):
            archive.unlink()


def end_automatic_start() -> None:
    succeeds("systemctl", "stop", f"{RESUME_UNIT}.timer", system.START_UNIT)


def pause() -> None:
    end_automatic_start()
    try:
        versions.stop()
    finally:
        timer = [f"--on-active={PAUSE_MAX_S}", "--timer-property=AccuracySec=1", "--unit", RESUME_UNIT]
        run("systemd-run", "--collect", *timer, "systemctl", "start", "--no-block", system.START_UNIT)


def check(timeout_s: int) -> str:
    """Starts the services, and returns why they do not work. With a timeout of 0, it does not wait."""
    end_automatic_start()
    deadline = time.monotonic() + timeout_s
    version = versions.require_current()
    try:
        versions.start(version, timeout_s)
        if timeout_s:
            versions.await_health(version, deadline)
    except Failure as failure:
        return str(failure)
    return ""


def conclude(has_passed: bool) -> str:
    """Records the outcome of a version's first checks. Returns the logs after a failure."""
    version = versions.require_current()
    version.outcome = version.outcome or ("passed" if has_passed else "failed")
    version.save()
    if not has_passed:
        return versions.logs(version)
    with suppress(Failure):
        versions.clean_up()
        engine.request("POST", "/build/prune")
    return ""


def start() -> None:
    """At boot. A version that has passed its checks is tried until it starts, as a database may need to recover."""
    while version := versions.current():
        try:
            versions.start(version, 0)
            return
        except Failure as failure:
            say(str(failure))
        if version.outcome != "passed":
            return
        time.sleep(RETRY_S)


def authorize(public_key: str) -> dict[str, Any]:
    """Lets a key run Compose, and nothing else. The guest's own clock ends that."""
    versions.require_current()
    path = system.KEYS / "root"
    now = time.strftime("%Y%m%d%H%M%SZ", time.gmtime())
    expiry = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + KEY_LIFETIME_S))
    options = f'expiry-time="{expiry}",restrict,pty,command="python3 -B {system.PROGRAM} compose"'
    with jobs.locked("keys"):
        earlier = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
        lines = [line for line in earlier if line.split('"')[1] > now]
        write(path, "\n".join([*lines, f"{options} {public_key.strip()}"]) + "\n")
    return {"host_keys": [key.read_text(encoding="utf-8").strip() for key in Path("/etc/ssh").glob("ssh_host_*.pub")]}


def compose() -> None:
    """The arguments arrive as JSON, so no shell reads them."""
    version = versions.require_current()
    words = version.command() + json.loads(os.environ["SSH_ORIGINAL_COMMAND"])
    terminal = {"TERM": os.environ["TERM"]} if "TERM" in os.environ else {}
    os.chdir(versions.LIVE)
    os.execvpe(words[0], words, ENVIRONMENT | terminal | version.environment())


JOBS: dict[str, Callable[..., object]] = {
    jobs.SET_UP: set_up,
    "stage": stage,
    "pause": pause,
    "switch": versions.switch,
    "check": check,
    "conclude": conclude,
}


def dispatch(words: list[str]) -> object:
    match words:
        case ["status"]:
            return status()
        case ["services"]:
            return services()
        case ["authorize"]:
            return authorize(sys.stdin.read())
        case ["job", job_id, name, seen_lines]:
            jobs.begin(job_id, name, sys.stdin.read())
            return jobs.follow(job_id, name, int(seen_lines))
        case ["work", job_id, name]:
            jobs.work(job_id, JOBS[name])
        case ["set-up"]:
            with jobs.locked("work"):
                set_up()
        case ["start"]:
            start()
        case ["stop"]:
            versions.stop()
        case ["compose"]:
            compose()
        case _:
            raise Failure(f"there is no command {words}")
    return None


def main() -> None:
    os.umask(0o022)
    try:
        answer = dispatch(sys.argv[1:])
    except (Failure, OSError) as error:
        sys.exit(str(error))
    if answer is not None:
        print(json.dumps(answer))


if __name__ == "__main__":
    main()
