"""Objects of every kind are backed up from six disks, and restored: by bucket, in place, and on one new disk."""

import datetime
import hashlib
import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

from harness import MIB, client, equal, kill, multipart, new_key, outcome, photon, photon_json, spawn, start_cloud, wait_for

BUCKETS = ["work", "vault"]
RESTORE = "restore repository --data cloud --yes"
NEXT_YEAR = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=365)
LOCK = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": NEXT_YEAR}
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
bodies: dict[str, bytes] = {}


def put(key: str, size: int, bucket: str = "work", **options: object) -> None:
    bodies[key] = os.urandom(size)
    s3.put_object(Bucket=bucket, Key=key, Body=bodies[key], **options)


def has(key: str, body: bytes, bucket: str = "work") -> None:
    assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == body, key


def rename(old: str, new: str) -> None:
    s3.copy_object(Bucket="work", Key=new, CopySource=f"work/{old}")
    s3.delete_object(Bucket="work", Key=old)


def contents(bucket: str) -> list[Any]:
    """Every version with its ID, date, ETag, headers, lock, tags and a hash of its data."""
    listing = s3.list_object_versions(Bucket=bucket)
    for version in listing.get("Versions", []):
        name = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
        version |= s3.get_object(**name, **(CUSTOMER_KEY if version["Key"] == "customer" else {}))
        del version["ResponseMetadata"]
        version["Body"] = hashlib.sha256(version["Body"].read()).hexdigest()
        version["Tags"] = s3.get_object_tagging(**name)["TagSet"]
    return [*listing.get("Versions", []), *listing.get("DeleteMarkers", [])]


def check_all() -> None:
    wait_for("S3", lambda: outcome(s3.list_buckets) == "ok")
    for bucket in BUCKETS:
        equal(contents(bucket), saved[bucket], bucket)


def problems() -> str:
    command = [os.environ["PHOTON"], "--output", "json", "doctor"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def restic(*arguments: str) -> bytes:
    return subprocess.check_output(["restic", "-r", "repository", "-p", "passphrase", "--no-cache", "--no-lock", *arguments])


def fill() -> None:
    s3.create_bucket(Bucket="work")
    s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    photon("storage policy public work --prefix public/")
    photon("storage quota set work --objects 500")
    for number in range(10):
        put(f"bulk/{number}", 20_000)
    for key, size in {"empty": 0, "small": 100, "a/../ä @%": 9_000, "ä" * 512: 9_000, "old.tmp": 50_000}.items():
        put(key, size, Tagging="a=b", Metadata={"owner": "ada"})
    put("sealed", 5 * MIB, ServerSideEncryption="AES256")
    put("customer", 100_000, "work", **CUSTOMER_KEY)
    multipart(s3, "work", "parts", [os.urandom(5 * MIB + 1), os.urandom(100)])
    multipart(s3, "work", "sealed-parts", [os.urandom(5 * MIB), os.urandom(20_000)], ServerSideEncryption="AES256")
    s3.copy_object(Bucket="work", Key="copy", CopySource="work/parts")
    for size in [100, 100_000, 20_000]:
        put("ledger", size, "vault", **LOCK)
        put("deleted", size, "vault")
        s3.delete_object(Bucket="vault", Key="deleted")
    put("contract", 100, "vault")


def check_backups() -> None:
    photon("backup target add local repository --data cloud")
    first = photon_json("backup create local --data cloud")
    put("bulk/0", first["added_bytes"] // 100)
    saved["work"] = contents("work")
    second = photon_json("backup create local --data cloud")
    Path("notes").write_text(f"the first backup added {first['added_bytes']} bytes, and the second {second['added_bytes']}")
    assert second["added_bytes"] <= first["added_bytes"] * 0.03
    for key in ["small", "bulk/0"]:
        matches = json.loads(restic("find", "--json", "--snapshot", "latest", f"{key.replace('/', '%2F')}@*"))
        assert restic("dump", "latest", matches[0]["matches"][0]["path"]) == bodies[key]


def check_bucket_restores() -> None:
    check_backups()
    photon("project create other")
    other = client(new_key("--project other"))
    other.create_bucket(Bucket="taken")
    photon(f"{RESTORE} --bucket work --as taken", "belongs to another project")
    photon(f"{RESTORE} --bucket work --as Bad_Name", "not a valid bucket name")
    equal(other.list_objects_v2(Bucket="taken")["KeyCount"], 0)
    photon(f"{RESTORE} --bucket work --as work-2 --dry-run")
    equal(outcome(s3.head_bucket, Bucket="work-2"), "404")

    interrupted = spawn("restore", os.environ["PHOTON"], *f"{RESTORE} --bucket work --as work-2".split())
    wait_for("the new bucket", lambda: outcome(s3.head_bucket, Bucket="work-2") == "ok")
    kill(interrupted)
    for bucket in BUCKETS:
        photon(f"{RESTORE} --bucket {bucket} --as {bucket}-2")
        equal(contents(f"{bucket}-2"), saved[bucket], bucket)
    assert ":::work-2/public/" in s3.get_bucket_policy(Bucket="work-2")["Policy"]
    usage = [line.split()[1:] for line in photon("storage usage").splitlines() if line.startswith("work")]
    assert len(usage) == 2 and all("500" in " ".join(row) for row in usage), usage

    put("small", 10, "work-2")
    s3.delete_object(Bucket="work-2", Key="bulk/1")
    photon("storage quota set work-2 --objects 1")
    photon(f"{RESTORE} --bucket work --as work-2", "quota exceeded")
    photon("storage quota remove work-2")
    assert "Restored work-2, but kept the later changes" in photon(f"{RESTORE} --bucket work --as work-2")
    has("small", bodies["small"], "work-2")
    has("bulk/1", bodies["bulk/1"], "work-2")
    photon("storage doctor")


def check_lost_host() -> None:
    upload = {"Bucket": "work", "Key": "unfinished"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=bodies["bulk/3"])["ETag"]}
    photon("backup target add local repository --data cloud")
    partial = photon_json("backup create local --exclude bucket:vault --data cloud")["name"]
    photon("backup create local --data cloud")
    kill(cloud)
    shutil.rmtree("cloud")

    photon(f"{RESTORE} --backup {partial}", "bucket vault: the data of 4 object versions is neither")
    photon(RESTORE)
    restored = start_cloud()
    put("unfinished", 100_000)
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    has("unfinished", bodies["bulk/3"])
    s3.delete_object(Bucket="work", Key="unfinished")
    check_all()
    equal(len(photon_json("storage disk list")), 1)
    photon("storage doctor --data")
    kill(restored)
    check_lost_disk()


def check_lost_disk() -> None:
    shutil.rmtree("cloud/lightningstor/extents")
    spawn("up", os.environ["PHOTON"], "up", "--data", "cloud")
    wait_for("the problems", lambda: "disk-missing" in problems() and "objects-lost" in problems())
    remove = f"storage disk remove {photon_json('storage disk list')[0]['id']} --yes"
    photon(remove, "--accept-data-loss")
    photon(f"{remove} --accept-data-loss")
    wait_for("an upload", lambda: outcome(put, key="after", size=100_000) == "ok")
    s3.delete_object(Bucket="work", Key="after")
    # A backup takes unchanged objects from the previous one, so it succeeds although none can be read.
    assert photon_json("backup create local --data cloud")["complete"]
    photon("backup target add fresh fresh --data cloud")
    photon("backup create fresh --only bucket:vault --data cloud", "vault/ledger, version ")
    photon(f"{RESTORE} --bucket vault")
    equal(contents("vault"), saved["vault"])
    photon(RESTORE)
    check_all()
    wait_for("no problems", lambda: "disk-missing" not in problems() and "objects-lost" not in problems())


def check_newer_data() -> None:
    archive = photon_json("backup create archives --data cloud")["location"]
    put("new-small", 100)
    put("receipt", 4_000, "vault", **LOCK)
    put("evidence", 100_000, "vault")
    for key in ["evidence", "contract"]:
        s3.put_object_retention(Bucket="vault", Key=key, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": NEXT_YEAR})
    put("new.tmp", 100_000, ServerSideEncryption="AES256")
    s3.copy_object(Bucket="work", Key="twin", CopySource="work/new.tmp", ServerSideEncryption="AES256")
    put("upload.tmp", 100_000)
    rename("upload.tmp", "renamed")
    rename("old.tmp", "old-renamed")

    photon(f"restore {archive} --data cloud --yes")
    photon(f"restore {max(Path('cloud/backups').iterdir())} --data cloud --yes")
    # Undoing the restore brings the newer objects back, and removes only the name from before the rename.
    equal([orphan["key"] for orphan in photon_json("storage orphan list")], ["old.tmp"])
    photon(f"restore {archive} --data cloud --yes")
    check_all()
    photon("storage doctor", "orphaned")
    photon("storage orphan recover --all")

    origins = {"new-small": "new-small", "new.tmp": "new.tmp", "twin": "new.tmp", "renamed": "upload.tmp", "old-renamed": "old.tmp"}
    for key, origin in origins.items():
        has(key, bodies[origin])
    equal(len(contents("work")), len(saved["work"]) + len(origins))
    for key in ["receipt", "evidence", "contract"]:
        has(key, bodies[key], "vault")
        equal(s3.head_object(Bucket="vault", Key=key)["ObjectLockMode"], "COMPLIANCE", key)
    s3.delete_object(Bucket="work", Key="bulk/2")
    photon(f"restore {archive} --data cloud --bucket work")
    has("bulk/2", bodies["bulk/2"])
    photon("storage doctor --data")


Path("passphrase").write_text("correct horse")
for directory in ["repository", "fresh", "archives"]:
    os.mkdir(directory)
os.environ.update(PHOTON_PASSPHRASE_FILE=os.path.abspath("passphrase"), LIGHTNINGSTOR__DISKS__GRACE_S="0")
os.environ["LIGHTNINGSTOR__DISKS__ACCEPT"] = "unchecked"
os.environ["LIGHTNINGSTOR__DISKS__FOLDERS"] = json.dumps([os.path.abspath(f"cloud/disk-{number}") for number in range(6)])
cloud = start_cloud()
del os.environ["LIGHTNINGSTOR__DISKS__FOLDERS"], os.environ["LIGHTNINGSTOR__DISKS__ACCEPT"]
wait_for("six disks", lambda: [disk["slots"] for disk in photon_json("storage disk list")] == [1024] * 6)
s3 = client(new_key())
fill()
saved = {bucket: contents(bucket) for bucket in BUCKETS}
{"bucket": check_bucket_restores, "host": check_lost_host, "newer": check_newer_data}[Path("case").read_text()]()
