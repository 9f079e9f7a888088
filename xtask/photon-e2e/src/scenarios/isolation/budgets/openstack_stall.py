"""Holds project b's share of requests open, by never sending their bodies: openstack_stall.py PORT PATH."""

import socket
import sys
import time
from pathlib import Path

SHARE = 512

port, path = sys.argv[1:]
token = Path("b.token").read_text().strip()
head = (
    f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Auth-Token: {token}\r\n"
    "Content-Type: application/json\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n"
)
connections = [socket.create_connection(("127.0.0.1", int(port)), timeout=60) for _ in range(SHARE)]
for connection in connections:
    connection.sendall(head.encode())
for connection in connections:
    response = connection.recv(1024)
    assert b"100 Continue" in response, response
print("holding", flush=True)
time.sleep(300)
