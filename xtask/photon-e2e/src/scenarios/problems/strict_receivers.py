"""Receivers that check their sender: a signed HTTPS webhook (port 8443) and SMTP over TLS with a password (465).

Usage: strict_receivers.py ADDRESS CERTIFICATE KEY. While the file `refuse` exists, the webhook answers 503 and writes to
refused.jsonl. Port 25 is an SMTP server without TLS.
"""

import hmac
import json
import os
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from aiosmtpd.controller import Controller
from receivers import Mailbox, record

SECRET = b"s3cret word"


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["X-Photon-Signature"] != "sha256=" + hmac.digest(SECRET, body, "sha256").hex():
            self.send_response(403)
        elif os.path.exists("refuse"):
            record("refused.jsonl", json.loads(body))
            self.send_response(503)
        else:
            record("webhook.jsonl", json.loads(body))
            self.send_response(204)
        self.end_headers()


def is_known(_mechanism: str, user: bytes, password: bytes) -> bool:
    return user == b"cloud" and password == SECRET


def main() -> None:
    address, certificate, key = sys.argv[1:]
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    options = {"server_hostname": "mail.test", "ready_timeout": 60}
    Controller(Mailbox(), address, 25, **options).start()
    # aiosmtpd counts only STARTTLS as TLS.
    Controller(
        Mailbox(), address, 465, ssl_context=tls, auth_required=True, auth_require_tls=False, auth_callback=is_known, **options
    ).start()
    server = ThreadingHTTPServer((address, 8443), Webhook)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
