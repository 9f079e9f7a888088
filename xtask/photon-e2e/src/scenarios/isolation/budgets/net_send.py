"""Sends 1,000 datagrams per second for two minutes: net_send.py ADDRESS PORT."""

import socket
import sys
import time

sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
print("holding", flush=True)
for _ in range(120_000):
    sender.sendto(bytes(1000), (sys.argv[1], int(sys.argv[2])))
    time.sleep(0.001)
