"""Compares the lists in the current folder, and each version of each object, with those of a release."""

import hashlib
import json
import pathlib
import subprocess
import sys

STATUS = {"state", "reason", "state_since_unix_ms", "realized_generation", "status"}
# The queues of notification channels and S3 webhooks.
STATUS |= {"pending", "pending_events", "oldest_event_unix_ms", "error"}
# A namespace's history expires.
STATUS |= {"history_bytes", "oldest_revision"}
# A restore that brings back disks rewrites the records of their instances and volumes.
COUNTERS = {"version", "generation", "updated_unix_ms"}

released = pathlib.Path(sys.argv[1])
has_restored_disks = "--restored-disks" in sys.argv
for file in released.glob("*.json"):
    found = json.loads(pathlib.Path(file.name).read_text())
    for then, now in zip(json.loads(file.read_text()), found, strict=True):
        if then.get("hardware"):
            # Instances from before this field have its default.
            then["hardware"].setdefault("os", "OTHER")
        if then.get("site"):
            # An older site leaves its settings to its listeners.
            then["site"] = {"settings": None, "policies": [], "redirect_prefix": "", "previous_addresses": []} | then["site"]
        # These fields are also printed under their current names.
        if "machine" in (then.get("binding") or {}):
            then["binding"].setdefault("node", then["binding"]["machine"])
        for role in then.get("roles") or []:
            role.setdefault("project_id", role["project"])
        for name in then.keys() - STATUS:
            may_rise = has_restored_disks and file.name.startswith("vm") and name in COUNTERS
            # A restored namespace continues at a later revision.
            may_rise |= has_restored_disks and file.name == "db.json" and name == "revision"
            # The upgrade stores the owner in the record of an instance's port.
            may_rise |= file.name == "net-port.json" and name == "version" and bool(now["owner"])
            is_intact = now[name] >= then[name] if may_rise else now[name] == then[name]
            assert is_intact, (file.name, name, then[name], now[name])

access = json.loads(pathlib.Path("access.json").read_text())
curl = ["curl", "--noproxy", "*", "-sSf", "--aws-sigv4", "aws:amz:us-east-1:s3"]
curl += ["--user", f"{access['access_key']}:{access['secret_key']}", "-H", f"x-amz-content-sha256: {hashlib.sha256().hexdigest()}"]
for line in (released / "objects.txt").read_text().splitlines():
    key, version, digest = line.split()
    data = subprocess.check_output([*curl, f"http://127.0.0.1:9000/kept/{key}?versionId={version}"])
    assert hashlib.sha256(data).hexdigest() == digest, line
