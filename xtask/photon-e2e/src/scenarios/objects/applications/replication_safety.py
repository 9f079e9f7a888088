"""Replication keeps the target's objects through restores and data loss, rests in a cycle, and is not held up by large objects."""

import os
import re
import signal
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from harness import MIB, MINIO, Key, client, equal, kill, multipart, new_key, outcome, photon, photon_json, start_cloud, start_minio, wait_for


def replicate(bucket: str, target: str, key: Key) -> None:
    Path("secret").write_text(key["secret_key"])
    photon(f"storage replication set {bucket} s3://{target} --endpoint {key['endpoint']} --access-key {key['access_key']} --secret-key-file secret")


def status(bucket: str) -> Any:
    return photon_json(f"storage replication status {bucket}")[0]


def wait_in_sync(*buckets: str) -> None:
    for bucket in buckets:
        wait_for(f"{bucket} to be in sync", lambda: status(bucket)["state"] == "in sync")


def doctor() -> str:
    return subprocess.run([os.environ["PHOTON"], "doctor"], capture_output=True, text=True, check=False).stdout


def contents(s3: Any, bucket: str) -> dict[str, bytes]:
    keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


class SlowTarget(BaseHTTPRequestHandler):
    """Has every object in another version, and does not finish uploads under base/ until it is released."""

    requests: list[str] = []
    released = threading.Event()

    def respond(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.requests.append(f"{self.command} {self.path}")
        if self.command == "PUT" and "/base/" in self.path:
            self.released.wait()
        body = b"<ListBucketResult></ListBucketResult>" if self.command == "GET" else b""
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_DELETE = respond


def large_objects_delay_no_others(s3: Any) -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), SlowTarget)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    s3.create_bucket(Bucket="database")
    replicate("database", "slow", MINIO | {"endpoint": f"http://127.0.0.1:{server.server_port}"})
    s3.put_object(Bucket="database", Key="base/0", Body=bytes(17 * MIB))
    wait_for("the first upload", lambda: "PUT /slow/base/0" in SlowTarget.requests)
    for number in range(1, 10):
        s3.copy_object(Bucket="database", Key=f"base/{number}", CopySource="database/base/0")
    wait_for("a full lane", lambda: len({line for line in SlowTarget.requests if line.startswith("PUT")}) == 8)
    s3.put_object(Bucket="database", Key="wal", Body=b"commit")
    wait_for("the small object", lambda: "PUT /slow/wal" in SlowTarget.requests)
    s3.delete_object(Bucket="database", Key="wal")
    wait_for("the deletion", lambda: "DELETE /slow/wal" in SlowTarget.requests)
    equal(status("database")["state"], "copying")
    SlowTarget.released.set()
    wait_in_sync("database")

    server.shutdown()
    server.server_close()
    s3.put_object(Bucket="database", Key="wal")
    wait_for("the problem", lambda: "replication of database is failing" in doctor())
    photon("storage replication remove database")


def changes_do_not_return(s3: Any, key: Key, ring: list[str]) -> None:
    for bucket in ring:
        s3.create_bucket(Bucket=bucket)
        photon(f"storage bucket versioning {bucket} on")
    for bucket, target in zip(ring, ring[1:] + ring):
        replicate(bucket, target, key)
    wait_in_sync(*ring)
    for number in range(300):
        s3.put_object(Bucket=ring[0], Key="hot", Body=str(number))
    multipart(s3, ring[0], "hot", [b"last"])
    wait_in_sync(*ring, *ring)
    equal(contents(s3, ring[-1]), {"hot": b"last"})
    equal(len(s3.list_object_versions(Bucket=ring[0])["Versions"]), 301)
    s3.delete_object(Bucket=ring[1], Key="hot")
    wait_in_sync(*ring, *ring)
    for bucket in ring:
        equal(len(s3.list_object_versions(Bucket=bucket)["DeleteMarkers"]), 1, bucket)
        photon(f"storage replication remove {bucket}")


def restore_pauses(s3: Any, minio: Any, minio_process: subprocess.Popen[bytes]) -> None:
    Path("passphrase").write_text("correct horse")
    os.environ["PHOTON_PASSPHRASE_FILE"] = "passphrase"
    for name in ["changed", "deleted", "kept", "recreated"]:
        s3.put_object(Bucket="work", Key=name, Body=b"old")
    wait_in_sync("work")
    # The backup has a pending deletion, and an active target.
    minio_process.send_signal(signal.SIGSTOP)
    s3.delete_object(Bucket="work", Key="recreated")
    backup = photon_json("backup create backups --data cloud")["location"]
    minio_process.send_signal(signal.SIGCONT)
    s3.delete_object(Bucket="work", Key="deleted")
    for name in ["changed", "recreated"]:
        s3.put_object(Bucket="work", Key=name, Body=b"new")
    wait_in_sync("work")

    photon(f"restore {backup} --data cloud --yes")
    wait_for("the restored bucket", lambda: outcome(s3.delete_object, Bucket="work", Key="kept") == "ok")
    replicate("work", "offsite", MINIO)
    wait_for("the problem", lambda: "replication is paused for work" in doctor())
    equal(status("work")["state"], "paused")
    equal(contents(minio, "offsite"), {"changed": b"new", "kept": b"old", "recreated": b"new"})
    photon("storage replication resume --all")
    wait_in_sync("work")
    equal(contents(minio, "offsite"), {"changed": b"old", "deleted": b"old", "recreated": b"new"})
    wait_for("the problem to end", lambda: "replication is paused" not in doctor())
    photon("storage replication pause work")
    equal(status("work")["state"], "paused")
    photon("storage replication resume work")


def last_copies_stay(s3: Any, minio: Any, cloud: subprocess.Popen[bytes]) -> None:
    data = os.urandom(100_000)
    photon("storage bucket versioning work on")
    s3.put_object(Bucket="work", Key="lost", Body=data)
    version = s3.put_object(Bucket="work", Key="changed", Body=data)["VersionId"]
    wait_in_sync("work")
    kill(cloud)
    for extent in Path("cloud").rglob("*.extent"):
        extent.unlink()
    start_cloud()

    for _ in range(2):
        s3.delete_object(Bucket="work", Key="lost")
        wait_in_sync("work")
    s3.delete_object(Bucket="work", Key="changed", VersionId=version)
    wait_for("the refusal to overwrite", lambda: "only copy" in status("work")["error"])
    equal(status("work")["retained_objects"], 2)
    for name in ["lost", "changed"]:
        assert contents(minio, "offsite")[name] == data, name
        s3.put_object(Bucket="work", Key=name, Body=data)
    wait_in_sync("work")
    equal(status("work")["retained_objects"], 0)
    s3.delete_object(Bucket="work", Key="lost")
    wait_in_sync("work")
    assert "lost" not in contents(minio, "offsite")

    for extent in Path("cloud").rglob("*.extent"):
        with extent.open("r+b") as file:
            for match in re.finditer(re.escape(data[100:132]), file.read()):
                file.seek(match.start())
                file.write(bytes(32))
    assert outcome(contents, s3=s3, bucket="work") != "ok"
    s3.delete_object(Bucket="work", Key="changed")
    wait_in_sync("work")
    assert contents(minio, "offsite")["changed"] == data


def main() -> None:
    cloud = start_cloud()
    minio_process = start_minio()
    key = new_key()
    s3 = client(key)
    minio = client(MINIO)
    large_objects_delay_no_others(s3)
    changes_do_not_return(s3, key, ["north", "south"])
    changes_do_not_return(s3, key, ["one", "two", "three"])
    s3.create_bucket(Bucket="work")
    minio.create_bucket(Bucket="offsite")
    replicate("work", "offsite", MINIO)
    restore_pauses(s3, minio, minio_process)
    last_copies_stay(s3, minio, cloud)


if __name__ == "__main__":
    main()
