"""Times DNS changes before and while the project `noisy` asks for more than its budget. Writes the file `figures`.

Usage: saturation.py ID_OF_THE_PROJECT_QUIET
"""

import http.client
import json
import multiprocessing
import random
import ssl
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.synchronize import Event
from pathlib import Path

import cart
import grpc
import kvrpc_pb2 as kv
from kvrpc_pb2_grpc import KvCasStub

HOST = "192.168.1.10"
CA = "n1/pki/ca.crt"
IDLE_S = 10
SATURATED_S = 30
CHANGE_INTERVAL_S = 0.05
REFUSAL_PAUSE_S = 0.1
Code = grpc.StatusCode


def connect(project: str) -> cart.Database:
    return cart.Database([f"{HOST}:7001"], CA, f"{project}.token", "data")


def write(db: KvCasStub) -> None:
    value = random.randbytes(random.choice([100, 100, 100, 32_000]))
    change = kv.Write(key=b"noisy/%d" % random.randrange(1000), put=value)
    db.Commit(kv.CommitRequest(namespace="data", writes=[change]), timeout=60)


def scan(db: KvCasStub) -> None:
    page = db.Scan(kv.ScanRequest(namespace="data", limit=20), timeout=60)
    assert all(record.key.startswith(b"noisy/") for record in page.records)


def watch(db: KvCasStub) -> None:
    stream = db.Watch(kv.WatchRequest(namespace="data"), timeout=120)
    end = time.monotonic() + SATURATED_S
    for response in stream:
        assert all(event.key.startswith(b"noisy/") for event in response.events)
        if time.monotonic() > end:
            stream.cancel()
            return


def read_others(db: KvCasStub) -> None:
    for namespace in (f"{sys.argv[1]}/data", "quiet/data", "flashdns", "photon", ""):
        call = db.Scan.future(kv.ScanRequest(namespace=namespace), timeout=60)
        if call.code() == Code.RESOURCE_EXHAUSTED:
            raise call.exception()
        assert call.code() in (Code.NOT_FOUND, Code.PERMISSION_DENIED), (namespace, call.code())
    time.sleep(REFUSAL_PAUSE_S)


def saturate(saturated: Event, finished: Event) -> None:
    db = connect("noisy").voters[0]

    def repeat(operation: Callable[[KvCasStub], None]) -> Counter[str]:
        counts: Counter[str] = Counter()
        while not finished.is_set():
            try:
                operation(db)
                counts[operation.__name__] += 1
            except grpc.RpcError as error:
                if error.code() not in (Code.RESOURCE_EXHAUSTED, Code.OUT_OF_RANGE):
                    raise
                counts[f"refused {operation.__name__}"] += 1
                saturated.set()
                time.sleep(REFUSAL_PAUSE_S)
        return counts

    operations = [read_others] + [write] * 64 + [scan] * 8 + [watch] * 70
    with ThreadPoolExecutor(len(operations)) as pool:
        totals = sum(pool.map(repeat, operations), Counter())
    print(f"calls of the saturating project: {dict(totals)}")
    assert all(totals[operation.__name__] for operation in operations), totals


def time_changes(phase: str, duration_s: int) -> float:
    """Returns the median time of a DNS change. The project `quiet` writes between the changes."""
    quiet = connect("quiet")
    # The example's retries would hide a failure.
    cart.TRANSIENT.clear()
    cart.ATTEMPT_TIMEOUT_S = 10
    dns = http.client.HTTPSConnection(HOST, 7201, context=ssl.create_default_context(cafile=CA), timeout=10)
    token = Path("n1/pki/admin.token").read_text().strip()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    times: list[float] = []
    end = time.monotonic() + duration_s
    while time.monotonic() < end:
        record_set = {"name": f"{phase}-{len(times)}", "type": "A", "data": ["192.0.2.1"]}
        body = json.dumps({"zone": "example.org", "changes": [record_set]})
        started = time.monotonic()
        dns.request("POST", "/photon.flashdns.v1.RecordSets/ChangeRecordSets", body, headers)
        response = dns.getresponse()
        text = response.read()
        times.append(time.monotonic() - started)
        assert response.status == 200, text
        # This key would come first in a scan of `noisy`.
        cart.increment(quiet, f"count/{phase}".encode())
        time.sleep(CHANGE_INTERVAL_S)
    records, _ = quiet.scan(f"count/{phase}".encode())
    assert list(records.values()) == [b"%d" % len(times)], records
    median = statistics.median(times)
    print(f"{phase}: {len(times)} DNS changes, median {median * 1000:.1f} ms, longest {max(times) * 1000:.1f} ms")
    return median


def main() -> None:
    idle_s = time_changes("idle", IDLE_S)
    # gRPC does not survive a fork.
    processes = multiprocessing.get_context("spawn")
    saturated = processes.Event()
    finished = processes.Event()
    load = processes.Process(target=saturate, args=(saturated, finished), daemon=True)
    load.start()
    assert saturated.wait(90), "the load reached no limit"
    saturated_s = time_changes("saturated", SATURATED_S)
    finished.set()
    load.join()
    assert load.exitcode == 0
    print(f"time of a DNS change beside a saturated namespace, to idle: {saturated_s / idle_s:.2f}")
    Path("figures").write_text(f"idle {idle_s * 1e6:.0f}\nsaturated {saturated_s * 1e6:.0f}\n")


if __name__ == "__main__":
    main()
