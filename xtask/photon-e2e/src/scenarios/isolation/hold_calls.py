"""Holds connections with one call each: hold_calls.py ADDRESS PORT PATH COUNT CA_FILE TOKEN_FILE BODY."""

import socket
import ssl
import sys
import time
from pathlib import Path

LIFETIME_S = 300


def main():
    address, port, path, count, ca_file, token_file, body = sys.argv[1:]
    context = ssl.create_default_context(cafile=ca_file)
    token = Path(token_file).read_text().strip()
    # The body "{}" completes the call, and "{" leaves it unfinished.
    head = (
        f"POST {path} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n"
        "Content-Type: application/json\r\nContent-Length: 2\r\n\r\n"
    )
    connections = []
    for _ in range(int(count)):
        connection = context.wrap_socket(socket.create_connection((address, int(port))), server_hostname=address)
        connection.sendall((head + body).encode())
        connections.append(connection)
    print("holding", len(connections), flush=True)
    time.sleep(LIFETIME_S)


main()
