"""MinIO's keys, regions and requests work unchanged, and no field of a request is accepted and then ignored."""

import base64
import hashlib
from pathlib import Path
from typing import Any

from harness import DENIED, S3, client, equal, member, new_key, outcome, photon, post_form, send, start_cloud

KEY = {"endpoint": S3, "region": "auto", "access_key": "minioadmin", "secret_key": "minio secret/+"}
IMPORT = "storage key import minioadmin --secret-key-file secret"
WEB = {"Bucket": "web"}
UNSUPPORTED = "NotImplemented"


def encode(digest: bytes) -> str:
    return base64.b64encode(digest).decode()


def imported_id_stays_with_its_project() -> None:
    shop = member("shop")
    other = member("other")
    Path("secret").write_text(f"\ufeff{KEY['secret_key']}\r\n", encoding="utf-8")
    shop(IMPORT)
    other(IMPORT, fails_with="in use, or reserved")
    shop("storage key delete minioadmin")
    other(IMPORT, fails_with="in use, or reserved")
    other(f"storage key import PK{'A' * 18} --secret-key-file secret", fails_with="only an operator")
    other("storage key import a/b --secret-key-file secret", fails_with="letters, digits")
    shop(IMPORT)
    assert "minioadmin" not in other("storage key list")
    assert KEY["secret_key"] not in photon("--output json storage key list") + photon("--output json audit")


def any_region_is_accepted(s3: Any) -> None:
    s3.create_bucket(**WEB, ObjectLockEnabledForBucket=True, CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    s3.put_object(**WEB, Key="a", Body=b"hello")
    other = client(KEY | {"region": "eu-west-1"})
    equal(send("GET", other.generate_presigned_url("get_object", {**WEB, "Key": "a"})).body, b"hello")
    equal(post_form(other, "web", "form"), 204)
    equal(outcome(client(KEY | {"secret_key": "minioadmin"}).list_buckets), "SignatureDoesNotMatch")


def settings_are_read_back(s3: Any) -> None:
    s3.put_bucket_lifecycle_configuration(**WEB, LifecycleConfiguration={"Rules": [{"Status": "Enabled", "Expiration": {"Days": 30}}]})
    assert "Expiration" in s3.head_object(**WEB, Key="a")
    s3.put_object(**WEB, Key="old", WebsiteRedirectLocation="/a")
    equal(s3.head_object(**WEB, Key="old")["WebsiteRedirectLocation"], "/a")
    s3.copy_object(**WEB, Key="copy", CopySource="web/old")
    assert "WebsiteRedirectLocation" not in s3.head_object(**WEB, Key="copy")
    for blocked, expected in ("SSE-C", DENIED), ("NONE", "ok"):
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": True,
                "BlockedEncryptionTypes": {"EncryptionType": [blocked]}}
        s3.put_bucket_encryption(**WEB, ServerSideEncryptionConfiguration={"Rules": [rule]})
        equal(s3.get_bucket_encryption(**WEB)["ServerSideEncryptionConfiguration"]["Rules"], [rule])
        equal(outcome(s3.put_object, **WEB, Key="own", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32), expected)


def unimplemented_fields_are_refused(s3: Any) -> None:
    new = {**WEB, "Key": "refused"}
    upload = {**new, "UploadId": s3.create_multipart_upload(**new, ChecksumAlgorithm="CRC32")["UploadId"]}
    kms = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256", "KMSMasterKeyID": "key"}}
    hold = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"DefaultEventHold": {"Days": 1}}}}
    s3.create_bucket(Bucket="plain")
    for call, arguments, expected in [
        *[(call, {**target, f"Checksum{name}": encode(bytes(size))}, UNSUPPORTED)
          for name, size in [("SHA512", 64), ("MD5", 16), ("XXHASH64", 8), ("XXHASH3", 8), ("XXHASH128", 16)]
          for call, target in [(s3.put_object, new), (s3.upload_part, {**upload, "PartNumber": 1}), (s3.complete_multipart_upload, upload)]],
        (s3.complete_multipart_upload, {**upload, "MultipartUpload": {"Parts": []}, "ChecksumType": "FULL_OBJECT"}, "BadDigest"),
        (s3.copy_object, {**new, "CopySource": "web/a", "ChecksumAlgorithm": "SHA512"}, UNSUPPORTED),
        (s3.put_object, {**new, "ObjectLockEventHold": "ON", "ObjectLockEventHoldDurationDays": 3}, UNSUPPORTED),
        (s3.put_object, {**new, "SSEKMSKeyId": "key"}, UNSUPPORTED),
        (s3.put_object, {**new, "WebsiteRedirectLocation": "a"}, "InvalidRedirectLocation"),
        (s3.create_multipart_upload, {**new, "SSEKMSEncryptionContext": "e30="}, UNSUPPORTED),
        (s3.put_object_retention, {**WEB, "Key": "a", "Retention": {"EventHold": "ON"}}, UNSUPPORTED),
        (s3.put_object_lock_configuration, {**WEB, "ObjectLockConfiguration": hold}, UNSUPPORTED),
        (s3.put_bucket_encryption, {**WEB, "ServerSideEncryptionConfiguration": {"Rules": [kms]}}, UNSUPPORTED),
        (s3.put_bucket_notification_configuration, {**WEB, "NotificationConfiguration": {"EventBridgeConfiguration": {}}}, UNSUPPORTED),
        (s3.delete_object, {**WEB, "Key": "a", "MFA": "serial 123456"}, UNSUPPORTED),
        (s3.create_bucket, {"Bucket": "zonal", "CreateBucketConfiguration": {"Bucket": {"Type": "Directory"}}}, UNSUPPORTED),
        (s3.create_bucket, {"Bucket": "plain", "ObjectLockEnabledForBucket": True}, "BucketAlreadyOwnedByYou"),
    ]:
        equal(outcome(call, **arguments), expected, (call.__name__, arguments))
    # A presigned URL binds its upload to the checksum in its query.
    url = s3.generate_presigned_url("put_object", new)
    checksum = encode(hashlib.sha256(b"expected").digest()).replace("+", "%2B").replace("/", "%2F").replace("=", "%3D")
    equal(send("PUT", f"{url.partition('?')[0]}?x-amz-checksum-sha256={checksum}", body=b"other", key=KEY).status, 400)
    equal(outcome(s3.head_object, **new), "404")

    photon(f"storage replication set plain s3://web/copy --endpoint {S3} --access-key minioadmin --secret-key-file secret")
    equal(outcome(s3.delete_bucket_replication, Bucket="plain"), DENIED)


def key_covers_buckets_of_its_project() -> None:
    owner = client(new_key())
    owner.create_bucket(Bucket="logs")
    s3 = client(new_key("--bucket logs --bucket tenant-*"))
    for bucket in "tenant-a", "logs-old":
        owner.create_bucket(Bucket=bucket)
    for bucket, expected in ("logs", "ok"), ("tenant-a", "ok"), ("logs-old", DENIED):
        equal(outcome(s3.put_object, Bucket=bucket, Key="a"), expected, bucket)
    equal(outcome(s3.copy_object, Bucket="logs", Key="b", CopySource="tenant-a/a"), "ok")
    equal(outcome(s3.copy_object, Bucket="logs", Key="b", CopySource="logs-old/a"), DENIED)
    client(KEY).create_bucket(Bucket="tenant-foreign")
    equal(outcome(s3.put_object, Bucket="tenant-foreign", Key="a"), DENIED)


def main() -> None:
    start_cloud()
    imported_id_stays_with_its_project()
    s3 = client(KEY)
    any_region_is_accepted(s3)
    settings_are_read_back(s3)
    unimplemented_fields_are_refused(s3)
    key_covers_buckets_of_its_project()
    for path in "live", "ready", "cluster":
        equal(send("GET", f"{S3}/minio/health/{path}").status, 200, path)


main()
