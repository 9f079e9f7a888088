#!/usr/bin/env python3
"""Sets an A record through FlashDNS's JSON API, and creates its zone if needed."""

import argparse
import json
import ssl
import sys
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen


class ApiError(Exception):
    def __init__(self, body):
        super().__init__(f"{body['code']}: {body['message']}")
        self.code = body["code"]


def call(args, method, body):
    token = args.token_file.read_text().strip()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    request = Request(f"{args.endpoint}/photon.flashdns.v1.{method}", json.dumps(body).encode(), headers)
    tls = ssl.create_default_context(cafile=args.ca)
    try:
        with urlopen(request, context=tls, timeout=60) as response:
            return json.load(response)
    except HTTPError as error:
        raise ApiError(json.load(error)) from error


def publish(args):
    try:
        call(args, "Zones/CreateZone", {"name": args.zone})
    except ApiError as error:
        if error.code != "already_exists":
            raise
    change = {"name": args.name, "type": "A", "data": [args.address]}
    response = call(args, "RecordSets/ChangeRecordSets", {"zone": args.zone, "changes": [change]})
    print(f"{args.zone} is at serial {response['serial']}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--endpoint", default="https://127.0.0.1:7201")
    parser.add_argument("--ca", required=True)
    parser.add_argument("--token-file", required=True, type=Path)
    parser.add_argument("zone")
    parser.add_argument("name")
    parser.add_argument("address")
    try:
        publish(parser.parse_args())
    except (ApiError, OSError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
