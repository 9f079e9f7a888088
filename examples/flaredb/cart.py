#!/usr/bin/env python3
"""Keeps a shopping cart in a FlareDB namespace, with compare-and-swap, a scan and a watch.

Usage: cart.py HOST:PORT CA_FILE TOKEN_FILE NAMESPACE

docs/guides/flaredb.md shows how to generate the two kvrpc modules.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

import grpc
import kvrpc_pb2 as kv
from kvrpc_pb2_grpc import KvCasStub

TIMEOUT_S = 10


def connect(address: str, ca_file: str, token_file: str) -> KvCasStub:
    tls = grpc.ssl_channel_credentials(Path(ca_file).read_bytes())
    token = grpc.access_token_call_credentials(Path(token_file).read_text().strip())
    return KvCasStub(grpc.secure_channel(address, grpc.composite_channel_credentials(tls, token)))


def increment(db: KvCasStub, namespace: str, key: bytes) -> None:
    """Adds one to a counter, without losing concurrent updates."""
    version = 0  # The record is absent.
    count = 0
    while True:
        request = kv.CasRequest(namespace=namespace, key=key, value=b"%d" % (count + 1), expected_version=version)
        response = db.CompareAndSwap(request, timeout=TIMEOUT_S)
        if response.success:
            return
        version = response.current_version
        count = int(response.current_value or 0)


def scan(db: KvCasStub, namespace: str, start: bytes, end: bytes) -> tuple[dict[bytes, bytes], int]:
    """Returns the records of a key range, and the revision at which all of them were read."""
    records = {}
    request = kv.ScanRequest(namespace=namespace, start_key=start, end_key=end)
    while True:
        page = db.Scan(request, timeout=TIMEOUT_S)
        records.update((record.key, record.value) for record in page.records)
        if not page.next_key:
            return records, page.revision
        request.start_key = page.next_key
        request.revision = page.revision


def watch(db: KvCasStub, namespace: str, prefix: bytes, revision: int) -> Iterator[kv.WatchEvent]:
    """Yields every change after a revision. The event of a deletion has no value."""
    for response in db.Watch(kv.WatchRequest(namespace=namespace, prefix=prefix, from_revision=revision + 1)):
        yield from response.events


def main() -> None:
    if len(sys.argv) != 5:
        sys.exit(__doc__)
    address, ca_file, token_file, namespace = sys.argv[1:]
    db = connect(address, ca_file, token_file)
    for item in (b"ada/book", b"ada/book", b"ada/pen"):
        increment(db, namespace, item)

    # "0" is the byte after "/", so this is the range of the prefix.
    cart, revision = scan(db, namespace, b"ada/", b"ada0")
    for key, value in cart.items():
        print(f"{key.decode()} = {value.decode()}")

    increment(db, namespace, b"ada/pen")
    event = next(watch(db, namespace, b"ada/", revision))
    print(f"{event.key.decode()} changed to {event.value.decode()}")


if __name__ == "__main__":
    main()
