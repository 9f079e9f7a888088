"""Storage nodes on loopback with small tmpfs disks. Node 0 belongs to `photon up`; the others are single processes."""

import json
import os
import random
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import harness
from botocore.exceptions import ClientError
from harness import MIB, equal, photon, photon_json

BUCKET = "data"
CONFIG = "cloud/config/lightningstor.toml"
# LightningSTOR leaves this much of each disk free.
RESERVED_MIB = 1024
GRPC_PORT = 7202
ADMIN_PORT = 7302
S3_PORT = 9000
RANDOM = random.Random(int(os.environ["SEED"]))
STARTED = time.monotonic()
Json = dict[str, Any]


def log(text: str) -> None:
    print(f"{time.monotonic() - STARTED:5.1f} s: {text}", file=sys.stderr)


def note(text: str) -> None:
    """Adds a line to the scenario's report."""
    log(text)
    with open("notes", "a") as notes:
        print(text, file=notes)


def address(node: int, port: int) -> str:
    return f"127.0.0.1:{port + 10_000 + node if node else port}"


def status() -> Json:
    return photon_json("storage status")


def disks(node: int | None = None) -> list[Json]:
    rows = photon_json("storage disk list")
    return [row for row in rows if node is None or row["address"].endswith(address(node, GRPC_PORT))]


def used_bytes(node: int | None = None) -> int:
    return sum(disk["used_bytes"] or 0 for disk in disks(node))


def problems() -> dict[str, str]:
    """Returns the severity of each kind of problem that `photon doctor` lists."""
    doctor = subprocess.run([os.environ["PHOTON"], "--output", "json", "doctor"], capture_output=True, check=False)
    return {row["check"]: row["level"] for row in json.loads(doctor.stdout)}


def wait_for(what: str, is_done: Callable[[], object]) -> None:
    log(f"waiting for {what}")
    try:
        harness.wait_for(what, is_done)
    except AssertionError:
        log(f"\n{photon('storage disk list')}{photon('storage status')}")
        raise


def wait_until_away(*nodes: int) -> None:
    wait_for(f"nodes {nodes} to be given up", lambda: all(disk["state"] == "away" for node in nodes for disk in disks(node)))


def is_ready(node: int) -> bool:
    try:
        return harness.send("GET", f"http://{address(node, ADMIN_PORT)}/readyz").status == 200
    except ConnectionError:
        return False


class Cluster:
    """The nodes, and the content of every acknowledged object."""

    def __init__(self, layout: list[list[int]], away_after_s: int = 600) -> None:
        """`layout` has the usable MiB of each node's disks."""
        self.mounts = 0
        self.dirs = {0: self.mount(layout[0])}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.running = {0}
        self.starts = 0
        self.objects: dict[str, bytes] = {}
        os.environ["LIGHTNINGSTOR__DISKS__FOLDERS"] = json.dumps(self.dirs[0])
        os.environ["LIGHTNINGSTOR__DISKS__AWAY_AFTER_S"] = str(away_after_s)
        os.environ["LIGHTNINGSTOR__DISKS__GRACE_S"] = "1"
        self.supervisor = harness.start_cloud()
        self.key = harness.new_key()
        self.s3().create_bucket(Bucket=BUCKET)
        self.add(*layout[1:])
        self.settle()

    def mount(self, sizes_mib: list[int]) -> list[str]:
        dirs = []
        for size_mib in sizes_mib:
            self.mounts += 1
            path = os.path.abspath(f"disk-{self.mounts}")
            os.mkdir(path)
            options = f"size={RESERVED_MIB + size_mib}m,mode=700"
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "none", path], check=True)
            dirs.append(path)
        return dirs

    def add(self, *layout: list[int]) -> None:
        added = {node: self.mount(sizes_mib) for node, sizes_mib in enumerate(layout, len(self.dirs))}
        self.dirs.update(added)
        self.start(*added)

    def spawn(self, node: int) -> None:
        settings = {"DISKS__FOLDERS": json.dumps(self.dirs[node])}
        if node:
            settings["DATA_DIR"] = os.path.abspath(f"node-{node}")
            settings["REGISTRY__NODE"] = f"storage-{node}"
            settings["SERVER__LISTEN"] = address(node, GRPC_PORT)
            settings["SERVER__ADMIN_LISTEN"] = address(node, ADMIN_PORT)
            settings["S3__LISTEN"] = address(node, S3_PORT)
        env = {f"LIGHTNINGSTOR__{name}": value for name, value in settings.items()}
        self.starts += 1
        command = ["cloud/bin/lightningstor", "serve", "--config", CONFIG]
        self.processes[node] = harness.spawn(f"node-{node}.{self.starts}", *command, **env)
        self.running.add(node)

    def start(self, *nodes: int) -> None:
        for node in nodes:
            self.spawn(node)
        wait_for(f"nodes {nodes} to start", lambda: all(map(is_ready, nodes)))

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.running.remove(node)
            if node in self.processes:
                equal(self.processes[node].poll(), None, f"exit status of node {node}")
                harness.kill(self.processes[node])
            else:
                self.kill_supervised()

    def kill_supervised(self) -> None:
        """Suspends `photon up` for good, since it would restart its process at once."""
        self.supervisor.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.supervisor.pid, os.WSTOPPED | os.WNOWAIT)
        tasks = Path(f"/proc/{self.supervisor.pid}/task").iterdir()
        children = [pid for task in tasks for pid in (task / "children").read_text().split()]
        [pid] = [pid for pid in children if CONFIG in Path(f"/proc/{pid}/cmdline").read_text()]
        handle = os.pidfd_open(int(pid))
        signal.pidfd_send_signal(handle, signal.SIGKILL)
        select.select([handle], [], [])
        os.close(handle)

    def replace_disk(self, node: int, size_mib: int) -> None:
        """Replaces a node's only disk as the manual says."""
        [old] = disks(node)
        self.kill(node)
        self.dirs[node] = self.mount([size_mib])
        self.spawn(node)
        wait_until_away(node)
        photon(f"storage disk remove {old['id']} --yes")
        wait_for("the new disk", lambda: [disk["state"] for disk in disks(node)] == ["used"] and is_ready(node))

    def is_settled(self) -> bool:
        rows = disks()
        in_use = [row for row in rows if row["state"] == "used" and row["slots"] and row["used_bytes"] is not None]
        if len(in_use) != sum(len(self.dirs[node]) for node in self.running) or any(row["filling_slots"] for row in rows):
            return False
        current = status()
        is_protected = current["failures_tolerated"] >= current["scheme_failures_tolerated"]
        return is_protected and current["degraded_bytes"] + current["moving_bytes"] == 0

    def settle(self) -> None:
        wait_for("full redundancy", self.is_settled)

    def data_bytes(self) -> int:
        return sum(map(len, self.objects.values()))

    def cost(self) -> float:
        return used_bytes() / self.data_bytes()

    def converge(self, event: str, scheme: str) -> None:
        """Waits until the data has full redundancy, and takes at most 5 % more space than `scheme` needs."""
        cost = 3 if scheme == "copies" else 1.5
        started = time.monotonic()
        wait_for(
            f"{scheme} after {event}",
            lambda: cost <= self.cost() <= 1.05 * cost and status()["active_scheme"] == scheme and self.is_settled(),
        )
        note(f"{time.monotonic() - started:.0f} s after {event}: {scheme}, {self.cost():.3f} times the data")

    def s3(self, node: int = 0) -> Any:
        return harness.client(self.key | {"endpoint": f"http://{address(node, S3_PORT)}"})

    def upload(self, count: int, size: int = MIB // 2, node: int = 0, **options: str) -> None:
        s3 = self.s3(node)
        for _ in range(count):
            key = str(len(self.objects))
            body = RANDOM.randbytes(size)
            s3.put_object(Bucket=BUCKET, Key=key, Body=body, **options)
            self.objects[key] = body

    def upload_parts(self, **options: str) -> None:
        key = str(len(self.objects))
        parts = [RANDOM.randbytes(5 * MIB + 17), RANDOM.randbytes(300_001)]
        harness.multipart(self.s3(), BUCKET, key, parts, **options)
        self.objects[key] = b"".join(parts)

    def fill(self) -> None:
        """Uploads until the first refusal, which must be for lack of space and leave no object."""
        try:
            self.upload(1000)
        except ClientError as error:
            assert "the storage is full" in str(error), error
        else:
            raise AssertionError("the disks accepted more data than they hold")
        equal(harness.outcome(self.s3().get_object, Bucket=BUCKET, Key=str(len(self.objects))), "NoSuchKey")

    def read_all(self) -> None:
        """Reads each object whole, and a random range of it."""
        node = RANDOM.choice(sorted(self.running))
        log(f"reading {len(self.objects)} objects through node {node} of {sorted(self.running)}")
        s3 = self.s3(node)
        for key, body in self.objects.items():
            assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body, key
            first, last = sorted(RANDOM.sample(range(len(body)), 2))
            response = s3.get_object(Bucket=BUCKET, Key=key, Range=f"bytes={first}-{last}")
            assert response["Body"].read() == body[first : last + 1], (key, first, last)

    def read_with_each_node_off(self) -> None:
        for node in sorted(self.running, reverse=True):
            self.kill(node)
            self.read_all()
            self.start(node)
            wait_for("a tolerance of one failure", lambda: status()["failures_tolerated"] > 0)
