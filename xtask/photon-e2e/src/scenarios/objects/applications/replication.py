"""Replication to MinIO converges although both sides are killed under writes and deletes. Then a bucket is imported from there."""

import hashlib
import os
import random
import threading
from pathlib import Path
from typing import Any

from harness import MIB, MINIO, S3, client, equal, kill, multipart, new_key, outcome, photon, photon_json, start_cloud, start_minio, wait_for

CREDENTIALS = f"--access-key {MINIO['access_key']} --secret-key-file secret"
SET = f"storage replication set --endpoint {MINIO['endpoint']} {CREDENTIALS}"


class Writer(threading.Thread):
    """Overwrites, copies, tags and deletes a few keys."""

    def __init__(self, s3: Any) -> None:
        super().__init__(daemon=True)
        self.s3, self.acknowledged, self.stop = s3, 0, threading.Event()

    def run(self) -> None:
        s3, rng = self.s3, random.Random(Path("seed").read_text())
        while not self.stop.wait(0.01):
            changes: list[tuple[Any, dict[str, object]]] = [
                (s3.put_object, {"Body": rng.randbytes(rng.choice([0, 100, 50_000])), "Metadata": {"n": str(rng.random())}}),
                (s3.copy_object, {"CopySource": f"data/hot/{rng.randrange(60)}"}),
                (s3.put_object_tagging, {"Tagging": {"TagSet": [{"Key": "n", "Value": str(rng.random())}]}}),
                (s3.delete_object, {}),
            ]
            call, arguments = rng.choice(changes)
            self.acknowledged += outcome(call, Bucket="data", Key=f"hot/{rng.randrange(60)}", **arguments) == "ok"

    def proceed(self) -> None:
        goal = self.acknowledged + 80
        wait_for("more writes", lambda: self.acknowledged >= goal)


def contents(s3: Any, bucket: str, prefix: str) -> dict[str, object]:
    found: dict[str, object] = {}
    for key in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix).search("Contents[].Key"):
        got = s3.get_object(Bucket=bucket, Key=key)
        tags = s3.get_object_tagging(Bucket=bucket, Key=key)["TagSet"] if got.get("TagCount") else []
        headers = [got.get(name) for name in ["ETag", "ContentType", "ContentDisposition", "ContentEncoding", "Metadata"]]
        found[key.removeprefix(prefix)] = (hashlib.sha256(got["Body"].read()).hexdigest(), headers, tags)
    return found


def status() -> Any:
    return photon_json("storage replication status data")[0]


def wait_in_sync() -> None:
    wait_for("replication to catch up", lambda: status()["state"] == "in sync")


def compare(s3: Any, minio: Any) -> None:
    wait_in_sync()
    here, there = contents(s3, "data", ""), contents(minio, "offsite", "copy/")
    equal({key: (here.get(key), there.get(key)) for key in here | there if here.get(key) != there.get(key)}, {})


def fill(s3: Any) -> None:
    s3.create_bucket(Bucket="data")
    for number in range(520):  # More than one batch of the initial copy.
        s3.put_object(Bucket="data", Key=f"cold/{number}", Body=str(number))
    s3.put_object(Bucket="data", Key="ü +%?&", Body=b"x", ContentDisposition='attachment; filename="Müller.pdf"', ContentEncoding="gzip", Tagging="a=b+c")
    s3.put_object(Bucket="data", Key="large", Body=os.urandom(17 * MIB), ServerSideEncryption="AES256")
    multipart(s3, "data", "parts", [os.urandom(5 * MIB), b"end"], ContentType="video/mp4", Tagging="a=b")


def special_cases(s3: Any, minio: Any) -> None:
    # Objects that cannot be replicated are reported, and delay no others.
    s3.put_object(Bucket="data", Key="a-secret", SSECustomerAlgorithm="AES256", SSECustomerKey=32 * "k")
    s3.put_object(Bucket="data", Key="b//rejected")
    photon("storage bucket versioning data on")
    version = s3.put_object(Bucket="data", Key="cold/1", Body=b"mistake")["VersionId"]
    wait_for("two failures", lambda: (now := status())["failed_objects"] == now["pending_objects"] == 2)
    assert "SSE-C" in status()["error"], status()
    equal(minio.get_object(Bucket="offsite", Key="copy/cold/1")["Body"].read(), b"mistake")
    s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": "a-secret"}, {"Key": "b//rejected"}, {"Key": "cold/1", "VersionId": version}]})
    compare(s3, minio)

    # Starting over copies only what differs, and deletes nothing that was never here.
    minio.put_object(Bucket="offsite", Key="copy/foreign")
    minio.delete_object(Bucket="offsite", Key="copy/cold/2")
    minio.put_bucket_versioning(Bucket="offsite", VersioningConfiguration={"Status": "Enabled"})
    photon(f"{SET} data s3://offsite/copy --keep-deleted")
    s3.delete_object(Bucket="data", Key="cold/3")
    wait_in_sync()
    equal([entry["Key"] for entry in minio.list_object_versions(Bucket="offsite")["Versions"] if entry["VersionId"] != "null"], ["copy/cold/2"])
    for key in ["foreign", "cold/3"]:
        minio.head_object(Bucket="offsite", Key=f"copy/{key}")
    photon("storage replication remove data")
    equal(photon_json("storage replication status"), [])


def import_keeps_times_and_version_ids(s3: Any, minio: Any) -> None:
    photon(f"storage import --from {MINIO['endpoint']} {CREDENTIALS} old")
    for version in minio.list_object_versions(Bucket="old")["Versions"]:
        here = s3.head_object(Bucket="old", Key="a", VersionId=version["VersionId"])
        equal((here["ETag"], here["LastModified"]), (version["ETag"], version["LastModified"].replace(microsecond=0)))
    equal(photon_json(f"storage import --from {MINIO['endpoint']} {CREDENTIALS} old")[0]["copied"], 0)


def main() -> None:
    cloud, target, key = start_cloud(), start_minio(), new_key()
    s3, minio, expiring = client(key), client(MINIO), new_key("--expires-in 1s")
    minio.create_bucket(Bucket="old")
    minio.put_bucket_versioning(Bucket="old", VersioningConfiguration={"Status": "Enabled"})
    minio.put_object(Bucket="old", Key="a", Body=b"first")
    minio.delete_object(Bucket="old", Key="a")
    multipart(minio, "old", "a", [b"second"])
    fill(s3)
    Path("secret").write_text(MINIO["secret_key"])
    photon(f"{SET} data s3://offsite/copy", fails_with="NoSuchBucket")
    photon(f"storage replication set data s3://data/loop --endpoint {S3} --access-key {key['access_key']} --secret-key-file secret", fails_with="itself")
    minio.create_bucket(Bucket="offsite")

    writer = Writer(client(key))
    writer.start()
    photon(f"{SET} data s3://offsite/copy")
    for _ in range(2):
        writer.proceed()
        kill(cloud)
        cloud = start_cloud()
        writer.proceed()
        kill(target)
        writer.proceed()
        wait_for("the lag in photon status", lambda: "replication of data is" in photon("status"))
        target = start_minio()
    writer.proceed()
    # The last changes are only in the queue when the source dies.
    kill(target)
    s3.delete_object(Bucket="data", Key="cold/0")
    writer.proceed()
    kill(cloud)
    writer.stop.set()
    writer.join()
    start_cloud()
    wait_for("the outage to be reported", lambda: status()["state"] == "failing")
    start_minio()
    compare(s3, minio)

    special_cases(s3, minio)
    import_keeps_times_and_version_ids(s3, minio)
    wait_for("the expired key to be deleted", lambda: expiring["access_key"] not in photon("storage key list"))


if __name__ == "__main__":
    main()
