"""Holds idle TCP connections open: hold.py ADDRESS PORT COUNT. Prints how many were established."""

import resource
import socket
import sys
import time

LIFETIME_S = 300
FAILURES_MAX = 3


def main():
    address, port, count = sys.argv[1:]
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    connections = []
    failures = 0
    while len(connections) < int(count) and failures < FAILURES_MAX:
        try:
            connections.append(socket.create_connection((address, int(port)), timeout=2))
        except OSError:
            failures += 1
    print("holding", len(connections), flush=True)
    time.sleep(LIFETIME_S)


main()
