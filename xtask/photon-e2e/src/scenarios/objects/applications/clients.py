"""What applications send by default: odd headers, conditions, checksums, scoped keys, ACLs, and a Docker registry."""

import base64
import hashlib
import json
import os
import socket
import subprocess
import zlib
from datetime import timedelta
from pathlib import Path
from typing import Any

import access
import boto3
import version_2
from harness import MIB, S3, Key, client, equal, kill, multipart, new_key, outcome, photon, send, spawn, start_cloud, wait_for


def headers(s3: Any, key: Key) -> None:
    url = f"{S3}/web/a"
    stored = {"Expires": "0", "Content-Disposition": 'attachment; filename="Müller.pdf"', "x-amz-storage-class": "REDUCED_REDUNDANCY"}
    etag = send("PUT", url, stored | {"x-amz-tagging": "a=b"}, b"hello", key).headers["ETag"]
    head = send("HEAD", url, key=key).headers
    for name, value in (stored | {"x-amz-tagging-count": "1", "Vary": "Origin"}).items():
        equal(head[name].encode("latin-1").decode(), value)
    s3.copy_object(Bucket="web", Key="b", CopySource="web/a")
    equal([entry["StorageClass"] for entry in s3.list_objects_v2(Bucket="web")["Contents"]], ["REDUCED_REDUNDANCY", "STANDARD"])
    for name, value, status in [("If-Unmodified-Since", "Tue, 9 Aug 2022 01:01:01 GMT", 412), ("If-Match", f'"x", {etag}', 200),
                                ("If-Match", '"x", "y"', 412), ("If-None-Match", f'W/"x", W/{etag}', 304)]:
        equal(send("GET", url, {name: value}, key=key).status, status, value)
    error = send("GET", url, {"Range": "bytes=9-"}, key=key)
    equal((error.status, error.headers["Content-Range"]), (416, "bytes */5"))
    assert f"<RequestId>{error.headers['x-amz-request-id']}<".encode() in error.body, error
    equal(outcome(s3.create_bucket, Bucket="a.-b"), "InvalidBucketName")
    equal(outcome(s3.put_object, Bucket="web", Key="b", StorageClass="FAST"), "InvalidStorageClass")
    equal(outcome(s3.copy_object, Bucket="web", Key="b", CopySource="web/a", MetadataDirective="MERGE"), "InvalidArgument")


def multipart_uploads(s3: Any) -> None:
    rules = [{"ID": "old", "Prefix": "big", "Status": "Enabled", "Expiration": {"Days": 9}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}]
    s3.put_bucket_lifecycle_configuration(Bucket="web", LifecycleConfiguration={"Rules": rules})
    equal(s3.get_bucket_lifecycle_configuration(Bucket="web")["Rules"], rules)
    at, bodies = {"Bucket": "web", "Key": "big"}, [bytes(5 * MIB), b"end"]
    repeated = s3.complete_multipart_upload(**multipart(s3, "web", "big", bodies, ChecksumAlgorithm="CRC32"))
    assert repeated["ChecksumCRC32"].endswith("-2") and 'rule-id="old"' in repeated["Expiration"], repeated
    sums = [base64.b64encode(zlib.crc32(body).to_bytes(4, "big")).decode() for body in bodies]
    equal([part["ChecksumCRC32"] for part in s3.get_object_attributes(**at, ObjectAttributes=["ObjectParts"])["ObjectParts"]["Parts"]], sums)
    part = s3.get_object(**at, PartNumber=2, ChecksumMode="ENABLED")
    equal((part["ChecksumCRC32"], part["Body"].read()), (sums[1], b"end"))
    equal(s3.create_multipart_upload(**at)["AbortRuleId"], "old")
    [upload] = s3.list_multipart_uploads(Bucket="web")["Uploads"]
    s3.upload_part(**at, UploadId=upload["UploadId"], PartNumber=1, Body=b"x")
    equal(outcome(s3.complete_multipart_upload, **at, UploadId=upload["UploadId"], MultipartUpload={"Parts": []}), "MalformedXML")
    for seconds, expected in [(1, "PreconditionFailed"), (0, "ok")]:
        initiated = upload["Initiated"] + timedelta(seconds=seconds)
        equal(outcome(s3.abort_multipart_upload, **at, UploadId=upload["UploadId"], IfMatchInitiatedTime=initiated), expected)


def conditional_deletes(s3: Any) -> None:
    photon("storage bucket versioning web on")
    for by_version in [False, True]:
        s3.put_object(Bucket="web", Key="d", Body=b"12")
        head = s3.head_object(Bucket="web", Key="d")
        at = {"Key": "d"} | ({"VersionId": head["VersionId"]} if by_version else {})
        for header, field, wrong in [("IfMatch", "ETag", '"x"'), ("IfMatchSize", "Size", 3),
                                     ("IfMatchLastModifiedTime", "LastModifiedTime", head["LastModified"] - timedelta(seconds=1))]:
            equal(outcome(s3.delete_object, Bucket="web", **at, **{header: wrong}), "PreconditionFailed", header)
            equal(s3.delete_objects(Bucket="web", Delete={"Objects": [at | {field: wrong}]})["Errors"][0]["Code"], "PreconditionFailed")
        s3.head_object(Bucket="web", **at)
        s3.delete_object(Bucket="web", **at, IfMatch=head["ETag"], IfMatchSize=2, IfMatchLastModifiedTime=head["LastModified"])
        equal(outcome(s3.head_object, Bucket="web", **at), "404")


def replicate_to_another_bucket(s3: Any) -> None:
    s3.create_bucket(Bucket="mirror")
    key = new_key("--bucket mirror --prefix web/")
    Path("secret").write_text(key["secret_key"])
    photon(f"storage replication set web s3://mirror/web --endpoint {S3} --access-key {key['access_key']} --secret-key-file secret")


def mirror_is_equal(s3: Any) -> None:
    wait_for("replication", lambda: "in sync" in photon("storage replication status"))
    here, there = ({entry["Key"].removeprefix("web/"): entry["ETag"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]}
                   for bucket in ["web", "mirror"])
    equal(there, here)


def profiles() -> None:
    os.mkdir(".aws")
    with open(".aws/config", "a") as config:
        for _ in range(2):
            subprocess.run([os.environ["PHOTON"], "storage", "key", "create"], stdout=config, check=True)
    for profile in ["photon", "photon-2"]:
        url = boto3.Session(profile_name=profile).client("s3").generate_presigned_url("get_object", {"Bucket": "web", "Key": "a"})
        equal(send("GET", url).body, b"hello")


def docker_registry(s3: Any) -> None:
    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", 5000)) == 0

    s3.create_bucket(Bucket="registry")
    key = new_key("--bucket registry")
    storage = {"accesskey": key["access_key"], "secretkey": key["secret_key"], "region": key["region"], "regionendpoint": S3, "bucket": "registry"}
    Path("registry.yml").write_text(json.dumps({"version": "0.1", "storage": {"s3": storage}, "http": {"addr": "127.0.0.1:5000"}}))
    spawn("registry", "docker-registry", "serve", "registry.yml")
    wait_for("the registry", is_listening)
    blobs, binary = "http://127.0.0.1:5000/v2/app/blobs", {"Content-Type": "application/octet-stream"}
    for chunks in [[b"small"], [os.urandom(6 * MIB), b"end"], [b"two", b"chunks"], [b""], [b"", b""]]:
        digest = f"sha256:{hashlib.sha256(b''.join(chunks)).hexdigest()}"
        upload = send("POST", f"{blobs}/uploads/").headers["Location"]
        for chunk in chunks[:-1]:
            upload = send("PATCH", upload, binary, chunk).headers["Location"]
        stored = send("PUT", f"{upload}&digest={digest}", binary, chunks[-1])
        equal(stored.status, 201, stored.body)
        assert send("GET", send("GET", f"{blobs}/{digest}").headers["Location"]).body == b"".join(chunks)


def behind_a_proxy(key: Key) -> None:
    assert b"eu-home-1" in send("GET", f"{S3}/web?location", key=key).body
    equal(send("HEAD", f"{S3}/web", key=key).headers["x-amz-bucket-region"], "eu-home-1")
    equal(send("GET", f"{S3}/_health").status, 200)
    key = key | {"region": "eu-home-1"}
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::web/*"}
    conditions = [{"Bool": {"aws:SecureTransport": "false"}}, {"NotIpAddress": {"aws:SourceIp": "192.0.2.7"}}]
    client(key).put_bucket_policy(Bucket="web", Policy=json.dumps({"Statement": [{**deny, "Condition": one} for one in conditions]}))
    url = client(key).generate_presigned_url("get_object", {"Bucket": "web", "Key": "a"})
    for peer, hops, scheme, status in [("127.0.0.1", "192.0.2.7", "https", 403), ("127.0.0.2", "192.0.2.7", "http", 403),
                                       ("127.0.0.2", "192.0.2.7, 192.0.2.8", "https", 403), ("127.0.0.2", "192.0.2.7", "https", 200)]:
        response = send("GET", url, {"X-Forwarded-For": hops, "X-Forwarded-Proto": scheme}, source=peer)
        equal(response.status, status, (peer, hops, scheme))
    line = logged(response.headers["x-amz-request-id"])
    assert all(part in line for part in ["192.0.2.7", key["access_key"], "GetObject", "/web/a"]) and "Signature" not in line, line


def logged(text: str) -> str:
    """Returns the first line of the access log that contains the text. Audit entries are in the same file."""
    def matches() -> list[str]:
        lines = Path("cloud/logs/lightningstor.log").read_text().splitlines()
        return [line for line in lines if '"message":"S3 request"' in line and text in line]

    wait_for(f"{text} in the access log", matches)
    return matches()[0]


def log_omits_signatures(key: Key) -> None:
    signatures = version_2.upload_for_log(key, "web", "by-link")
    assert key["access_key"] in logged("/web/by-link")
    log = Path("cloud/logs/lightningstor.log").read_text()
    equal([signature for signature in signatures if signature in log], [])


def connection_reuse(key: Key) -> None:
    """A refusal whose body never arrives closes the connection, and announces it. Other responses keep it open."""
    with socket.create_connection(("127.0.0.1", 9000), timeout=60) as connection:
        connection.sendall(b"PUT /web?tagging HTTP/1.1\r\nHost: 127.0.0.1:9000\r\nContent-Length: 10\r\n\r\n")
        response = connection.makefile("rb").read().lower()
    assert response.startswith(b"http/1.1 403") and b"connection: close" in response, response
    for method, body, status in [("GET", b"", 404), ("PUT", b"data", 200), ("DELETE", b"", 204)]:
        kept = send(method, f"{S3}/web/reused", body=body, key=key)
        equal((kept.status, kept.headers["Connection"]), (status, None))
    too_large_to_drain = send("PUT", f"{S3}/web/reused", body=bytes(MIB // 2))
    equal((too_large_to_drain.status, too_large_to_drain.headers["Connection"]), (403, "close"))


def main() -> None:
    cloud, key = start_cloud(), new_key()
    s3 = client(key)
    s3.create_bucket(Bucket="web")
    assert "/web" in logged("CreateBucket")
    connection_reuse(key)
    headers(s3, key)
    for check in [replicate_to_another_bucket, multipart_uploads, conditional_deletes,
                  access.scoped_keys, access.public_acls, access.grants, docker_registry]:
        check(s3)
    s3.delete_object(Bucket="web", Key="b")
    version_2.check(key)
    profiles()
    mirror_is_equal(s3)
    kill(cloud)
    config = Path("cloud/config/lightningstor.toml")
    config.write_text(config.read_text().replace("[s3]\n", '[s3]\nregion = "eu-home-1"\ntrusted_proxies = ["127.0.0.2"]\naccess_log = "all"\n'))
    start_cloud()
    log_omits_signatures(key)
    behind_a_proxy(key)


if __name__ == "__main__":
    main()
