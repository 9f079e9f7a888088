"""Acts as the member and the client of the stored load balancer `web`, and checks its header rules."""

import http.client
import http.server
import threading
import time


class Member(http.server.BaseHTTPRequestHandler):
    """Echoes the request headers. `send_response` adds a `Server` header."""

    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.headers.as_bytes())


def get():
    connection = http.client.HTTPConnection("127.0.0.1", 8081, timeout=30)
    connection.request("GET", "/", headers={"X-Debug": "1"})
    return connection.getresponse()


member = http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Member)
threading.Thread(target=member.serve_forever, daemon=True).start()

deadline = time.monotonic() + 90
while (response := get()).status == 503:
    assert time.monotonic() < deadline, "the member never became healthy"
    time.sleep(0.1)

assert response.status == 200, response.status
assert response.headers["X-Frame-Options"] == "DENY", response.headers
assert "Server" not in response.headers, response.headers
request = response.read().decode().lower()
assert "x-real-ip: 127.0.0.1" in request, request
assert "x-debug" not in request, request
