"""Resolves every name to far, but holds queries under b.test while the file `stall-lookups` exists."""

import signal
import socket
import socketserver
import struct
import time
from pathlib import Path

A_IN = struct.pack(">HH", 1, 1)
ANSWER = b"\xc0\x0c" + A_IN + struct.pack(">IH", 0, 4) + socket.inet_aton("198.51.100.7")
RECURSIVE_RESPONSE = 0x8180


class Handler(socketserver.BaseRequestHandler):
    def handle(self):
        query, connection = self.request
        question = query[12 : query.index(0, 12) + 5]
        while b"\1b\4test\0" in question and Path("stall-lookups").exists():
            time.sleep(0.2)
        answers = [ANSWER] if question.endswith(A_IN) else []
        header = query[:2] + struct.pack(">5H", RECURSIVE_RESPONSE, 1, len(answers), 0, 0)
        connection.sendto(header + question + b"".join(answers), self.client_address)


signal.alarm(300)
with socketserver.ThreadingUDPServer(("192.168.1.1", 53), Handler) as server:
    print("holding", flush=True)
    server.serve_forever()
