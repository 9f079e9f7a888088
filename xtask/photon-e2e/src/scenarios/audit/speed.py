"""Prints the audit log's figures for a local cloud, as lines of a name and microseconds.

Usage: speed.py DATA_DIR

Auditing cannot be switched off. Its cost is the difference between two calls that fail the same check before they
reach the store: a change, which is recorded, and a read, which is not.
"""

import http.client
import json
import ssl
import statistics
import sys
import time
from pathlib import Path

DATA = Path(sys.argv[1])
ENTRIES = 100_000
# Below the number of refusals after which they are only counted.
CALLS = 500
TLS = ssl.create_default_context(cafile=DATA / "pki/ca.crt")
HEADERS = {"Authorization": "Bearer " + (DATA / "pki/admin.token").read_text().strip()}
cloud = http.client.HTTPSConnection("127.0.0.1", 7206, context=TLS)
dns = http.client.HTTPSConnection("127.0.0.1", 7201, context=TLS)


def call(connection, rpc, message, status=200):
    """Returns the duration in microseconds, and the response."""
    started = time.perf_counter()
    connection.request("POST", f"/photon.{rpc}", json.dumps(message).encode(), HEADERS)
    response = connection.getresponse()
    body = response.read()
    elapsed_us = (time.perf_counter() - started) * 1e6
    assert response.status == status, body
    return elapsed_us, json.loads(body)


def query(message):
    return call(cloud, "cloud.v1.Audit/ListAuditEntries", message)


def measure_overhead():
    recorded, unrecorded, changes = [], [], []
    call(dns, "flashdns.v1.Zones/CreateZone", {"name": "speed.test"})
    for number in range(CALLS):
        recorded.append(call(dns, "flashdns.v1.Zones/DeleteZone", {"name": "a..b"}, 400)[0])
        unrecorded.append(call(dns, "flashdns.v1.Zones/GetZone", {"name": "a..b"}, 400)[0])
        change = {"zone": "speed.test", "changes": [{"name": f"h{number}", "type": "A", "ttl_s": 60, "data": ["192.0.2.1"]}]}
        changes.append(call(dns, "flashdns.v1.RecordSets/ChangeRecordSets", change)[0])
    assert len(query({"action": "DeleteZone", "page_size": 2000})[1]["entries"]) == CALLS
    print("overhead", max(0, round(statistics.median(recorded) - statistics.median(unrecorded))))
    print("change", round(statistics.median(changes)))


def fill():
    """Writes entries to a spool, as a service does."""
    spool = DATA / "photon-join/audit"
    spool.mkdir(exist_ok=True)
    start_us = time.time_ns() // 1000 - ENTRIES
    for first in range(0, ENTRIES, 2_000):
        lines = []
        for number in range(first, first + 2_000):
            entry = {
                "unix_us": start_us + number,
                "user": f"user-{number % 50}",
                "address": f"192.0.2.{number % 200}",
                "service": "plasmavmc",
                "api": "grpc",
                "action": "CreateInstance",
                "project": f"{number % 20:032x}",
                "resource": f"name=web-{number}. image=debian-13 id={number:032x}",
                "outcome": "ok",
                "code": "ok",
            }
            lines.append(json.dumps(entry) + "\n")
        (spool / f"{first:010}-0.jsonl").write_text("".join(lines))
        query({})
    for number in [0, ENTRIES - 1]:
        assert query({"search": f"web-{number}."})[1]["entries"]


measure_overhead()
fill()
# Each search scans all entries.
for name, message in [
    ("list", {}),
    ("search", {"search": "createinstance WEB-0."}),
    ("filter", {"service": "plasmavmc", "action": "delete"}),
    ("user", {"user": "absent"}),
]:
    print(name, round(statistics.median(query(message)[0] for _ in range(5))))
