"""Mail relays on loopback that require a qualified EHLO name and the usual headers.

Usage: relays.py CERTIFICATE KEY. Port 25 has no TLS. After STARTTLS, port 587 offers only AUTH LOGIN, and 588 only PLAIN.
"""

import email
import signal
import ssl
import sys

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, Envelope, Session
from receivers import record
from strict_receivers import is_known


class Relay:
    async def handle_DATA(self, _server: SMTP, session: Session, envelope: Envelope) -> str:
        if "." not in session.host_name or session.host_name.startswith("["):
            return "504 the EHLO name is not fully qualified"
        message = email.message_from_bytes(envelope.content)
        for header in ["Date", "From", "To", "Subject", "Message-ID", "MIME-Version"]:
            if header not in message:
                return f"550 {header} is missing"
        record("mail.jsonl", {"hello": session.host_name})
        return "250 OK"


def main() -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*sys.argv[1:])
    options = {"server_hostname": "mail.test", "ready_timeout": 60}
    Controller(Relay(), "127.0.0.1", 25, **options).start()
    options |= {"tls_context": tls, "require_starttls": True, "auth_required": True, "auth_callback": is_known}
    for port, excluded in [(587, "PLAIN"), (588, "LOGIN")]:
        Controller(Relay(), "127.0.0.1", port, auth_exclude_mechanism=[excluded], **options).start()
    signal.pause()


if __name__ == "__main__":
    main()
