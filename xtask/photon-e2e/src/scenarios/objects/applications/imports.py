"""An import from MinIO keeps locks and checksums, reports deletions, and replaces the data of a lost host."""

import os
import shutil
import subprocess
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

from harness import MINIO, client, equal, kill, new_key, outcome, photon, photon_json, start_cloud, start_minio, wait_for

CREDENTIALS = f"--access-key {MINIO['access_key']} --secret-key-file secret"
IMPORT = f"storage import --from {MINIO['endpoint']} {CREDENTIALS}"


def remarks(command: str) -> str:
    result = subprocess.run([os.environ["PHOTON"], *command.split()], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result
    return result.stdout + result.stderr


def keys(s3: Any, bucket: str) -> list[str]:
    return [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def protection_is_kept(s3: Any, minio: Any) -> None:
    minio.create_bucket(Bucket="ledger", ObjectLockEnabledForBucket=True)
    minio.put_object(Bucket="ledger", Key="draft", Body=b"unlocked")
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 7}}}
    minio.put_object_lock_configuration(Bucket="ledger", ObjectLockConfiguration=rule)
    minio.put_object(Bucket="ledger", Key="books", Body=b"books", ChecksumAlgorithm="SHA256")
    photon(f"{IMPORT} ledger")
    source = minio.head_object(Bucket="ledger", Key="books", ChecksumMode="ENABLED")
    copy = s3.head_object(Bucket="ledger", Key="books", ChecksumMode="ENABLED")
    for field in "ObjectLockMode", "ObjectLockRetainUntilDate", "ChecksumSHA256":
        equal(copy[field], source[field], field)
    equal(outcome(s3.delete_object, Bucket="ledger", Key="books", VersionId=copy["VersionId"]), "AccessDenied")
    equal(s3.get_object_lock_configuration(Bucket="ledger")["ObjectLockConfiguration"], rule)
    assert "ObjectLockMode" not in s3.head_object(Bucket="ledger", Key="draft")

    tomorrow = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(days=1)
    retention = {"Mode": "GOVERNANCE", "RetainUntilDate": tomorrow}
    minio.put_object_retention(Bucket="ledger", Key="draft", Retention=retention)
    minio.put_object_legal_hold(Bucket="ledger", Key="draft", LegalHold={"Status": "ON"})
    equal(photon_json(f"{IMPORT} ledger")[0]["copied"], 0)
    equal(s3.get_object_retention(Bucket="ledger", Key="draft")["Retention"], retention)
    equal(s3.head_object(Bucket="ledger", Key="draft")["ObjectLockLegalHoldStatus"], "ON")

    assert "locks are not copied" in remarks(f"{IMPORT} ledger --to trial --without-locks")
    assert "ObjectLockMode" not in s3.head_object(Bucket="trial", Key="books")


def deletions_are_reported(s3: Any, minio: Any) -> None:
    minio.create_bucket(Bucket="uploads")
    for key in "abcde":
        minio.put_object(Bucket="uploads", Key=key, Body=b"personal data")
    photon(f"{IMPORT} uploads")
    for key in "ace":
        minio.delete_object(Bucket="uploads", Key=key)
    report = remarks(f"{IMPORT} uploads")
    equal([key for key in "abcde" if f'uploads/"{key}" is not at the source' in report], list("ace"))
    photon(f"{IMPORT} uploads/mistyped --to uploads --delete", fails_with="has no objects")
    equal(keys(s3, "uploads"), list("abcde"))
    equal(photon_json(f"{IMPORT} uploads --delete")[0]["deleted"], 3)
    equal(keys(s3, "uploads"), list("bd"))


def lost_data_is_replaced(s3: Any, minio: Any, cloud: subprocess.Popen[bytes]) -> None:
    photos = {f"{number:02}": os.urandom(100_000) for number in range(12)}
    minio.create_bucket(Bucket="offsite")
    minio.put_object(Bucket="offsite", Key="photos-of-others/a", Body=b"unrelated")
    s3.create_bucket(Bucket="photos")
    photon(f"storage replication set photos s3://offsite/photos --endpoint {MINIO['endpoint']} {CREDENTIALS}")
    for key, body in photos.items():
        s3.put_object(Bucket="photos", Key=key, Body=body)
    wait_for("the replica", lambda: len(keys(minio, "offsite")) == 13)
    history = [os.urandom(50_000), os.urandom(50_000)]
    minio.create_bucket(Bucket="history")
    minio.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Enabled"})
    for body in history:
        minio.put_object(Bucket="history", Key="a", Body=body)
    photon(f"{IMPORT} history")
    s3.put_object(Bucket="uploads", Key="only-here", Body=history[0])
    os.mkdir("backups")
    access = "--data cloud --passphrase-file secret"
    archive = photon_json(f"backup create backups {access}")["location"]
    kill(cloud)
    shutil.rmtree("cloud")

    photon(f"restore {archive} {access} --dry-run", fails_with="photos")
    equal(os.listdir("cloud"), [])
    report = remarks(f"restore {archive} {access}")
    assert "restore is incomplete" in report and "as it was" not in report, report
    start_cloud()
    s3.delete_object(Bucket="photos", Key="00")

    for bucket in "photos", "another":
        equal(photon_json(f"{IMPORT} s3://offsite/photos --to {bucket}")[0]["copied"], 12)
        assert {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys(s3, bucket)} == photos
    equal(photon_json(f"{IMPORT} offsite/photos --to photos --verify")[0]["copied"], 0)
    equal(photon_json(f"{IMPORT} history")[0]["copied"], 2)
    versions = [entry["VersionId"] for entry in s3.list_object_versions(Bucket="history")["Versions"]]
    bodies = [s3.get_object(Bucket="history", Key="a", VersionId=version)["Body"].read() for version in versions]
    assert bodies[::-1] == history
    photon(f"{IMPORT} uploads", fails_with="its data is lost here")


def main() -> None:
    Path("secret").write_text(MINIO["secret_key"])
    start_minio()
    cloud = start_cloud()
    s3 = client(new_key())
    minio = client(MINIO)
    protection_is_kept(s3, minio)
    deletions_are_reported(s3, minio)
    lost_data_is_replaced(s3, minio, cloud)


main()
