"""Announces gRPC messages of 16 MiB that never arrive: hold_messages.py ADDRESS PORT PATH COUNT CA_FILE TOKEN_FILE."""

import signal
import socket
import ssl
import struct
import sys
from pathlib import Path

LIFETIME_S = 300
# Frame types and flags of RFC 9113.
DATA = 0
HEADERS = 1
SETTINGS = 4
PING = 6
ACK = 1
END_HEADERS = 4


def frame(kind, flags, stream, payload):
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def literal(text):
    """An HPACK string of less than 127 bytes."""
    return bytes([len(text)]) + text.encode()


def main():
    address, port, path, count, ca_file, token_file = sys.argv[1:]
    signal.alarm(LIFETIME_S)
    context = ssl.create_default_context(cafile=ca_file)
    context.set_alpn_protocols(["h2"])
    headers = {
        ":method": "POST",
        ":scheme": "https",
        ":authority": address,
        ":path": path,
        "content-type": "application/grpc",
        "authorization": "Bearer " + Path(token_file).read_text().strip(),
    }
    block = b"".join(b"\0" + literal(name) + literal(value) for name, value in headers.items())
    connection = context.wrap_socket(socket.create_connection((address, int(port))), server_hostname=address)
    connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b""))
    for stream in range(1, 2 * int(count), 2):
        connection.sendall(frame(HEADERS, END_HEADERS, stream, block))
        connection.sendall(frame(DATA, 0, stream, struct.pack(">BI", 0, 16 << 20)))
    print("holding", count, flush=True)

    reader = connection.makefile("rb")
    while head := reader.read(9):
        payload = reader.read(int.from_bytes(head[:3], "big"))
        kind, flags = head[3:5]
        if kind in (SETTINGS, PING) and not flags & ACK:
            connection.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))


main()
