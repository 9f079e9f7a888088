"""The clients of the scenarios. A call of `attempt` makes one request, and raises an exception if it fails.

Credentials and trusted certificates are read from files in the working directory, so a row can replace them.
"""

import base64
import functools
import hashlib
import hmac
import json
import re
import socket
import ssl
import struct
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path

PAUSE_MAX_S = 5
NODES = {"n1": "192.168.1.10", "n2": "192.168.1.11", "n3": "192.168.1.12"}
DNS_PORT = 5300
S3_PORT = 9000
FLAREDB_PORT = 7001
RING_SECTORS = 16

Locator = Callable[[], str]


class Interruption(Exception):
    """A response is missing or wrong."""


class GracefulClose(Interruption):
    """The server closed an open connection with `Connection: close`, so no request failed."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Interruption(message)


def is_running(address: str) -> bool:
    """False for a node that a row has shut down. Clients of a cloud are expected to use the other nodes then."""
    return not any(Path(f"{name}.down").exists() for name in NODES if NODES[name] == address)


class Rotation:
    """Chooses each running address in turn."""

    def __init__(self) -> None:
        self.turn = 0

    def choose(self, addresses: Sequence[str] = tuple(NODES.values())) -> str:
        running = [address for address in addresses if is_running(address)]
        self.turn += 1
        return running[self.turn % len(running)]


def skip_name(message: bytes, offset: int) -> int:
    while 0 < message[offset] < 0xC0:
        offset += message[offset] + 1
    return offset + (2 if message[offset] else 1)


def query(server: str, name: str) -> dict[str, int]:
    """Returns the addresses of a name with their TTLs."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    request = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack("!BHH", 0, 1, 1)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as connection:
        connection.settimeout(PAUSE_MAX_S)
        connection.connect((server, DNS_PORT))
        connection.send(request)
        response = connection.recv(4096)
    _, flags, _, answers = struct.unpack_from("!4H", response)
    addresses = {}
    offset = len(request)
    for _ in range(answers):
        offset = skip_name(response, offset)
        kind, _, ttl, length = struct.unpack_from("!HHIH", response, offset)
        offset += 10 + length
        if kind == 1:
            addresses[socket.inet_ntoa(response[offset - 4 : offset])] = ttl
    require(addresses, f"{server} has no address for {name} (RCODE {flags & 15})")
    return addresses


class Name:
    """Resolves a name for each connection, and also uses the earlier answers that a cache may still have."""

    # Answers from before this time are forgotten, so that a row does not inherit the addresses of the previous one.
    flushed = 0.0

    def __init__(self, name: str) -> None:
        self.name = name
        self.servers = Rotation()
        self.addresses = Rotation()
        self.answers: dict[str, tuple[float, int]] = {}

    def cached(self) -> list[str]:
        now = time.monotonic()
        for address, ttl in query(self.servers.choose(), self.name).items():
            self.answers[address] = (now, ttl)
        oldest = min(now, Name.flushed)
        return sorted(address for address, (received, ttl) in self.answers.items() if max(oldest, now - ttl) <= received)

    def any(self) -> str:
        return self.addresses.choose(self.cached())

    def first(self) -> str:
        """For connections that stay open, so that a row knows their node."""
        return min(query(self.servers.choose(), self.name))


@functools.cache
def tls_context(certificates: str) -> ssl.SSLContext:
    return ssl.create_default_context(cadata=certificates)


def connect(address: str, port: int) -> socket.socket:
    try:
        connection = socket.create_connection((address, port), PAUSE_MAX_S)
    except OSError as error:
        raise Interruption(f"cannot connect to {address}:{port}: {error}") from error
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def connect_https(address: str, port: int, host: str, ca_file: str) -> HTTPConnection:
    connection = HTTPConnection(host, port)
    connection.sock = tls_context(Path(ca_file).read_text()).wrap_socket(connect(address, port), server_hostname=host)
    return connection


def send(connection: HTTPConnection, method: str, path: str, body: bytes | None, headers: Mapping[str, str]) -> HTTPResponse:
    peer = connection.sock.getpeername()[0]
    connection.request(method, path, body, headers)
    response = connection.getresponse()
    if response.status != 200:
        raise Interruption(f"{method} {path} at {peer}: {response.status} {response.read(300)!r}")
    return response


class Client(ABC):
    # The number of requests after which the client has used all its paths.
    ROUND = len(NODES)

    @abstractmethod
    def attempt(self) -> None: ...

    def reset(self) -> None:
        """Called after a failure."""


class Dns(Client):
    def __init__(self, name: str, address: str) -> None:
        self.name = name
        self.address = address
        self.servers = Rotation()

    def attempt(self) -> None:
        addresses = query(self.servers.choose(), self.name)
        require(self.address in addresses, f"{self.name} is {list(addresses)}")


class Https(Client):
    def __init__(self, host: str, *, stays_open: bool = False) -> None:
        self.name = Name(host)
        self.stays_open = stays_open
        self.connection: HTTPConnection | None = None

    def attempt(self) -> None:
        if not self.connection:
            address = self.name.first() if self.stays_open else self.name.any()
            self.connection = connect_https(address, 443, self.name.name, "trusted.crt")
        page = send(self.connection, "GET", "/", None, {}).read()
        require(page == b"ok\n", f"the page is {page[:80]!r}")
        if not self.stays_open:
            self.reset()
        elif not self.connection.sock:
            raise GracefulClose("the server sent `Connection: close`")

    def reset(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None


class Redirect(Client):
    """Expects port 80 of a site to redirect to HTTPS."""

    def __init__(self, host: str) -> None:
        self.name = Name(host)

    def attempt(self) -> None:
        with connect(self.name.any(), 80) as connection:
            connection.sendall(f"GET / HTTP/1.1\r\nHost: {self.name.name}\r\n\r\n".encode())
            response = connection.recv(1024)
        require(response.startswith(b"HTTP/1.1 308"), f"the response is {response[:80]!r}")


class Echo(Client):
    def __init__(self, locate: Locator, port: int, *, stays_open: bool = False) -> None:
        self.locate = locate
        self.port = port
        self.stays_open = stays_open
        self.connection: socket.socket | None = None

    def attempt(self) -> None:
        if not self.connection:
            self.connection = connect(self.locate(), self.port)
        self.connection.sendall(b"?")
        require(self.connection.recv(1) == b"?", "the server has closed the connection")
        if not self.stays_open:
            self.reset()

    def reset(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None


class Bucket:
    def __init__(self, project: str) -> None:
        self.project = project
        self.nodes = Rotation()

    def sign(self, method: str, host: str, path: str) -> dict[str, str]:
        key = json.loads(Path(f"{self.project}.s3").read_text())
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": host, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        names = ";".join(headers)
        lines = [f"{name}:{value}" for name, value in headers.items()]
        request = "\n".join([method, path, "", *lines, "", names, "UNSIGNED-PAYLOAD"])
        scope = f"{now[:8]}/us-east-1/s3/aws4_request"
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(request.encode()).hexdigest()])
        digest = f"AWS4{key['secret_key']}".encode()
        for part in [*scope.split("/"), text]:
            digest = hmac.digest(digest, part.encode(), "sha256")
        credential = f"{key['access_key']}/{scope}"
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={digest.hex()}"
        return headers

    def call(self, method: str, key: str, body: bytes | None = None) -> bytes:
        address = self.nodes.choose()
        path = f"/{self.project}-data/{key}"
        connection = connect_https(address, S3_PORT, address, "ca.crt")
        try:
            return send(connection, method, path, body, self.sign(method, f"{address}:{S3_PORT}", path)).read()
        finally:
            connection.close()


class S3Reader(Client):
    def __init__(self, project: str) -> None:
        self.bucket = Bucket(project)

    def attempt(self) -> None:
        page = self.bucket.call("GET", "index.html")
        require(page == b"ok\n", f"the object is {page[:80]!r}")


class S3Writer(Client):
    """Reads its last write from another node, and then overwrites it."""

    # Smaller objects are stored in their metadata, and would not reach a disk.
    OBJECT_BYTES = 16_384

    def __init__(self, project: str) -> None:
        self.bucket = Bucket(project)
        self.stored: bytes | None = None

    def attempt(self) -> None:
        if self.stored:
            require(self.bucket.call("GET", "orders/last") == self.stored, "an acknowledged write is lost")
        body = str(time.time_ns()).encode().ljust(self.OBJECT_BYTES)
        self.bucket.call("PUT", "orders/last", body)
        self.stored = body

    def reset(self) -> None:
        self.stored = None


class Watch(Client):
    """Writes a record at any voter, and expects it on a watch that stays open at n1."""

    def __init__(self, project: str) -> None:
        self.project = project
        self.voters = Rotation()
        self.stream: HTTPResponse | None = None

    def call(self, address: str, method: str, request: dict[str, object]) -> HTTPResponse:
        token = Path(f"{self.project}.token").read_text().strip()
        headers = {"authorization": f"Bearer {token}", "content-type": "application/json", "connection": "close"}
        body = json.dumps({"namespace": "carts", **request}).encode()
        connection = connect_https(address, FLAREDB_PORT, "flaredb.photon.invalid", "ca.crt")
        return send(connection, "POST", f"/photon.flaredb.v1.KvCas/{method}", body, headers)

    def attempt(self) -> None:
        key = base64.b64encode(b"last").decode()
        value = base64.b64encode(str(time.time_ns()).encode()).decode()
        with self.call(self.voters.choose(), "Commit", {"writes": [{"key": key, "put": value}]}) as response:
            revision = json.load(response)["revision"]
        if not self.stream:
            self.stream = self.call(NODES["n1"], "Watch", {"prefix": key, "from_revision": revision})
        deadline = time.monotonic() + PAUSE_MAX_S
        while value not in (line := self.stream.readline().decode()):
            require(line.startswith('{"result"'), f"the watch ended with {line[:300]!r}")
            require(time.monotonic() < deadline, "the watch lacks a write")

    def reset(self) -> None:
        if self.stream:
            self.stream.close()
        self.stream = None


class Volume(Client):
    """Follows the writer of guest.sh in the console logs on the nodes' disks, so it needs no network and no service."""

    ROUND = 1
    REPORT = re.compile(rb"volume had (\d+) to (\d+) at ([\d.]+) s")

    def __init__(self, instance: str) -> None:
        self.instance = instance
        self.seen: set[tuple[bytes, bytes, bytes]] = set()

    def poll(self) -> list[tuple[int, int]]:
        """Returns the lowest and highest number of each new report. A move copies the log with the old ones."""
        instance_id = Path(f"{self.instance}.id").read_text().strip()
        reports = []
        for log in Path().glob(f"n?/plasmavmc/guests/{instance_id}/console.log"):
            try:
                with log.open("rb") as file:
                    file.seek(max(0, log.stat().st_size - 4096))
                    matches = self.REPORT.findall(file.read())
            except FileNotFoundError:
                continue
            reports += [(int(match[0]), int(match[1])) for match in matches if match not in self.seen]
            self.seen.update(matches)
        return reports

    def attempt(self) -> None:
        deadline = time.monotonic() + PAUSE_MAX_S
        while not self.poll():
            require(time.monotonic() < deadline, f"the guest wrote nothing for {PAUSE_MAX_S} s")
            time.sleep(0.1)


class VolumeData(Volume):
    """Fails only if an acknowledged write is lost, so a row can interrupt the writer and still require its data."""

    def __init__(self, instance: str) -> None:
        super().__init__(instance)
        self.written = 0

    def attempt(self) -> None:
        for lowest, highest in self.poll():
            written = self.written
            self.written = highest + 1
            require(highest >= written, f"the guest had written {written}, but reads {highest}")
            require(highest - lowest < RING_SECTORS, f"the ring has a gap between {lowest} and {highest}")
