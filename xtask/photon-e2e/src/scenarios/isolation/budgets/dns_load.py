"""Occupies project b's slots in FlashDNS, for at most five minutes: dns_load.py transfers|updates."""

import base64
import hmac
import itertools
import signal
import socket
import struct
import sys
import time
from pathlib import Path

SERVER = ("192.168.1.10", 5300)
ZONE = "slots.example"
QUERY = 0
UPDATE = 5
NOERROR = 0
SERVFAIL = 2
IN = 1
ANY = 255
A = 1
SOA = 6
TSIG = 250
AXFR = 252


def name(text):
    return b"".join(bytes([len(label)]) + label.encode() for label in text.rstrip(".").split(".")) + b"\0"


def record(owner, kind, dns_class, data):
    return name(owner) + struct.pack(">HHIH", kind, dns_class, 0, len(data)) + data


def signed(opcode, kind, changes):
    """A message with a TSIG record (RFC 8945)."""
    key, secret = Path("b-slots.key").read_text().split('"')[1::2]
    header = struct.pack(">5H", 0, opcode << 11, 1, 0, len(changes))
    body = name(ZONE) + struct.pack(">HH", kind, IN) + b"".join(changes)
    parameters = name("hmac-sha256") + struct.pack(">HIH", 0, int(time.time()), 300)
    variables = name(key) + struct.pack(">HI", ANY, 0) + parameters + bytes(4)
    mac = hmac.digest(base64.b64decode(secret), header + b"\0\0" + body + variables, "sha256")
    return header + b"\0\1" + body + record(key, TSIG, ANY, parameters + struct.pack(">H", len(mac)) + mac + bytes(6))


def rcode(message):
    return message[3] & 15


def transfers():
    connections = []
    for expected in [NOERROR] * 4 + [SERVFAIL]:
        connection = socket.socket()
        connections.append(connection)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.connect(SERVER)
        message = signed(QUERY, AXFR, [])
        connection.sendall(struct.pack(">H", len(message)) + message)
        assert rcode(connection.recv(6, socket.MSG_WAITALL)[2:]) == expected
    print("holding", flush=True)
    signal.pause()


def updates():
    """Sends two updates for each that succeeds, and none for one that is refused."""
    connection = socket.socket(type=socket.SOCK_DGRAM)
    connection.connect(SERVER)
    addresses = itertools.count()
    owner = f"busy.{ZONE}"
    while True:
        for address in itertools.islice(addresses, 2):
            changes = [record(owner, A, ANY, b""), record(owner, A, IN, struct.pack(">I", address))]
            connection.send(signed(UPDATE, SOA, changes))
        while (code := rcode(connection.recv(512))) == SERVFAIL:
            print("holding", flush=True)
        assert code == NOERROR, code


signal.alarm(300)
{"transfers": transfers, "updates": updates}[sys.argv[1]]()
