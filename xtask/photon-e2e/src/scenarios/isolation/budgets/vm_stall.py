"""Holds requests of project b open, as slow clients would, for at most five minutes."""

import http.client
import json
import pathlib
import socket
import ssl
import sys
import time

NODE = "192.168.1.10"
PLASMAVMC_PORT = 7205
CONSOLE_PORT = 7280
TLS = ssl.create_default_context(cafile="n1/pki/ca.crt")


def read(name):
    return pathlib.Path(name).read_text().strip()


def post(port, path, bearer, body, missing_bytes=0):
    connection = http.client.HTTPSConnection(NODE, port, context=TLS, timeout=60)
    headers = {
        "Authorization": f"Bearer {bearer}",
        "Content-Type": "application/json",
        "Content-Length": str(len(body) + missing_bytes),
    }
    connection.request("POST", path, body, headers)
    return connection


def log_in(token_file):
    body = json.dumps({"token": read(token_file)})
    return json.load(post(CONSOLE_PORT, "/session", "", body).getresponse())["id"]


def exports():
    body = json.dumps({"volume": read("large.id")})
    path = "/photon.plasmavmc.v1.Transfers/ExportVolume"
    return [post(PLASMAVMC_PORT, path, read("b.token"), body) for _ in range(6)]


def imports():
    session = log_in("b.token")
    return [post(CONSOLE_PORT, f"/images?name=slow-{n}", session, "x", missing_bytes=1) for n in range(12)]


def console():
    path = "/api/photon.plasmavmc.v1.Images/ListImages"
    session = log_in("b.token")
    connections = [post(CONSOLE_PORT, path, session, "{", missing_bytes=1) for _ in range(64)]
    while (response := post(CONSOLE_PORT, path, session, "{}").getresponse()).status == 200:
        # The probe has overtaken a stalled request, and may have displaced it.
        connections.append(post(CONSOLE_PORT, path, session, "{", missing_bytes=1))
        assert len(connections) < 128
    assert response.status == 429 and b"64 console requests" in response.read()
    for token_file in ("a.token", "n1/pki/admin.token"):
        assert post(CONSOLE_PORT, path, log_in(token_file), "{}").getresponse().status == 200
    return connections


def idle_connections():
    connections = [socket.create_connection((NODE, CONSOLE_PORT), timeout=5) for _ in range(260)]
    assert connections[-1].recv(1) == b""
    return connections


held = {"exports": exports, "imports": imports, "console": console, "connections": idle_connections}[sys.argv[1]]()
print(f"holding {len(held)}", flush=True)
time.sleep(300)
