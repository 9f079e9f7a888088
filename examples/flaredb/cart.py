#!/usr/bin/env python3
"""Keeps a shopping cart in a FlareDB namespace, and numbers orders under a lock. It outlives any one voter.

docs/guides/flaredb.md shows how to generate the two kvrpc modules.
"""

import argparse
import itertools
import os
import socket
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import kvrpc_pb2 as kv
from kvrpc_pb2_grpc import KvCasStub

CHANNEL_OPTIONS = [
    # Every voter's certificate has this name, and no other certificate of the cloud.
    ("grpc.ssl_target_name_override", "flaredb.photon.invalid"),
    ("grpc.max_reconnect_backoff_ms", 2000),
    # A watch delivers a whole revision in one message.
    ("grpc.max_receive_message_length", -1),
]
# After these, another voter may succeed. A write may have happened.
TRANSIENT = {
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.UNKNOWN,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.INTERNAL,
}
ATTEMPT_TIMEOUT_S = 3
# Well below the 10 minutes for which FlareDB remembers an idempotency ID.
CALL_TIMEOUT_S = 60
RETRY_PAUSE_S = 0.2
# A watch moves to the next voter this often, so one that hangs or is cut off delays it no longer.
WATCH_TURN_S = 5


class Database:
    """A namespace, reached through whichever voter answers."""

    def __init__(self, addresses: list[str], ca_file: str, token_file: str, namespace: str) -> None:
        tls = grpc.ssl_channel_credentials(Path(ca_file).read_bytes())
        token = grpc.access_token_call_credentials(Path(token_file).read_text().strip())
        credentials = grpc.composite_channel_credentials(tls, token)
        self.voters = [KvCasStub(grpc.secure_channel(address, credentials, CHANNEL_OPTIONS)) for address in addresses]
        self.current = 0
        self.namespace = namespace

    def call(self, method: str, request: Any) -> Any:
        """Sends a request to one voter after another. A write takes effect once, however often it is sent."""
        request.namespace = self.namespace
        if hasattr(request, "idempotency_id"):
            request.idempotency_id = uuid.uuid4().bytes
        deadline = time.monotonic() + CALL_TIMEOUT_S
        while True:
            try:
                return getattr(self.voters[self.current], method)(request, timeout=ATTEMPT_TIMEOUT_S)
            except grpc.RpcError as error:
                if error.code() not in TRANSIENT or time.monotonic() > deadline:
                    raise
            self.current = (self.current + 1) % len(self.voters)
            time.sleep(RETRY_PAUSE_S)

    def scan(self, prefix: bytes) -> tuple[dict[bytes, bytes], int]:
        """Returns the records under a prefix, and the revision at which all of them were read."""
        records: dict[bytes, bytes] = {}
        stem = prefix.rstrip(b"\xff")
        end = stem[:-1] + bytes([stem[-1] + 1]) if stem else b""
        request = kv.ScanRequest(start_key=prefix, end_key=end)
        while True:
            page = self.call("Scan", request)
            records.update((record.key, record.value) for record in page.records)
            if not page.next_key:
                return records, page.revision
            request.start_key = page.next_key
            request.revision = page.revision

    def watch(self, prefix: bytes, revision: int) -> Iterator[kv.WatchResponse]:
        """Yields every later revision that changes the prefix, once and in order."""
        for voter in itertools.cycle(self.voters[self.current :] + self.voters[: self.current]):
            request = kv.WatchRequest(namespace=self.namespace, prefix=prefix, from_revision=revision + 1)
            stream = voter.Watch(request, timeout=WATCH_TURN_S)
            try:
                for response in stream:
                    # A response without events reports progress.
                    revision = max(revision, response.revision)
                    if response.events:
                        yield response
            except grpc.RpcError as error:
                if error.code() not in TRANSIENT:
                    raise
            finally:
                stream.cancel()
            time.sleep(RETRY_PAUSE_S)

    def follow(self, prefix: bytes) -> Iterator[dict[bytes, bytes]]:
        """Yields the records under a prefix, now and after each change."""
        while True:
            try:
                records, revision = self.scan(prefix)
                yield dict(records)
                for response in self.watch(prefix, revision):
                    for event in response.events:
                        if event.HasField("value"):
                            records[event.key] = event.value
                        else:
                            del records[event.key]
                    yield dict(records)
            except grpc.RpcError as error:
                # TooOld: the revision has left the history, so read the records again.
                if error.code() != grpc.StatusCode.OUT_OF_RANGE:
                    raise


class Lock:
    """A record that expires unless its holder renews it. Its version is the fencing token."""

    def __init__(self, db: Database, key: bytes, ttl_s: float) -> None:
        self.db = db
        self.key = key
        holder = f"{socket.gethostname()}:{os.getpid()}".encode()
        self.renewal = kv.WriteWithTtl(key=key, put=holder, ttl_ms=max(1, round(ttl_s * 1000)))
        self.token = 0

    def acquire(self) -> None:
        """Waits until the lock is free, and takes it."""
        self.token = 0  # The record is absent.
        while not self._commit([self.renewal]):
            next(records for records in self.db.follow(self.key) if self.key not in records)

    def write(self, records: dict[bytes, bytes]) -> bool:
        """Writes records and renews the lock, which changes the token. Does nothing if the lock was lost."""
        writes = [kv.WriteWithTtl(key=key, put=value) for key, value in records.items()]
        return self.token != 0 and self._commit([self.renewal, *writes])

    def release(self) -> None:
        """Frees the lock, unless it was lost."""
        if self.token != 0:
            self.db.call("CompareAndDelete", kv.CasDeleteRequest(key=self.key, expected_version=self.token))
        self.token = 0

    def _commit(self, writes: list[kv.WriteWithTtl]) -> bool:
        fence = kv.Compare(key=self.key, version=self.token)
        response = self.db.call("CommitWithTtl", kv.CommitWithTtlRequest(compares=[fence], writes=writes))
        self.token = response.revision if response.success else 0
        return response.success


def increment(db: Database, key: bytes) -> None:
    """Adds one to a counter, without losing concurrent updates."""
    version = 0  # The record is absent.
    count = 0
    while True:
        request = kv.CasRequest(key=key, value=b"%d" % (count + 1), expected_version=version)
        response = db.call("CompareAndSwap", request)
        if response.success:
            return
        version = response.current_version
        count = int(response.current_value or 0)


def place_order(db: Database, lock: Lock, work_s: float) -> None:
    """Gives an order the next number. Only the lock keeps two processes from using the same one."""
    while True:
        lock.acquire()
        token = lock.token
        number = int(db.call("Get", kv.GetRequest(key=b"last-order")).value or 0) + 1
        print(f"preparing order {number} with token {token}", flush=True)
        time.sleep(work_s)
        if lock.write({b"last-order": b"%d" % number, b"orders/%d" % number: b"token %d" % token}):
            print(f"placed order {number}", flush=True)
            lock.release()
            return
        print("lost the lock", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("voters", help="HOST:PORT of each voter, separated by commas")
    parser.add_argument("ca_file")
    parser.add_argument("token_file")
    parser.add_argument("namespace")
    parser.add_argument("--orders", type=int, default=1, help="number of orders to place")
    parser.add_argument("--work-s", type=float, default=0, help="time that an order takes")
    parser.add_argument("--ttl-s", type=float, default=10, help="the lock's time to live")
    args = parser.parse_args()
    db = Database(args.voters.split(","), args.ca_file, args.token_file, args.namespace)

    for item in (b"ada/book", b"ada/book", b"ada/pen"):
        increment(db, item)
    carts = db.follow(b"ada/")
    print("cart:", next(carts))
    increment(db, b"ada/pen")
    print("cart:", next(carts))
    del carts  # Ends the watch.

    lock = Lock(db, b"order-lock", args.ttl_s)
    for _ in range(args.orders):
        place_order(db, lock, args.work_s)
        # The lock has no queue, so give waiting processes a chance.
        time.sleep(args.work_s)


if __name__ == "__main__":
    main()
