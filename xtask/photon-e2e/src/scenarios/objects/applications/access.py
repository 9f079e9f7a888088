"""Scoped keys stay in their scope, and ACLs grant only what the bucket's owner allows."""

import json
from typing import Any

from botocore import xform_name
from harness import DENIED, S3, client, equal, multipart, new_key, outcome, photon, post_form, send, wait_for

PROBES = {"HeadBucket", "CreateBucket", "GetBucketLocation", "GetBucketVersioning", "GetObjectLockConfiguration", "DeleteObjects"}


def every_operation(s3: Any, bucket: str, key: str) -> dict[str, str]:
    """Calls each operation of botocore's S3 model that names a bucket."""
    known = {"Bucket": bucket, "Key": key, "CopySource": "app/in/a", "Delete": {"Objects": [{"Key": key}]}}
    samples = {"string": "x", "integer": 1, "structure": {}, "list": ["ETag"], "blob": b""}
    outcomes = {}
    for name in s3.meta.service_model.operation_names:
        shape = s3.meta.service_model.operation_model(name).input_shape
        if shape and "Bucket" in shape.required_members:
            arguments = {field: known.get(field) or samples[shape.members[field].type_name] for field in shape.required_members}
            outcomes[name] = outcome(getattr(s3, xform_name(name)), **arguments)
    assert len(outcomes) > 90, outcomes
    return outcomes


def not_refused(outcomes: dict[str, str]) -> set[str]:
    return {name for name, code in outcomes.items() if code not in (DENIED, "NotImplemented")}


def scoped_keys(owner: Any) -> None:
    expiring = client(new_key("--expires-in 1s"))
    for bucket in ["app", "apple"]:
        owner.create_bucket(Bucket=bucket)
        for key in ["a", "in", "in/a", "out/a"]:
            owner.put_object(Bucket=bucket, Key=key, Body=b"kept")
            owner.create_multipart_upload(Bucket=bucket, Key=key)
    # A policy cannot widen a scope.
    allow = {"Effect": "Allow", "Principal": {"AWS": "100000000001"}, "Action": "s3:*", "Resource": ["arn:aws:s3:::app", "arn:aws:s3:::app/*"]}
    owner.put_bucket_policy(Bucket="app", Policy=json.dumps({"Statement": allow}))
    keys = [new_key(f"{options} --expires-in 1h") for options in ["--bucket app --prefix in/", "--bucket app", "--read-only", ""]]
    prefixed, whole, reader, temporary = map(client, keys)

    equal(not_refused(every_operation(prefixed, "app", "out/a")), PROBES)
    equal(not_refused(every_operation(whole, "apple", "in/a")), set())
    changes = {name for name in not_refused(every_operation(reader, "app", "a")) if not name.startswith(("Get", "Head", "List"))}
    equal(changes - {"CreateSession"}, set())  # That one is a GET.
    equal(outcome(whole.create_bucket, Bucket="new"), DENIED)
    for call in [whole.delete_bucket_policy, whole.delete_public_access_block, whole.delete_bucket_lifecycle, whole.delete_bucket]:
        equal(outcome(call, Bucket="app"), DENIED)
    equal([bucket["Name"] for bucket in whole.list_buckets()["Buckets"]], ["app"])
    for s3 in [prefixed, whole, reader, temporary]:
        equal(s3.get_object(Bucket="app", Key="in/a")["Body"].read(), b"kept")
    listings(owner, prefixed)
    indirect_access(prefixed)
    equal(owner.get_object(Bucket="app", Key="out/a")["Body"].read(), b"kept")

    def ec2(key: dict[str, str]) -> str:
        return outcome(client(key | {"endpoint": "http://127.0.0.1:8773"}, "ec2").describe_instances)

    equal([ec2(key) for key in [new_key(), *keys]], ["ok"] + 4 * ["AuthFailure"])
    wait_for("the key to expire", lambda: outcome(expiring.list_buckets) == "InvalidAccessKeyId")
    equal(post_form(expiring, "app", "a"), 403)
    equal(send("GET", expiring.generate_presigned_url("get_object", {"Bucket": "app", "Key": "a"})).status, 403)
    equal(send("GET", photon("storage object presign app/in/a").strip()).body, b"kept")
    for options, error in [("--bucket none", "none"), ("--bucket=", "--bucket"), ("--expires-in 0s", "1s"), ("--bucket app --prefix in/*", "wildcard")]:
        photon(f"storage key create {options}", fails_with=error)


def listings(owner: Any, s3: Any) -> None:
    token = owner.list_objects_v2(Bucket="app", MaxKeys=1)["NextContinuationToken"]
    for call, field, start in [(s3.list_objects, "Contents", {"Marker": "a"}), (s3.list_objects_v2, "Contents", {"ContinuationToken": token}),
                               (s3.list_object_versions, "Versions", {"KeyMarker": "a", "VersionIdMarker": "null"}),
                               (s3.list_multipart_uploads, "Uploads", {"KeyMarker": "a"})]:
        equal([entry["Key"] for entry in call(Bucket="app", Prefix="in/", **start)[field]], ["in/a"], field)
        equal(outcome(call, Bucket="app", Prefix="in"), DENIED, field)


def indirect_access(s3: Any) -> None:
    inside = {"Bucket": "app", "Key": "in/b"}
    equal(outcome(s3.get_object, **inside), "NoSuchKey")
    upload = s3.create_multipart_upload(**inside)["UploadId"]
    for bucket, key, is_allowed in [("app", "in/a", True), ("app", "in", False), ("app", "out/a", False), ("apple", "in/a", False)]:
        expected = "ok" if is_allowed else DENIED
        equal(outcome(s3.copy_object, **inside, CopySource=f"{bucket}/{key}"), expected)
        equal(outcome(s3.upload_part_copy, **inside, CopySource=f"{bucket}/{key}", UploadId=upload, PartNumber=1), expected)
        equal(post_form(s3, bucket, key), 204 if is_allowed else 403)
        for method, body in [("GET", b""), ("PUT", b"kept")]:
            url = s3.generate_presigned_url(f"{method.lower()}_object", {"Bucket": bucket, "Key": key})
            equal(send(method, url, body=body).status, 200 if is_allowed else 403)
    equal(outcome(s3.copy_object, **inside, CopySource="app/in/../out/a"), "NoSuchKey")
    deleted = s3.delete_objects(Bucket="app", Delete={"Objects": [{"Key": "in/b"}, {"Key": "out/a"}]})
    equal((deleted["Deleted"], [error["Code"] for error in deleted["Errors"]]), ([{"Key": "in/b"}], [DENIED]))


def public_acls(s3: Any) -> None:
    def is_public(key: str) -> bool:
        return {200: True, 403: False}[send("GET", f"{S3}/media/{key}").status]

    public = {"Bucket": "media", "ACL": "public-read"}
    equal(outcome(s3.create_bucket, **public, ObjectOwnership="ObjectWriter"), "InvalidBucketAclWithBlockPublicAccessError")
    s3.create_bucket(Bucket="media")
    for key in ["private", "changed"]:
        s3.put_object(Bucket="media", Key=key)
    for mode, expected, status in [(None, "AccessControlListNotSupported", 400), ("private", DENIED, 403), ("public", "ok", 204)]:
        if mode:
            photon(f"storage policy acls media {mode}")
        equal(outcome(s3.put_object, **public, Key="put"), expected)
        equal(outcome(s3.copy_object, **public, Key="copy", CopySource="media/private"), expected)
        equal(outcome(s3.put_object_acl, **public, Key="changed"), expected)
        equal(outcome(lambda: multipart(s3, "media", "parts", [b"x"], ACL="public-read")), expected)
        equal(post_form(s3, "media", "form", acl="public-read"), status)
        equal({is_public(key) for key in ["put", "copy", "changed", "parts", "form"]}, {mode == "public"})
    s3.copy_object(Bucket="media", Key="copy", CopySource="media/put")
    s3.put_object(Bucket="media", Key="form")
    equal([key for key in ["private", "copy", "form", "missing", "", "put?acl", "put?tagging"] if is_public(key)], [])
    equal({send(method, f"{S3}/media/put").status for method in ["PUT", "DELETE"]}, {403})

    for command, stays_public in [("public media --prefix other/", True), ("private media", False), ("acls media public", True)]:
        photon(f"storage policy {command}")
        equal(is_public("put"), stays_public, command)
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::media/put"}
    s3.put_bucket_policy(Bucket="media", Policy=json.dumps({"Statement": deny}))
    equal((is_public("put"), is_public("parts")), (False, True))
    s3.put_bucket_ownership_controls(Bucket="media", OwnershipControls={"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]})
    assert not is_public("parts")


def grants(s3: Any) -> None:
    photon("project create shop")
    other = client(new_key("--project shop"))
    other_id = other.list_buckets()["Owner"]["ID"]
    s3.create_bucket(Bucket="shared", ObjectOwnership="BucketOwnerPreferred")
    a, b = ({"Bucket": "shared", "Key": key} for key in "ab")
    s3.put_object(**a, GrantRead=f'id="{other_id}"')
    s3.put_object(**b)
    equal([outcome(other.get_object, **a), outcome(other.get_object, **b), outcome(other.put_object, **a),
           outcome(other.put_object_acl, **a, ACL="private")], ["ok", DENIED, DENIED, DENIED])
    acl = s3.get_object_acl(**a)
    s3.put_object_acl(**b, AccessControlPolicy={"Owner": acl["Owner"], "Grants": acl["Grants"]})
    other.get_object(**b)

    s3.put_bucket_acl(Bucket="shared", GrantWrite=f"id={other_id}")
    other.put_object(**a)
    other.put_object(**b, ACL="bucket-owner-full-control")
    equal([s3.get_object_acl(**at)["Owner"]["ID"] for at in (a, b)], [other_id, acl["Owner"]["ID"]])
    equal([outcome(other.get_object, **a), outcome(other.copy_object, **a, CopySource="shared/b"), outcome(other.list_objects, Bucket="shared"),
           outcome(other.put_object, **a, ACL="public-read")], ["ok", DENIED, DENIED, DENIED])
    enforced = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    equal(outcome(s3.put_bucket_ownership_controls, Bucket="shared", OwnershipControls=enforced), "InvalidBucketAclWithObjectOwnership")
    photon("storage policy acls shared off")
    equal([outcome(other.get_object, **a), outcome(other.put_object, **a)], [DENIED, DENIED])
