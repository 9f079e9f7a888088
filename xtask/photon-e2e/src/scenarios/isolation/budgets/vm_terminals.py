"""Holds all terminals that project b may have, and checks that project a still gets one."""

import base64
import http.client
import json
import os
import ssl
import time
from pathlib import Path

SHARE = 128
TLS = ssl.create_default_context(cafile="n1/pki/ca.crt")
connections = []


def request(method, path, body, headers):
    connection = http.client.HTTPSConnection("192.168.1.10", 7280, context=TLS, timeout=60)
    connections.append(connection)
    connection.request(method, path, body, headers)
    return connection.getresponse()


def log_in(project):
    body = json.dumps({"token": Path(f"{project}.token").read_text().strip()})
    return json.load(request("POST", "/session", body, {"Content-Type": "application/json"}))["id"]


def open_terminal(session):
    headers = {
        "Connection": "upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": base64.b64encode(os.urandom(16)),
        "Sec-WebSocket-Protocol": f"photon, {session}",
    }
    return request("GET", "/terminal?instance=idle", None, headers).status


session = log_in("b")
statuses = [open_terminal(session) for _ in range(SHARE + 1)]
assert statuses == [101] * SHARE + [429], statuses
assert open_terminal(log_in("a")) == 101
print("holding", flush=True)
time.sleep(300)
