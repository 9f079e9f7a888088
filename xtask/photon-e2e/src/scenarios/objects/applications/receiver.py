"""A webhook receiver that appends each request to a file before it acknowledges it.

Usage: receiver.py ADDRESS PORT FILE

The path selects the response: /hang never answers, /redirect/PORT redirects to that port on loopback, and any other
succeeds, unless the event's key starts with "poison".
"""

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

address, port, path = sys.argv[1:]
log = open(path, "ab", buffering=0)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        if self.path == "/hang":
            threading.Event().wait()
        is_redirect = self.path.startswith("/redirect/")
        is_poison = json.loads(body)["Records"][0]["s3"]["object"]["key"].startswith("poison")
        if not is_redirect and not is_poison:
            headers = {name.lower(): value for name, value in self.headers.items()}
            log.write(f"\n{json.dumps({'path': self.path, 'headers': headers, 'body': body})}\n".encode())
        self.send_response(307 if is_redirect else 500 if is_poison else 200)
        if is_redirect:
            self.send_header("Location", f"http://127.0.0.1:{self.path.rpartition('/')[2]}/")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_arguments: object) -> None:
        pass


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((address, int(port)), Handler).serve_forever()
