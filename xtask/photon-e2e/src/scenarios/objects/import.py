"""Fills one S3 with everything that buckets can have, and compares another one with it."""

import concurrent.futures
import os
import pathlib
import sys

import boto3

KEYS = ["a b+c%20", "\u00e4/\u00fc.txt", "x//y", "../x", "control\x01", "empty/"]
POLICY = (
    '{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:DeleteObject",'
    '"Resource":"arn:aws:s3:::history/kept/*"}]}'
)


def plain(s3, small_objects, multipart_bytes, oversized=None):
    """Objects of all kinds, and so many that their copying can be interrupted."""
    s3.create_bucket(Bucket="plain")

    def small(number):
        s3.put_object(Bucket="plain", Key=f"many/{number:05}", Body=str(number).encode() * 100)

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(small, range(int(small_objects))))
    for key in KEYS:
        about = {"ContentType": "text/x", "CacheControl": "no-store", "Metadata": {"owner": "ada l."}}
        body = b"" if key.endswith("/") else key.encode()
        s3.put_object(Bucket="plain", Key=key, Body=body, Tagging="kind=a%20b&%C3%BC=1", **about)
    pathlib.Path("parts").write_bytes(os.urandom(int(multipart_bytes)))
    s3.upload_file("parts", "plain", "parts", ExtraArgs={"Metadata": {"a": "1"}, "ContentType": "text/x"})
    if oversized:
        # Uploaded in one request, but too large to be imported in one.
        s3.put_object(Bucket="plain", Key="whole", Body=os.urandom((64 << 20) + 1), Tagging="size=large")


def history(s3):
    """Versions, deletions, and settings."""
    s3.create_bucket(Bucket="history")
    s3.put_object(Bucket="history", Key="a", Body=b"before there were versions")
    status = {"Status": "Enabled"}
    s3.put_bucket_versioning(Bucket="history", VersioningConfiguration=status)
    for key, bodies in [("a", [b"1", None, b"1", b"3"]), ("deleted", [b"1", None]), ("kept/b", [b"2", b"1"])]:
        for body in bodies:
            if body is None:
                s3.delete_object(Bucket="history", Key=key)
            else:
                s3.put_object(Bucket="history", Key=key, Body=body, Metadata={"body": body.decode()})
    s3.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Suspended"})
    s3.put_bucket_tagging(Bucket="history", Tagging={"TagSet": [{"Key": "team", "Value": "a / b"}]})
    rule = {"AllowedMethods": ["GET"], "AllowedOrigins": ["https://example.org"]}
    s3.put_bucket_cors(Bucket="history", CORSConfiguration={"CORSRules": [rule]})
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Days": 365}}
    s3.put_bucket_lifecycle_configuration(Bucket="history", LifecycleConfiguration={"Rules": [rule]})
    s3.put_bucket_policy(Bucket="history", Policy=POLICY)


def versions(s3, bucket):
    """Of each key, its versions from the newest to the oldest, and how many deletions there are."""
    found = {}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        for version in page.get("Versions", []):
            which = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
            found.setdefault(version["Key"], []).append((which, version["ETag"], version["IsLatest"]))
        for marker in page.get("DeleteMarkers", []):
            found.setdefault(marker["Key"], []).append((None, "deleted", marker["IsLatest"]))
    return found


def content(s3, which):
    """What a version is, without what every copy has of its own."""
    if which is None:
        return None
    got = s3.get_object(**which)
    tags = s3.get_object_tagging(**which)["TagSet"]
    about = [got.get(name) for name in ("ContentType", "CacheControl", "Metadata")]
    return got["Body"].read(), about, sorted(tag.items() for tag in tags)


def settings(s3, bucket):
    calls = [
        s3.get_bucket_versioning,
        s3.get_bucket_tagging,
        s3.get_bucket_cors,
        s3.get_bucket_lifecycle_configuration,
        s3.get_bucket_policy,
    ]
    found = [call(Bucket=bucket) for call in calls]
    return [{name: value for name, value in answer.items() if name != "ResponseMetadata"} for answer in found]


def compare(source, copy):
    for bucket in ["plain", "history"]:
        wanted, found = versions(source, bucket), versions(copy, bucket)
        assert wanted.keys() == found.keys(), wanted.keys() ^ found.keys()
        for key, there in found.items():
            short = [(etag, is_latest) for _, etag, is_latest in there]
            # Data that came in one piece and is too large for it has another ETag now.
            if key != "whole":
                assert short == [(etag, is_latest) for _, etag, is_latest in wanted[key]], (key, short)
            if not key.startswith("many/"):
                for (one, _, _), (other, _, _) in zip(wanted[key], there):
                    assert content(source, one) == content(copy, other), (key, one, other)
    assert settings(source, "history") == settings(copy, "history"), settings(copy, "history")


if __name__ == "__main__":
    if sys.argv[1] == "fill":
        plain(boto3.client("s3"), *sys.argv[2:])
        history(boto3.client("s3"))
    else:
        endpoint, access_key, secret_key = sys.argv[2:]
        names = {"aws_access_key_id": access_key, "aws_secret_access_key": secret_key}
        compare(boto3.client("s3", endpoint_url=endpoint, **names), boto3.client("s3"))
