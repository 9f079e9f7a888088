"""Requests URLs until the file `enough` exists, on new connections and on one per URL that stays open."""

import http.client
import os
import sys
import time
from urllib.parse import urlsplit

TIMEOUT_S = 10


def connect(url: str) -> http.client.HTTPConnection:
    return http.client.HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_S)


def fetch(connection: http.client.HTTPConnection, url: str) -> None:
    """The server may end a connection in its response, after which the next request opens another."""
    connection.request("GET", urlsplit(url).path)
    response = connection.getresponse()
    response.read()
    if response.status != 200:
        raise http.client.HTTPException(f"status {response.status}")


def main() -> int:
    kept = {url: connect(url) for url in sys.argv[1:]}
    count = 0
    failures = 0
    longest_s = 0.0
    while not os.path.exists("enough"):
        for url, open_connection in kept.items():
            new_connection = connect(url)
            for kind, connection in [("open", open_connection), ("new", new_connection)]:
                started = time.monotonic()
                try:
                    fetch(connection, url)
                except (OSError, http.client.HTTPException) as error:
                    print(f"{time.strftime('%T')} {url} on an {kind} connection: {error!r}", flush=True)
                    connection.close()
                    failures += 1
                count += 1
                longest_s = max(longest_s, time.monotonic() - started)
            new_connection.close()
        time.sleep(0.2)
    print(f"{failures} of {count} requests failed, and the slowest took {longest_s:.1f} s")
    return int(failures > 0 or count == 0)


if __name__ == "__main__":
    sys.exit(main())
