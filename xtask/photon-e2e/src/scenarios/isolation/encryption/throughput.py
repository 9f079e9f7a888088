"""Reads from ADDRESS PORT, and prints the median throughput and the whole host's CPU time per gigabyte."""

import os
import socket
import statistics
import sys
import time

ROUNDS = 3
ROUND_S = 2


def busy_seconds():
    with open("/proc/stat") as stat:
        user, nice, system, _idle, _iowait, irq, softirq = map(int, stat.readline().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


buffer = bytearray(1 << 18)
rates = []
costs = []
with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=10) as connection:
    for _ in range(ROUNDS):
        total = 0
        busy = busy_seconds()
        start = time.monotonic()
        while time.monotonic() - start < ROUND_S:
            count = connection.recv_into(buffer)
            assert count > 0, "the connection was closed"
            total += count
        rates.append(total * 8 / 1e6 / (time.monotonic() - start))
        costs.append((busy_seconds() - busy) / (total / 1e9))
print(f"{statistics.median(rates):.0f} Mbit/s, {statistics.median(costs):.1f} CPU seconds per GB")
