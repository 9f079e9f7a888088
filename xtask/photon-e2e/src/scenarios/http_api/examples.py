"""Checks the OpenAPI documents of a local cloud against its services.

Usage: examples.py PKI_DIR REMOTE_ADDRESS

Each call's example is sent once without each required field, and then whole. The examples describe one set of
resources, so most of them succeed if the creations come first and the deletions last.
"""

import base64
import copy
import hashlib
import http.client
import json
import re
import ssl
import sys
from pathlib import Path
from typing import NamedTuple, Sequence

PORTS = {
    "photon": 7206,
    "flaredb": 7001,
    "chainfire": 7401,
    "flashdns": 7201,
    "lightningstor": 7202,
    "prismnet": 7204,
    "fiberlb": 7203,
    "plasmavmc": 7205,
}
# Other examples depend on these calls, in this order.
FIRST = """
    CreateProject PutBackupTarget CreateNamespace CreateZone ChangeRecordSets CreateNetwork CreateSubnet
    CreatePort CreateLoadBalancer CreatePool CreateListener WriteData ImportImage ImportKeyPair CreateVolume
    CreateInstance CreateSnapshot SetProjectBudget CreateProjectNamespace CreateSite UpdateSite
""".split()
TEARDOWN = re.compile("Delete|Remove|Revoke|Detach|Disconnect|Disable|Unplug")
# The examples that are invalid here, with the reason. A record's placeholder stands for bytes from a backup.
INVALID = {
    "CreateJoinToken": "single-node cloud",
    "RestoreBucket": "the stored record cannot be read",
    "RestoreVersion": "expected the record of an object version",
    "PreserveVersion": "expected the record of an object version",
}
ENDLESS = {"Watch"}
# The services whose errors have another form than `photon.advice.v1.ErrorDetail`.
OWN_ERRORS = {"flaredb", "chainfire"}

PKI = Path(sys.argv[1])
REMOTE = sys.argv[2]
TLS = ssl.create_default_context(cafile=PKI / "ca.crt")
TOKEN = (PKI / "admin.token").read_text().strip()


class Outcome(NamedTuple):
    status: int
    code: str = ""
    message: str = ""
    details: Sequence[dict] = ()


class Call(NamedTuple):
    service: str
    path: str
    operation: dict
    schemas: dict

    @property
    def name(self):
        return self.path.rsplit("/", 1)[1]


def request(service, path, body=None, content_type="application/json"):
    connection = http.client.HTTPSConnection("127.0.0.1", PORTS[service], context=TLS, timeout=60)
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": content_type}
    connection.request("GET" if body is None else "POST", path, body, headers)
    return connection.getresponse()


def send(service, path, messages):
    """Returns the outcome of a call. A stream that fails has status 200 and the code of its last line."""
    body = "\n".join(json.dumps(message) for message in messages)
    body = re.sub(r"\w+\.example\.net", REMOTE, body)
    content_type = "application/x-ndjson" if len(messages) > 1 else "application/json"
    with request(service, path, body, content_type) as response:
        if response.status != 200:
            return Outcome(response.status, **json.load(response))
        if response.getheader("Content-Type") == "application/json" or path.rsplit("/", 1)[1] in ENDLESS:
            return Outcome(200)
        lines = response.read().splitlines() or ["{}"]
        return Outcome(200, **json.loads(lines[-1]).get("error", {}))


def required_fields(schemas, schema, value, path=()):
    """Yields the path of each required field in `value`."""
    if "$ref" in schema:
        schema = schemas[schema["$ref"].rsplit("/", 1)[1]]
    for name in schema.get("required", []):
        yield (*path, name)
    if "items" in schema and value:
        yield from required_fields(schemas, schema["items"], value[0], (*path, 0))
    for name, field in schema.get("properties", {}).items():
        if name in value:
            yield from required_fields(schemas, field, value[name], (*path, name))


def without(message, path):
    message = copy.deepcopy(message)
    parent = message
    for step in path[:-1]:
        parent = parent[step]
    del parent[path[-1]]
    return message


def names_field(outcome: Outcome) -> bool:
    return any(detail["debug"].get("field") for detail in outcome.details)


def check_call(call, totals):
    """Yields the differences between a call and its documentation."""
    content = call.operation["requestBody"]["content"]
    example = content["application/json"]["example"]
    if call.operation.get("x-grpc-only"):
        outcome = send(call.service, call.path, [example])
        if "need gRPC" not in outcome.message:
            yield f"is marked as gRPC only, but returned {outcome}"
        return

    fields = required_fields(call.schemas, content["application/json"]["schema"], example)
    refusals = {field: send(call.service, call.path, [without(example, field)]) for field in fields}
    messages = [example]
    if "application/x-ndjson" in content:
        messages = [json.loads(line) for line in content["application/x-ndjson"]["example"].splitlines()]
    outcome = send(call.service, call.path, messages)

    is_expected = call.name in INVALID and INVALID[call.name] in outcome.message
    if outcome.status == 500 or (outcome.code == "invalid_argument" and not is_expected):
        yield f"refused its example: {outcome}"
    for field, refusal in refusals.items():
        # A refusal that the whole example gets too has another cause than the missing field.
        if refusal.status not in (400, 404, 409) or refusal == outcome:
            yield f"without {field}: {refusal}; with it: {outcome}"
        elif refusal.code == "invalid_argument" and call.service not in OWN_ERRORS and not names_field(refusal):
            yield f"without {field}, its error names no field: {refusal}"
    totals["examples"] += 1
    totals["successful examples"] += outcome == Outcome(200)
    totals["refused omissions"] += len(refusals)


def ordered_calls():
    calls = []
    for service in PORTS:
        document = json.load(request(service, "/openapi.json"))
        schemas = document["components"]["schemas"]
        calls += [Call(service, path, item["post"], schemas) for path, item in document["paths"].items()]
    first = [call for name in FIRST for call in calls if call.name == name]
    teardown = [call for call in calls if TEARDOWN.match(call.name)]
    others = [call for call in calls if call.name not in FIRST and not TEARDOWN.match(call.name)]
    return first + others + teardown[::-1]


def encode(data):
    return base64.b64encode(data).decode()


def check_refused_streams():
    """Yields the streaming calls that do not report a refusal in their status."""
    broken = {"name": "broken.example", "zone_file": encode(b"www A nonsense\n")}
    no_primary = {"name": "broken.example", "primary": REMOTE}
    no_target = {"instance": "streams", "target": "absent"}
    instance = {"name": "streams", "image": "upload", "has_no_interface": True, "stays_off": True}
    created = send("plasmavmc", "/photon.plasmavmc.v1.Instances/CreateInstance", [instance])
    assert created == Outcome(200), created
    for service, call, message, expected in [
        ("flashdns", "Zones/ImportZoneFile", broken, "nonsense"),
        ("flashdns", "Zones/ImportZoneTransfer", no_primary, "AXFR"),
        ("plasmavmc", "Transfers/CreateBackup", no_target, "absent"),
    ]:
        outcome = send(service, f"/photon.{service}.v1.{call}", [message])
        if outcome.status not in (400, 404) or expected not in outcome.message:
            yield f"{call} {message}: {outcome}"


def check_upload():
    """Yields the faults of an image upload. A broken upload must not leave an image."""
    images = "/photon.plasmavmc.v1.Images"
    chunks = [bytes([number]) * (1 << 20) for number in range(1, 9)]
    messages = [{"spec": {"name": "upload"}}] + [{"data": encode(chunk)} for chunk in chunks]
    body = "\n".join(json.dumps(message) for message in messages)
    for fault, broken in [("a truncated line", body[:-10]), ("an unknown field", body + '{"dtaa": ""}')]:
        status = request("plasmavmc", f"{images}/ImportImage", broken).status
        image = send("plasmavmc", f"{images}/GetImage", [{"image": "upload"}])
        if (status, image.status) != (400, 404):
            yield f"an upload with {fault} returned {status}, and its image {image}"
    image = json.load(request("plasmavmc", f"{images}/ImportImage", body))
    if image.get("sha256") != hashlib.sha256(b"".join(chunks)).hexdigest():
        yield f"the upload returned {image}"


def main():
    problems = [*check_upload(), *check_refused_streams()]
    totals = {"examples": 0, "successful examples": 0, "refused omissions": 0}
    for call in ordered_calls():
        problems += [f"{call.path} {problem}" for problem in check_call(call, totals)]
    if problems:
        sys.exit("\n".join(problems))
    print(", ".join(f"{count} {name}" for name, count in totals.items()))


if __name__ == "__main__":
    main()
