"""A webhook receiver (port 8025) and an SMTP server that requires STARTTLS (port 2525).

Usage: receivers.py ADDRESS CERTIFICATE KEY. Each appends JSON lines to webhook.jsonl or mail.jsonl.
"""

import email
import email.policy
import json
import ssl
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, Envelope, Session


def record(path: str, fields: dict[str, Any]) -> None:
    with open(path, "a", encoding="utf-8") as file:
        file.write(json.dumps({**fields, "received": int(time.time())}) + "\n")


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        record("webhook.jsonl", json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(204)
        self.end_headers()


class Mailbox:
    async def handle_DATA(self, _server: SMTP, _session: Session, envelope: Envelope) -> str:
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        fields = {
            "id": message["Message-ID"].strip("<>").split("@")[0],
            "event": message["X-Photon-Event"],
            "kind": message["X-Photon-Kind"],
            "text": message.get_content(),
        }
        record("mail.jsonl", fields)
        return "250 OK"


def main() -> None:
    address, certificate, key = sys.argv[1:]
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    Controller(
        Mailbox(), address, 2525, server_hostname="mail.test", ready_timeout=60, tls_context=tls, require_starttls=True
    ).start()
    ThreadingHTTPServer((address, 8025), Webhook).serve_forever()


if __name__ == "__main__":
    main()
