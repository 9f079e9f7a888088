"""Runs all clients, and the servers in the namespaces that stand in for instances. Each has a thread.

The harness sends one request per line on stdin, and each response ends with an empty line:

    settle NAME...     waits until all other clients work, and prints those that do not
    begin              raises the rate of requests until the next `observe` ends
    observe NAME...    waits until these clients have failed, and until the others have had the chance to
    failures           prints and forgets the failures: the client, their number, and the first one
"""

import ctypes
import os
import socketserver
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from protocols import (
    NODES,
    PAUSE_MAX_S,
    Client,
    Dns,
    Echo,
    Https,
    Locator,
    Name,
    Redirect,
    S3Reader,
    S3Writer,
    Volume,
    VolumeData,
    Watch,
)

# The pause between requests: while the harness waits for the client, during a row's command, and otherwise.
AWAITED_INTERVAL_S = 0.15
COMMAND_INTERVAL_S = 0.5
IDLE_INTERVAL_S = 2.0
OBSERVE_TIMEOUT_S = 12
SETTLE_TIMEOUT_S = 60
SERVER_NAMESPACES = ["app", "api", "worker", "blog", "far"]
FAR = "198.51.100.7"


def enter(namespace: str) -> None:
    """Moves the calling thread into a network namespace."""
    with Path("/run/netns", namespace).open() as file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0) != 0:
            raise OSError(ctypes.get_errno(), f"cannot enter {namespace}")


class EchoHandler(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        while data := self.request.recv(1024):
            self.request.sendall(data)


class PageHandler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            if line == b"\r\n":
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True

    def handle_error(self, request: object, client_address: object) -> None:
        """Rows break connections, and their clients report that."""


def serve(namespace: str, port: int, handler: type[socketserver.BaseRequestHandler]) -> None:
    enter(namespace)
    Server(("", port), handler).serve_forever()


@dataclass
class Probe:
    """A client and its results."""

    name: str
    namespace: str
    client: Client
    # The start times of the successes since the last failure.
    successes: list[float] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    # True from a repair that did not help until the next success. Later rows are not blamed for that.
    is_broken: bool = False
    interval_s: float = IDLE_INTERVAL_S
    is_awaited: threading.Event = field(default_factory=threading.Event)

    def run(self) -> None:
        enter(self.namespace)
        while True:
            self.attempt()
            time.sleep(AWAITED_INTERVAL_S)
            self.is_awaited.clear()
            self.is_awaited.wait(self.interval_s - AWAITED_INTERVAL_S)

    def attempt(self) -> None:
        start = time.monotonic()
        try:
            self.client.attempt()
            duration_s = time.monotonic() - start
            if duration_s > PAUSE_MAX_S:
                raise TimeoutError(f"a request took {duration_s:.1f} s")
        except Exception as error:
            self.client.reset()
            self.successes = []
            if not self.is_broken:
                self.failures.append(f"{time.strftime('%T')} {type(error).__name__}: {error}".replace("\n", " "))
        else:
            self.successes = [*self.successes[-self.client.ROUND :], start]
            self.is_broken = False

    def has_succeeded(self, since: float, count: int) -> bool:
        return sum(start > since for start in self.successes) >= count


def echo_probes(name: str, namespace: str, locate: Locator, port: int) -> list[Probe]:
    return [
        Probe(name, namespace, Echo(locate, port)),
        Probe(f"{name}-open", namespace, Echo(locate, port, stays_open=True)),
    ]


def project_probes(project: str, prefix: str) -> list[Probe]:
    clients = {
        "https": Https(f"www.{project}.example"),
        "https-open": Https(f"www.{project}.example", stays_open=True),
        "dns": Dns(f"mail.{project}.example", "198.51.100.25"),
        "s3-read": S3Reader(project),
        "s3-write": S3Writer(project),
        "watch": Watch(project),
    }
    return [Probe(prefix + name, "pc", client) for name, client in clients.items()]


def all_probes() -> list[Probe]:
    door = Name("door.shop.example")
    return [
        *project_probes("shop", ""),
        Probe("docs", "pc", Https("docs.shop.example")),
        Probe("docs-http", "pc", Redirect("docs.shop.example")),
        Probe("door", "pc", Echo(door.any, 6007)),
        Probe("door-open", "pc", Echo(Name(door.name).first, 6007, stays_open=True)),
        *echo_probes("forward", "pc", lambda: NODES["n2"], 2207),
        *echo_probes("peer", "app", lambda: "10.1.0.10", 7),
        *echo_probes("nat", "app", lambda: FAR, 7),
        *echo_probes("floating", "pc", lambda: "192.168.1.210", 7),
        *echo_probes("routed", "worker", lambda: FAR, 7),
        Probe("volume", "pc", Volume("web-1")),
        Probe("volume-data", "pc", VolumeData("web-1")),
        *project_probes("crew", "crew-"),
        *echo_probes("crew-forward", "pc", lambda: NODES["n1"], 2307),
        *echo_probes("crew-peer", "cron", lambda: "10.1.0.10", 7),
        *echo_probes("crew-nat", "cron", lambda: FAR, 7),
    ]


def wait_for(probes: list[Probe], is_done: Callable[[Probe], bool], timeout_s: float) -> list[Probe]:
    """Returns the probes that were not done in time."""
    deadline = time.monotonic() + timeout_s
    while (probes := [probe for probe in probes if not is_done(probe)]) and time.monotonic() < deadline:
        for probe in probes:
            probe.is_awaited.set()
        time.sleep(0.05)
    return probes


def set_interval(probes: list[Probe], interval_s: float) -> None:
    for probe in probes:
        probe.interval_s = interval_s


def begin(probes: list[Probe]) -> None:
    set_interval(probes, COMMAND_INTERVAL_S)
    for probe in probes:
        probe.is_awaited.set()


def settle(probes: list[Probe], skipped: list[str]) -> None:
    start = time.monotonic()
    Name.flushed = start

    def works(probe: Probe) -> bool:
        is_steady = len(probe.successes) >= probe.client.ROUND
        return probe.name in skipped or probe.is_broken or (is_steady and probe.has_succeeded(start, 1))

    for probe in wait_for(probes, works, SETTLE_TIMEOUT_S):
        probe.is_broken = True
        print(probe.name, *probe.failures[-1:])


def observe(probes: list[Probe], interrupted: list[str]) -> None:
    def has_failed(probe: Probe) -> bool:
        return probe.is_broken or bool(probe.failures)

    start = time.monotonic()
    wait_for([probe for probe in probes if probe.name in interrupted], has_failed, OBSERVE_TIMEOUT_S)
    wait_for(probes, lambda probe: has_failed(probe) or probe.has_succeeded(start, probe.client.ROUND), OBSERVE_TIMEOUT_S)
    set_interval(probes, IDLE_INTERVAL_S)


def print_failures(probes: list[Probe]) -> None:
    for probe in probes:
        count = len(probe.failures)
        if count:
            print(probe.name, count, probe.failures[0])
            del probe.failures[:count]


def main() -> None:
    for namespace in SERVER_NAMESPACES:
        for port, handler in [(7, EchoHandler), (8080, PageHandler)]:
            threading.Thread(target=serve, args=(namespace, port, handler), daemon=True).start()
    probes = all_probes()
    for probe in probes:
        threading.Thread(target=probe.run, daemon=True).start()
    for line in sys.stdin:
        match line.split():
            case ["settle", *names]:
                settle(probes, names)
            case ["begin"]:
                begin(probes)
            case ["observe", *names]:
                observe(probes, names)
            case ["failures"]:
                print_failures(probes)
            case _:
                raise ValueError(f"unknown request: {line}")
        print(flush=True)
    # The threads never end.
    os._exit(0)


if __name__ == "__main__":
    main()
