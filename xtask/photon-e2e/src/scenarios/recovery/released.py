"""Compares the lists in the current folder, and each version of each object, with those of a release."""

import hashlib
import json
import pathlib
import subprocess
import sys

STATUS = {"state", "reason", "state_since_unix_ms", "realized_generation", "status"}

released = pathlib.Path(sys.argv[1])
for file in released.glob("*.json"):
    found = json.loads(pathlib.Path(file.name).read_text())
    for then, now in zip(json.loads(file.read_text()), found, strict=True):
        if then.get("hardware"):
            # Instances from before this field have its default.
            then["hardware"].setdefault("os", "OTHER")
        for name in then.keys() - STATUS:
            assert then[name] == now[name], (file.name, name, then[name], now[name])

access = json.loads(pathlib.Path("access.json").read_text())
curl = ["curl", "--noproxy", "*", "-sSf", "--aws-sigv4", "aws:amz:us-east-1:s3"]
curl += ["--user", f"{access['access_key']}:{access['secret_key']}", "-H", f"x-amz-content-sha256: {hashlib.sha256().hexdigest()}"]
for line in (released / "objects.txt").read_text().splitlines():
    key, version, digest = line.split()
    data = subprocess.check_output([*curl, f"http://127.0.0.1:9000/kept/{key}?versionId={version}"])
    assert hashlib.sha256(data).hexdigest() == digest, line
