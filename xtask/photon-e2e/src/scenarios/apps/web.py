"""POST /N commits row N, GET /rows lists the rows, and GET / has the release. `web.py migrate` runs $MIGRATION."""

import http.server
import os
import signal
import sys
from pathlib import Path

import psycopg2

PASSWORD = Path("/run/secrets/password").read_text()


def execute(statement: str) -> str:
    connection = psycopg2.connect(host="db", user="postgres", password=PASSWORD, connect_timeout=20)
    try:
        with connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return "".join(f"{row[0]}\n" for row in cursor) if cursor.description else ""
    finally:
        connection.close()


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, statement: str) -> None:
        try:
            status, text = 200, execute(statement)
        except psycopg2.Error as error:
            status, text = 500, str(error)
            # Like a careless application, this logs its password.
            print(f"{error.pgerror} with {PASSWORD}", flush=True)
        self.send_response(status)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self) -> None:
        release = f"select 'release {os.environ['RELEASE']}' from (select count(*) from orders) as counted"
        self.answer("select id from orders" if self.path == "/rows" else release)

    def do_POST(self) -> None:
        self.answer(f"insert into orders values ({int(self.path[1:])}) returning id")

    def log_message(self, *_: object) -> None:
        pass


if sys.argv[1:] == ["migrate"]:
    execute(os.environ["MIGRATION"])
    with open("/app/migrations.log", "a") as log:
        print(os.environ["RELEASE"], file=log)
else:
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
