"""Serves 127.0.0.1:8000 for a recorded cloud. Prints the S3 events and notifications that are authentic."""

import hashlib
import hmac
import http.server
import pathlib
import sys

secret = pathlib.Path(sys.argv[1]).read_text().strip()


class Member(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"user={self.headers['Remote-User']}".encode())

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        signature = hmac.new(secret.encode(), body, hashlib.sha256).hexdigest()
        if self.headers["Authorization"] == f"Bearer {secret}":
            print("event", body, flush=True)
        elif self.headers["X-Photon-Signature"] == f"sha256={signature}":
            print("notification", body, flush=True)
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_arguments):
        pass


http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Member).serve_forever()
