"""An application and a forward auth server for the access scenarios.

Usage: access_servers.py member|auth PORT

The member serves every path, and appends each request to member.log. The auth server admits the cookie
session=good, and redirects other clients to a login page.
"""

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self, status, text, headers=()):
        self.send_response(status)
        for name, value in [*headers, ("Content-Length", len(text))]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


class Member(Handler):
    def do_GET(self):
        users = [value for name, value in self.headers.items() if name.lower().replace("_", "-") == "remote-user"]
        line = f"served {self.path} user={','.join(users)};"
        with open("member.log", "a") as log:
            print(line, file=log)
        self.respond(200, line)

    def do_POST(self):
        if "Content-Length" in self.headers:
            self.rfile.read(int(self.headers["Content-Length"]))
        else:
            while size := int(self.rfile.readline(), 16):
                self.rfile.read(size + 2)
            self.rfile.readline()
        self.do_GET()


class Auth(Handler):
    def do_GET(self):
        method, scheme, host, uri = (self.headers[f"X-Forwarded-{name}"] for name in ("Method", "Proto", "Host", "Uri"))
        if self.path == "/verify" and self.headers["Cookie"] == "session=good":
            self.respond(200, "", [("Remote-User", "ada"), ("Set-Cookie", "session=renewed")])
        else:
            location = f"https://login.example/?{method}={scheme}://{host}{uri}"
            self.respond(302, "log in" * 15_000, [("Location", location), ("Set-Cookie", "state=1")])


ThreadingHTTPServer(("", int(sys.argv[2])), {"member": Member, "auth": Auth}[sys.argv[1]]).serve_forever()
