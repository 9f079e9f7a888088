"""Works with object storage as people do, by boto3 alone."""

import concurrent.futures
import contextlib
import datetime
import functools
import hashlib
import os
import pathlib
import random
import socket
import sys
import time
import urllib.error
import urllib.request

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from guards import encryption, locks

WRITERS = 8
KEYS = ["a", "a/b", "a//b", "../x", "/slash", " sp ace+", "\u00e9\u2028", "%41", "x/" + "k" * 1000]


def code_of(call, **arguments):
    """The error code and status that a call is refused with."""
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"], error.response["ResponseMetadata"]["HTTPStatusCode"]
    raise AssertionError(f"{arguments} was accepted")


def sizes(s3, bucket):
    for size in [0, 1, 8192, 8193, 4 << 20, (4 << 20) + 1, 9_000_000]:
        data, key = os.urandom(size), f"sizes/{size}"
        put = s3.put_object(Bucket=bucket, Key=key, Body=data, Metadata={"owner": "ada"}, ContentType="text/x")
        assert put["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'
        got = s3.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED")
        assert got["Body"].read() == data, size
        assert (got["Metadata"], got["ContentType"]) == ({"owner": "ada"}, "text/x")
        assert s3.head_object(Bucket=bucket, Key=key)["ContentLength"] == size
        if size > 10:
            part = s3.get_object(Bucket=bucket, Key=key, Range=f"bytes={size - 10}-{size + 10}")
            assert part["Body"].read() == data[-10:]
            assert part["ContentRange"] == f"bytes {size - 10}-{size - 1}/{size}"
    assert code_of(s3.get_object, Bucket=bucket, Key="sizes/1", Range="bytes=5-") == ("InvalidRange", 416)


def lists(s3, bucket):
    for key in KEYS:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == key.encode(), key
    wanted = sorted(KEYS, key=str.encode)
    for version, size in [("list_objects_v2", 1), ("list_objects_v2", 4), ("list_objects", 3)]:
        pages = s3.get_paginator(version).paginate(Bucket=bucket, PaginationConfig={"PageSize": size})
        found = [item["Key"] for page in pages for item in page.get("Contents", [])]
        assert [key for key in found if not key.startswith("sizes/")] == wanted, (version, found)
        pages = s3.get_paginator(version).paginate(
            Bucket=bucket, Delimiter="/", PaginationConfig={"PageSize": size}
        )
        pages = list(pages)
        folders = [item["Prefix"] for page in pages for item in page.get("CommonPrefixes", [])]
        assert folders == ["../", "/", "a/", "sizes/", "x/"], (version, folders)
        flat = [item["Key"] for page in pages for item in page.get("Contents", [])]
        assert flat == [key for key in wanted if "/" not in key], (version, flat)


def conditions(s3, bucket):
    etag = s3.put_object(Bucket=bucket, Key="once", Body=b"1", IfNoneMatch="*")["ETag"]
    refused = ("PreconditionFailed", 412)
    assert code_of(s3.put_object, Bucket=bucket, Key="once", Body=b"2", IfNoneMatch="*") == refused
    assert code_of(s3.put_object, Bucket=bucket, Key="once", Body=b"2", IfMatch='"0"') == refused
    s3.put_object(Bucket=bucket, Key="once", Body=b"2", IfMatch=etag)
    assert code_of(s3.get_object, Bucket=bucket, Key="once", IfMatch=etag) == refused
    wrong = "AAAAAAAAAAAAAAAAAAAAAA=="
    assert code_of(s3.put_object, Bucket=bucket, Key="once", Body=b"3", ContentMD5=wrong) == ("BadDigest", 400)
    assert s3.get_object(Bucket=bucket, Key="once")["Body"].read() == b"2"


def parts(s3, bucket):
    data, name = os.urandom(20_000_000), "transfers/big"
    pathlib.Path("big").write_bytes(data)
    s3.upload_file("big", bucket, name, ExtraArgs={"ContentType": "text/x", "Metadata": {"owner": "ada"}})
    s3.download_file(bucket, name, "again")
    assert pathlib.Path("again").read_bytes() == data
    head = s3.head_object(Bucket=bucket, Key=name, PartNumber=2)
    assert (head["PartsCount"], head["ContentLength"], head["Metadata"]) == (3, 8 << 20, {"owner": "ada"}), head
    which = {"Bucket": bucket, "Key": "in-parts"}
    upload = which | {"UploadId": s3.create_multipart_upload(**which)["UploadId"]}
    assert [found["Key"] for found in s3.list_multipart_uploads(Bucket=bucket)["Uploads"]] == ["in-parts"]
    first, last = os.urandom(5 << 20), b"the end"
    s3.upload_part(**upload, PartNumber=3, Body=b"replaced")
    done = [
        {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
        for number, body in [(3, last), (1, first), (2, b"small")]
    ]
    done.sort(key=lambda part: part["PartNumber"])
    assert [part["PartNumber"] for part in s3.list_parts(**upload)["Parts"]] == [1, 2, 3]
    complete = functools.partial(s3.complete_multipart_upload, **upload)
    assert code_of(complete, MultipartUpload={"Parts": done}) == ("EntityTooSmall", 400)
    assert code_of(complete, MultipartUpload={"Parts": done[::-1]}) == ("InvalidPartOrder", 400)
    wrong = [done[0], {"PartNumber": 3, "ETag": done[0]["ETag"]}]
    assert code_of(complete, MultipartUpload={"Parts": wrong}) == ("InvalidPart", 400)
    assert code_of(s3.get_object, **which) == ("NoSuchKey", 404)
    etag = complete(MultipartUpload={"Parts": [done[0], done[2]]})["ETag"]
    assert complete(MultipartUpload={"Parts": [done[0], done[2]]})["ETag"] == etag
    assert s3.get_object(**which)["Body"].read() == first + last
    got = s3.get_object(**which, Range=f"bytes={len(first) - 2}-{len(first) + 2}")
    assert got["Body"].read() == first[-2:] + last[:3]
    upload = which | {"UploadId": s3.create_multipart_upload(**which)["UploadId"]}
    s3.upload_part(**upload, PartNumber=1, Body=b"x")
    s3.abort_multipart_upload(**upload)
    assert code_of(s3.upload_part, **upload, PartNumber=1, Body=b"x") == ("NoSuchUpload", 404)
    # One that nobody ends does not keep the bucket from being deleted.
    s3.create_multipart_upload(**which)


def copies(s3, bucket):
    s3.put_object(Bucket=bucket, Key="from", Body=b"0123456789", Metadata={"a": "1"}, ContentType="text/x")
    source = {"Bucket": bucket, "Key": "from"}
    s3.copy_object(Bucket=bucket, Key="to", CopySource=source)
    got = s3.get_object(Bucket=bucket, Key="to")
    assert (got["Body"].read(), got["Metadata"], got["ContentType"]) == (b"0123456789", {"a": "1"}, "text/x")
    assert code_of(s3.copy_object, Bucket=bucket, Key="from", CopySource=source) == ("InvalidRequest", 400)
    s3.copy_object(Bucket=bucket, Key="from", CopySource=source, MetadataDirective="REPLACE", Metadata={"b": "2"})
    assert s3.head_object(Bucket=bucket, Key="from")["Metadata"] == {"b": "2"}
    s3.copy({"Bucket": bucket, "Key": "transfers/big"}, bucket, "transfers/copy")
    assert s3.get_object(Bucket=bucket, Key="transfers/copy")["Body"].read() == pathlib.Path("big").read_bytes()


def settings(s3, bucket):
    """What cannot be set is read as if nobody had set it, as tools do that look at a bucket first."""
    for name, code in [
        ("policy", "NoSuchBucketPolicy"),
        ("cors", "NoSuchCORSConfiguration"),
        ("tagging", "NoSuchTagSet"),
        ("lifecycle_configuration", "NoSuchLifecycleConfiguration"),
        ("encryption", "ServerSideEncryptionConfigurationNotFoundError"),
        ("website", "NoSuchWebsiteConfiguration"),
        ("replication", "ReplicationConfigurationNotFoundError"),
    ]:
        assert code_of(getattr(s3, f"get_bucket_{name}"), Bucket=bucket) == (code, 404), name
    lock = code_of(s3.get_object_lock_configuration, Bucket=bucket)
    assert lock == ("ObjectLockConfigurationNotFoundError", 404), lock
    assert "Status" not in s3.get_bucket_versioning(Bucket=bucket)
    assert s3.get_bucket_request_payment(Bucket=bucket)["Payer"] == "BucketOwner"
    for acl in [s3.get_bucket_acl(Bucket=bucket), s3.get_object_acl(Bucket=bucket, Key="a")]:
        assert [grant["Permission"] for grant in acl["Grants"]] == ["FULL_CONTROL"], acl
    assert s3.get_object_tagging(Bucket=bucket, Key="a")["TagSet"] == []
    assert code_of(s3.get_object_tagging, Bucket=bucket, Key="nothing") == ("NoSuchKey", 404)
    assert code_of(s3.get_bucket_policy, Bucket="no-such-bucket") == ("NoSuchBucket", 404)
    assert code_of(s3.put_bucket_acl, Bucket=bucket, ACL="public-read") == ("AccessControlListNotSupported", 400)
    kept = s3.get_public_access_block(Bucket=bucket)["PublicAccessBlockConfiguration"]
    assert all(kept.values()) and len(kept) == 4, kept


def tags(s3, bucket):
    """Objects and buckets have tags, which come with an upload or later, and go with a copy."""
    s3.put_object(Bucket=bucket, Key="tagged", Body=b"t", Tagging="a=1&b%20c=%C3%A9")
    wanted = [{"Key": "a", "Value": "1"}, {"Key": "b c", "Value": "\u00e9"}]
    assert s3.get_object_tagging(Bucket=bucket, Key="tagged")["TagSet"] == wanted
    assert s3.get_object(Bucket=bucket, Key="tagged")["TagCount"] == 2
    s3.copy_object(Bucket=bucket, Key="tagged-too", CopySource=f"{bucket}/tagged")
    assert s3.get_object_tagging(Bucket=bucket, Key="tagged-too")["TagSet"] == wanted
    s3.put_object_tagging(Bucket=bucket, Key="tagged", Tagging={"TagSet": wanted[1:]})
    assert s3.get_object_tagging(Bucket=bucket, Key="tagged")["TagSet"] == wanted[1:]
    s3.delete_object_tagging(Bucket=bucket, Key="tagged")
    assert s3.get_object_tagging(Bucket=bucket, Key="tagged")["TagSet"] == []
    many = {"TagSet": [{"Key": str(number), "Value": ""} for number in range(11)]}
    assert code_of(s3.put_object_tagging, Bucket=bucket, Key="tagged", Tagging=many) == ("BadRequest", 400)
    s3.put_bucket_tagging(Bucket=bucket, Tagging=many)
    assert s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == many["TagSet"]
    s3.delete_bucket_tagging(Bucket=bucket)
    assert code_of(s3.get_bucket_tagging, Bucket=bucket) == ("NoSuchTagSet", 404)


def pages(s3, bucket):
    """A page of another site may do what the bucket's rules say."""
    rule = {"AllowedOrigins": ["https://*.example.com"], "AllowedMethods": ["GET"], "ExposeHeaders": ["ETag"]}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == [rule]
    signer = boto3.client("s3", config=Config(signature_version="s3v4"))
    link = signer.generate_presigned_url("get_object", Params={"Bucket": bucket, "Key": "tagged"})

    def ask(origin, method, **headers):
        request = urllib.request.Request(link, method=method, headers={"Origin": origin, **headers})
        try:
            return urllib.request.urlopen(request)
        except urllib.error.HTTPError as error:
            return error

    asks = {"Access-Control-Request-Method": "GET"}
    site = "https://a.example.com"

    def allowed():
        return ask(site, "OPTIONS", **asks).headers["Access-Control-Allow-Origin"] == site

    until(allowed, "the rules are in force")
    answer = ask(site, "GET")
    assert answer.read() == b"t" and answer.headers["Access-Control-Expose-Headers"] == "ETag"
    assert ask("https://example.org", "OPTIONS", **asks).status == 403
    assert "Access-Control-Allow-Origin" not in ask("https://example.org", "GET").headers
    s3.delete_bucket_cors(Bucket=bucket)


def until(condition, what):
    """Other processes follow what is configured a moment later."""
    end = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < end, f"in vain: {what}"
        time.sleep(0.1)


def versions(s3, _bucket):
    """What was replaced or deleted is still there, and comes back."""
    bucket = "with-versions"
    s3.create_bucket(Bucket=bucket)
    first = s3.put_object(Bucket=bucket, Key="a/1", Body=b"before")
    assert "VersionId" not in first
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    assert s3.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
    ids = [s3.put_object(Bucket=bucket, Key="a/1", Body=body)["VersionId"] for body in (b"one", b"two")]
    read = lambda **which: s3.get_object(Bucket=bucket, Key="a/1", **which)["Body"].read()
    assert [read(), read(VersionId=ids[0]), read(VersionId="null")] == [b"two", b"one", b"before"]
    marker = s3.delete_object(Bucket=bucket, Key="a/1")
    assert marker["DeleteMarker"]
    assert code_of(s3.get_object, Bucket=bucket, Key="a/1") == ("NoSuchKey", 404)
    assert code_of(s3.get_object, Bucket=bucket, Key="a/1", VersionId=marker["VersionId"]) == ("MethodNotAllowed", 405)
    assert code_of(s3.get_object, Bucket=bucket, Key="a/1", VersionId="x") == ("InvalidArgument", 400)
    listed = list(s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1}))
    found = [version["VersionId"] for page in listed for version in page.get("Versions", [])]
    assert found == [ids[1], ids[0], "null"], found
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    s3.delete_object(Bucket=bucket, Key="a/1", VersionId=marker["VersionId"])
    assert read() == b"two"
    s3.copy_object(Bucket=bucket, Key="a/1", CopySource={"Bucket": bucket, "Key": "a/1", "VersionId": ids[0]})
    assert read() == b"one"
    assert code_of(s3.delete_bucket, Bucket=bucket) == ("BucketNotEmpty", 409)
    # A rule whose day has come removes what was before, and then the rest.
    rule = {"ID": "all", "Status": "Enabled", "Filter": {"Prefix": ""}}
    rule["Expiration"] = {"Date": datetime.datetime(2020, 1, 1, tzinfo=datetime.timezone.utc)}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == [rule]
    until(lambda: s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0, "the objects have expired")
    everything = s3.list_object_versions(Bucket=bucket)
    everything = everything["Versions"] + everything["DeleteMarkers"]
    keys = [{"Key": version["Key"], "VersionId": version["VersionId"]} for version in everything]
    assert "Errors" not in s3.delete_objects(Bucket=bucket, Delete={"Objects": keys})
    s3.delete_bucket(Bucket=bucket)


def races(s3, bucket):
    """Of many who create one key, one does."""

    def create(number):
        try:
            s3.put_object(Bucket=bucket, Key=f"race/{number // 16}", Body=str(number), IfNoneMatch="*")
            return 1
        except ClientError as error:
            assert error.response["Error"]["Code"] == "PreconditionFailed", error
            return 0

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        won = list(pool.map(create, range(320)))
    assert all(sum(won[start : start + 16]) == 1 for start in range(0, 320, 16)), won


def work(s3):
    bucket = "daily-work"
    s3.create_bucket(Bucket=bucket)
    s3.create_bucket(Bucket=bucket)
    assert [found["Name"] for found in s3.list_buckets()["Buckets"]] == [bucket]
    for step in [sizes, lists, settings, tags, pages, versions, locks, encryption, conditions, races, parts, copies]:
        step(s3, bucket)
    assert code_of(s3.get_object, Bucket=bucket, Key="nothing") == ("NoSuchKey", 404)
    assert code_of(s3.list_objects_v2, Bucket="no-such-bucket") == ("NoSuchBucket", 404)
    assert code_of(s3.create_bucket, Bucket="No_Bucket")[1] == 400
    assert code_of(s3.delete_bucket, Bucket=bucket) == ("BucketNotEmpty", 409)
    deleted = 0
    for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket):
        keys = [{"Key": item["Key"]} for item in page["Contents"]]
        answer = s3.delete_objects(Bucket=bucket, Delete={"Objects": keys})
        assert "Errors" not in answer, answer
        deleted += len(answer["Deleted"])
    s3.delete_bucket(Bucket=bucket)
    assert s3.list_buckets()["Buckets"] == []
    print(f"{deleted} objects were written, read, listed and deleted")


def hosts(_s3):
    """Addresses buckets as hosts, with names that DNS would know."""
    find = socket.getaddrinfo
    socket.getaddrinfo = lambda host, *rest, **more: find("127.0.0.1", *rest, **more)
    s3 = boto3.client("s3", config=Config(s3={"addressing_style": "virtual"}))
    asked = []
    s3.meta.events.register("before-send.s3", lambda request, **_: asked.append(request.url))
    s3.create_bucket(Bucket="own-host")
    for key in ["a b//c", "own-host/x"]:
        s3.put_object(Bucket="own-host", Key=key, Body=key.encode())
        assert s3.get_object(Bucket="own-host", Key=key)["Body"].read() == key.encode()
    assert [found["Key"] for found in s3.list_objects_v2(Bucket="own-host")["Contents"]] == ["a b//c", "own-host/x"]
    link = s3.generate_presigned_url("get_object", Params={"Bucket": "own-host", "Key": "a b//c"})
    asked.append(link)
    assert urllib.request.build_opener(urllib.request.ProxyHandler({})).open(link).read() == b"a b//c"
    assert all(url.startswith("http://own-host.s3.photon.test:") for url in asked), asked
    assert [found["Name"] for found in s3.list_buckets()["Buckets"]] == ["own-host"]


def write(s3):
    """Writes objects and notes each that was acknowledged, until there is a file called `enough`."""
    s3.create_bucket(Bucket="kept")
    with open("acknowledged", "a", buffering=1) as acknowledged:

        def one_after_the_other(writer):
            dice, number = random.Random(writer), 0
            while not os.path.exists("enough"):
                number += 1
                data = dice.randbytes(dice.choice([10, 5_000, 20_000, 300_000]))
                with contextlib.suppress(ClientError, BotoCoreError):
                    write_noted(s3, f"{writer}/{number % 200}", data, number, acknowledged)

        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(one_after_the_other, range(WRITERS)))


def steady(s3):
    """Writes and reads objects, none of which may fail, until there is a file called `enough`. Tells how long the slowest of 100
    took, before and after there was one called `killed`."""
    s3.create_bucket(Bucket="kept")
    took = {False: [], True: []}
    with open("acknowledged", "a", buffering=1) as acknowledged:

        def one_after_the_other(writer):
            dice, number = random.Random(writer), 0
            while not os.path.exists("enough"):
                number += 1
                data = dice.randbytes(dice.choice([20_000, 300_000]))
                begun, killed = time.monotonic(), os.path.exists("killed")
                write_noted(s3, f"{writer}/{number}", data, 1, acknowledged)
                read_whole(s3, f"{writer}/{dice.randint(1, number)}")
                took[killed].append(time.monotonic() - begun)

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(one_after_the_other, range(4)))
    before, after = (sorted(took[killed])[len(took[killed]) * 99 // 100] for killed in (False, True))
    print(f"{1000 * before:.0f} {1000 * after:.0f}")


def write_more(s3):
    """Writes a few objects and reads them back. No request may fail."""
    with open("acknowledged", "a") as acknowledged:
        for number in range(1, 21):
            write_noted(s3, f"more/{number}", random.randbytes(100_000 * number), 1, acknowledged)
            read_whole(s3, f"more/{number}")


def write_noted(s3, key, data, number, acknowledged):
    """Writes an object with its own hash and a number, and notes it once it is acknowledged."""
    own = {"sha256": hashlib.sha256(data).hexdigest(), "number": str(number)}
    s3.put_object(Bucket="kept", Key=key, Body=data, Metadata=own)
    acknowledged.write(f"{key} {number}\n")


def read_whole(s3, key):
    """The number of an object, which has to be as its own metadata says."""
    got = s3.get_object(Bucket="kept", Key=key)
    assert hashlib.sha256(got["Body"].read()).hexdigest() == got["Metadata"]["sha256"], key
    return int(got["Metadata"]["number"])


def verify(s3):
    """Each object is at least as new as the last one that was acknowledged, whole, and with its own metadata."""
    newest = {}
    for line in pathlib.Path("acknowledged").read_text().splitlines():
        key, number = line.split()
        newest[key] = max(int(number), newest.get(key, 0))
    for key, number in newest.items():
        assert read_whole(s3, key) >= number, (key, number)
    print(f"{len(newest)} acknowledged objects are there, whole")


if __name__ == "__main__":
    os.chdir(pathlib.Path(__file__).parent)
    # While something fails, a request is tried once, for a short time.
    once = {"retries": {"total_max_attempts": 1}, "read_timeout": 10}
    config = once if sys.argv[1] in ("write", "steady", "write_more") else {}
    client = boto3.client("s3", config=Config(max_pool_connections=32, **config))
    tasks = {task.__name__: task for task in (work, hosts, write, steady, write_more, verify)}
    tasks[sys.argv[1]](client)
