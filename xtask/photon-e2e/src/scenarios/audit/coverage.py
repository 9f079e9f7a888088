"""Calls every RPC and changing route of a local cloud, and compares the audit log with the calls.

Usage: coverage.py PKI_DIR REMOTE_ADDRESS

RPCs come from the OpenAPI documents, and the other routes from the adapters' source, so new ones are included.
"""

import hashlib
import hmac
import http.client
import json
import re
import ssl
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "http_api"))
import examples

ROOT = Path(__file__).resolve().parents[5]
OCTAVIA, NEUTRON, EC2, ETCD = 9876, 9696, 8773, 2379
READS = re.compile(
    "(Get|List|Describe|Watch|Read|Find|Check|Export)([A-Z].*)?|AwaitVersion|Diagnose|Examine|HearMachine|Identify"
    "|InspectNode|Members|ProbeOverlay|Resolve(Members|Ports)|SaveSnapshot|StateHash|Status|Trace|Why"
)
DATA_PATHS = re.compile(r".*\.(KvCas|KvRaw)/.*")
# Only a denial of these is recorded.
BULK = {"Import", "PreserveVersion", "RestoreVersion", "WriteData"}
# `secret_kind` holds the name of a kind, such as `gossip-key`.
SECRET_FIELDS = re.compile("(?!secret_kind$).*(secret|pass(word|phrase)|private_key|user_data).*|url|key")
UUID = "0190a3c2-7b1e-7c3d-8e4f-5a6b7c8d9e0f"
problems = []


def entries(**query):
    body = json.dumps({"page_size": 2000, **query})
    return json.load(examples.request("photon", "/photon.cloud.v1.Audit/ListAuditEntries", body))["entries"]


def observe(call):
    """Returns the result of `call`, and the entries since its start."""
    since_unix_ms = time.time_ns() // 1_000_000
    known = {entry["id"] for entry in entries(since_unix_ms=since_unix_ms)}
    result = call()
    return result, [entry for entry in entries(since_unix_ms=since_unix_ms) if entry["id"] not in known]


def expect(what, found, count=1, resource="", **fields):
    matches = [entry for entry in found if fields.items() <= entry.items() and resource in entry["resource"]]
    if len(matches) != count:
        problems.append(f"{what}: expected {count} with {fields} {resource}, found {found}")


def outcome_of(status, code=""):
    if status in (401, 403):
        return "denied"
    if code in ("unknown", "canceled", "deadline_exceeded"):
        return "unknown"
    if code in ("unavailable", "internal", "data_loss") or (status >= 500 and not code):
        return "failed"
    return "refused" if status >= 400 or code else "ok"


def secrets_in(value, name=""):
    if isinstance(value, dict):
        return [secret for field, inner in value.items() for secret in secrets_in(inner, field)]
    return [value] if isinstance(value, str) and len(value) > 8 and SECRET_FIELDS.fullmatch(name) else []


def send_without_rights(call):
    connection = http.client.HTTPSConnection("127.0.0.1", examples.PORTS[call.service], context=examples.TLS)
    # Only the console may name another address.
    connection.request("POST", call.path, "{}", {"Authorization": "Bearer no", "photon-forwarded-for": "203.0.113.9"})
    return connection.getresponse().status


def check_rpcs():
    changes = 0
    for call in examples.ordered_calls():
        content = call.operation["requestBody"]["content"]
        messages = [content["application/json"]["example"]]
        if "example" in content.get("application/x-ndjson", {}):
            messages = [json.loads(line) for line in content["application/x-ndjson"]["example"].splitlines()]
        if call.name == "CreateSession":
            messages[0]["is_read_only"] = False
        is_change = not READS.fullmatch(call.name) and not DATA_PATHS.fullmatch(call.path)
        changes += is_change
        service = call.service.replace("photon", "photon-join")
        common = {"service": service, "action": call.name, "api": "json", "address": "127.0.0.1"}
        _, found = observe(lambda: send_without_rights(call))
        expect(call.path, found, int(is_change), user="", outcome="denied", **common)
        result, found = observe(lambda: examples.send(call.service, call.path, messages))
        if not is_change or call.name in BULK:
            expect(call.path, found, 0, **common)
            continue
        name = messages[0].get("name") or messages[0].get("spec", {}).get("name") or ""
        outcome = outcome_of(result.status, result.code)
        is_read = outcome == "ok" and not call.operation.get("x-grpc-only")
        user = messages[0]["user"] if call.name == "LogIn" else "admin"
        expect(call.path, found, user=user, outcome=outcome, resource=name if is_read else "", **common)
        if call.name == "AddSecondary":
            # This `key` is the name of a TSIG key, which is public.
            expect(call.path, found, resource=f"key={messages[0].pop('key')}", **common)
        problems.extend(f"{call.path} logs {secret}" for secret in secrets_in(messages[0]) if secret in str(found))
    return changes


def send_http(port, method, path, body="{}", headers=None):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request(method, path, body, {"X-Auth-Token": examples.TOKEN} if headers is None else headers)
    return connection.getresponse()


def find_in_source(pattern, *files):
    found = {name for file in files for path in ROOT.glob(file) for name in re.findall(pattern, path.read_text())}
    assert found, (pattern, files)
    return sorted(found)


def openstack_paths():
    octavia = "fiberlb/fiberlb-server/src/api/octavia"
    neutron = "prismnet/prismnet-server/src/api/neutron"
    for path in find_in_source(r'lbaas\("(.+?)"\)', f"{octavia}.rs"):
        yield "octavia", OCTAVIA, f"/v2/lbaas/{path}"
    for path in find_in_source(r'under_base\("(.+?)"\)', f"{octavia}/secrets.rs"):
        yield "octavia", OCTAVIA, f"/key-manager/v1/{path}"
    for path in find_in_source(r'full_path\("(.+?)"\)', f"{neutron}.rs"):
        yield "neutron", NEUTRON, f"/v2.0/{path}"
    for plural in find_in_source(r'const PLURAL: [^=;]+= "(\w+)"', f"{neutron}/*.rs"):
        for suffix in ["", "/{id}", "/{id}/tags", "/{id}/tags/{tag}"]:
            yield "neutron", NEUTRON, f"/v2.0/{plural.replace('_', '-')}{suffix}"


def check_openstack():
    routes = 0
    for api, port, template in openstack_paths():
        path = re.sub(r"\{\w+\}", UUID, template)
        allowed = send_http(port, "OPTIONS", path).getheader("Allow", "")
        for method in sorted(set(allowed.split(",")) - {"", "GET", "HEAD"}):
            routes += 1
            common = {"api": api, "action": method, "resource": f"path={path}", "address": "127.0.0.1"}
            status, found = observe(lambda: send_http(port, method, path).status)
            expect(f"{method} {path}", found, user="admin", outcome=outcome_of(status), code=str(status), **common)
            _, found = observe(lambda: send_http(port, method, path, headers={}).status)
            expect(f"{method} {path}", found, user="", outcome="denied", **common)
    network = json.dumps({"network": {"name": "by-neutron"}})
    created, found = observe(lambda: json.load(send_http(NEUTRON, "POST", "/v2.0/networks", network))["network"])
    expect("network", found, outcome="ok", project_name="default", resource=f"name=by-neutron id={created['id']}")
    _, found = observe(lambda: send_http(NEUTRON, "GET", "/v2.0/networks").status)
    expect("a list", found, 0, api="neutron")
    for password, count in [(examples.TOKEN, 0), ("wrong", 1)]:
        login = json.dumps({"auth": {"identity": {"password": {"user": {"password": password}}}}})
        _, found = observe(lambda: send_http(OCTAVIA, "POST", "/v3/auth/tokens", login, {}).status)
        expect("a login", found, count, api="octavia")
    return routes


def send_ec2(query, key_id, secret):
    """Sends a signed GET request, with which EC2 also makes changes. The query must be sorted."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{now[:8]}/us-east-1/ec2/aws4_request"
    empty = hashlib.sha256(b"").hexdigest()
    canonical = f"GET\n/\n{query}\nhost:127.0.0.1:{EC2}\nx-amz-date:{now}\n\nhost;x-amz-date\n{empty}"
    key = f"AWS4{secret}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    signature = f"AWS4-HMAC-SHA256 Credential={key_id}/{scope}, SignedHeaders=host;x-amz-date, Signature={key.hex()}"
    return send_http(EC2, "GET", f"/?{query}", None, {"Authorization": signature, "X-Amz-Date": now}).status


def check_ec2(key):
    changes = 0
    for action in find_in_source(r'"(\w+)" => \w+::', "plasmavmc/plasmavmc-server/src/api/ec2.rs"):
        count = int(not action.startswith(("Describe", "Get")))
        changes += count
        query = f"Action={action}&KeyName=laptop"
        common = {"api": "ec2", "action": action, "resource": "KeyName=laptop"}
        status, found = observe(lambda: send_ec2(query, key["access_key"], key["secret_key"]))
        expect(action, found, count, user=key["access_key"], project_name="default", outcome=outcome_of(status), **common)
        _, found = observe(lambda: send_ec2(query, key["access_key"], "wrong"))
        expect(action, found, count, user="", outcome="denied", **common)
    return changes


def check_etcd():
    tls = ssl.create_default_context(cafile=examples.PKI / "ca.crt")
    tls.load_cert_chain(examples.PKI / "photon-admin.crt", examples.PKI / "photon-admin.key")

    def send(path, message):
        connection = http.client.HTTPSConnection("127.0.0.1", ETCD, context=tls, timeout=60)
        connection.request("POST", f"/v3/{path}", json.dumps(message))
        assert connection.getresponse().status == 200, path

    _, found = observe(lambda: send("auth/user/add", {"name": "app", "password": "correct horse"}))
    expect("etcd's UserAdd", found, action="UserAdd", outcome="ok", resource="name=app")
    problems.extend(["etcd's password is logged"] if "horse" in str(found) else [])
    for path, message in [("kv/put", {"key": "YQ=="}), ("maintenance/alarm", {})]:
        expect(path, observe(lambda: send(path, message))[1], 0, service="chainfire")


def main():
    check_etcd()
    actions = check_ec2(json.loads(Path("key.json").read_text()))
    routes = check_openstack()
    rpcs = check_rpcs()
    if problems:
        sys.exit("\n".join(problems))
    assert rpcs > 150 and routes > 70 and actions > 15, (rpcs, routes, actions)
    print(f"recorded: {rpcs} RPCs, {routes} OpenStack routes, {actions} EC2 actions")


if __name__ == "__main__":
    main()
