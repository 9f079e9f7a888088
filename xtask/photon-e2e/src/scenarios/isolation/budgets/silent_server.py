"""Lets TCP clients connect, and never answers them: silent_server.py PORT."""

import socket
import sys
import time

with socket.create_server(("", int(sys.argv[1])), backlog=1024):
    print("holding", flush=True)
    time.sleep(300)
