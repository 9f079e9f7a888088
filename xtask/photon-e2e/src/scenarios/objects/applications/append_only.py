"""restic backs up with an append-only key. Whatever that key then does, a rollback brings the repository back."""

import filecmp
import os
import subprocess
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

from harness import DENIED, MIB, S3, Key, client, equal, multipart, new_key, outcome, photon, photon_json, post_form, send, start_cloud

BUCKET = {"Bucket": "backups"}


def restic(key: Key, *arguments: str) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"AWS_ACCESS_KEY_ID": key["access_key"], "AWS_SECRET_ACCESS_KEY": key["secret_key"], "RESTIC_PASSWORD": "secret"}
    command = ["restic", "--repo", f"s3:{S3}/backups", "--no-cache", *arguments]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def succeeds(done: subprocess.CompletedProcess[str]) -> None:
    assert done.returncode == 0, done


def versions(s3: Any) -> set[tuple[str, str]]:
    pages = s3.get_paginator("list_object_versions").paginate(**BUCKET)
    return {(entry["Key"], entry["VersionId"]) for page in pages for kind in ("Versions", "DeleteMarkers") for entry in page.get(kind, [])}


def current(s3: Any) -> dict[str, bytes]:
    keys = [entry["Key"] for entry in s3.list_objects_v2(**BUCKET).get("Contents", [])]
    return {key: s3.get_object(**BUCKET, Key=key)["Body"].read() for key in keys}


def destructive_requests_are_denied(s3: Any, existing: set[tuple[str, str]]) -> None:
    config = {**BUCKET, "Key": "config"}
    expiry = {"Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
    for call, arguments in [
        *[(s3.delete_object, {**BUCKET, "Key": key, "VersionId": version}) for key, version in existing],
        (s3.put_object_tagging, {**config, "Tagging": {"TagSet": []}}),
        (s3.delete_object_tagging, config),
        (s3.put_object_acl, {**config, "ACL": "private"}),
        (s3.put_bucket_versioning, {**BUCKET, "VersioningConfiguration": {"Status": "Suspended"}}),
        (s3.put_bucket_lifecycle_configuration, {**BUCKET, "LifecycleConfiguration": {"Rules": [expiry]}}),
        (s3.put_bucket_policy, {**BUCKET, "Policy": "{}"}),
        (s3.put_bucket_acl, {**BUCKET, "ACL": "private"}),
        (s3.put_bucket_notification_configuration, {**BUCKET, "NotificationConfiguration": {}}),
        (s3.put_object_lock_configuration, {**BUCKET, "ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}}),
        (s3.delete_bucket_encryption, BUCKET),
        (s3.delete_bucket, BUCKET),
        (s3.create_bucket, {"Bucket": "another"}),
    ]:
        equal(outcome(call, **arguments), DENIED, (call.__name__, arguments))
    errors = s3.delete_objects(**BUCKET, Delete={"Objects": [{"Key": key, "VersionId": version} for key, version in existing]})["Errors"]
    equal([error["Code"] for error in errors], [DENIED] * len(existing))
    equal(send("DELETE", s3.generate_presigned_url("delete_object", {**BUCKET, "Key": "early", "VersionId": "null"})).status, 403)


def writes_need_a_bucket_that_keeps_versions(owner: Any, s3: Any) -> None:
    def expect_denied() -> None:
        early = {**BUCKET, "Key": "early"}
        for call, arguments in (s3.put_object, {}), (s3.delete_object, {}), (s3.copy_object, {"CopySource": "backups/config"}):
            equal(outcome(call, **early, **arguments), DENIED, call.__name__)
        equal(outcome(s3.delete_objects, **BUCKET, Delete={"Objects": [{"Key": "early"}]}), DENIED)
        equal(outcome(s3.complete_multipart_upload, **early, UploadId=upload, MultipartUpload={"Parts": []}), DENIED)
        equal(post_form(s3, "backups", "early"), 403)

    upload = s3.create_multipart_upload(**BUCKET, Key="early")["UploadId"]
    photon("storage bucket versioning backups off")
    expect_denied()
    photon("storage bucket versioning backups on")
    newest_only = {"Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NewerNoncurrentVersions": 9}}
    owner.put_bucket_lifecycle_configuration(**BUCKET, LifecycleConfiguration={"Rules": [newest_only]})
    expect_denied()
    owner.delete_bucket_lifecycle(**BUCKET)


def main() -> None:
    start_cloud()
    owner = client(new_key())
    owner.create_bucket(**BUCKET)
    owner.put_object(**BUCKET, Key="early", Body=b"the null version")
    photon("storage key create --bucket backups --append-only", fails_with="enable versioning")
    photon("storage bucket versioning backups on")
    key = new_key("--bucket backups --append-only")
    assert "read, append" in photon("storage key list")
    s3 = client(key)

    Path("files").mkdir()
    succeeds(restic(key, "init"))
    for name in "first", "second":
        Path("files", name).write_bytes(os.urandom(3 * MIB))
        succeeds(restic(key, "backup", "files"))
    good_objects = current(owner)
    good_versions = versions(owner)
    good_time = datetime.now(timezone.utc).isoformat()

    destructive_requests_are_denied(s3, good_versions)
    writes_need_a_bucket_that_keeps_versions(owner, s3)
    succeeds(restic(key, "forget", "latest", "--prune"))
    remaining = sorted(current(owner))
    s3.put_object(**BUCKET, Key="config", Body=b"overwritten")
    s3.copy_object(**BUCKET, Key=remaining[1], CopySource="backups/config")
    multipart(s3, "backups", remaining[2], [b"overwritten in parts"])
    equal(post_form(s3, "backups", "early"), 204)
    s3.delete_objects(**BUCKET, Delete={"Objects": [{"Key": name} for name in remaining[3:]]})
    s3.put_object(**BUCKET, Key=f"index/{'0' * 64}", Body=b"planted")
    assert restic(key, "check").returncode != 0
    assert good_versions <= versions(owner)

    damaged = current(owner)
    plan = photon_json(f"storage bucket rollback backups --to {good_time} --dry-run")
    equal({row["key"] for row in plan}, {name for name in damaged | good_objects if damaged.get(name) != good_objects.get(name)})
    equal(current(owner), damaged)
    photon(f"storage bucket rollback backups --to {good_time}")
    assert current(owner) == good_objects
    succeeds(restic(key, "check", "--read-data"))
    succeeds(restic(key, "restore", "latest", "--target", "restored"))
    equal(filecmp.cmpfiles("files", "restored/files", ["first", "second"], shallow=False)[0], ["first", "second"])


main()
