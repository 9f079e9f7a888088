"""boto3 presigns with Signature Version 2 by default. Its URLs and forms work for objects, within scopes and policies."""

import http.client
import json
import ssl
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, quote, urlsplit
from xml.etree import ElementTree

import boto3
from botocore.config import Config
from harness import Key, Response, equal, member, new_key, outcome, post_form, send

BUCKET = "presigned"
KEY = "in/a b+ü~(1)//c"
WEEK_S = 7 * 86_400


def default_client(key: Key, config: Config | None = None) -> Any:
    return boto3.client("s3", endpoint_url=key["endpoint"], region_name="us-east-1", aws_access_key_id=key["access_key"],
                        aws_secret_access_key=key["secret_key"], aws_session_token=key.get("session_token"), config=config)


def presign(s3: Any, operation: str, lifetime_s: int = 3_600, **parameters: object) -> str:
    url = str(s3.generate_presigned_url(operation, {"Bucket": BUCKET, "Key": KEY, **parameters}, lifetime_s))
    assert "AWSAccessKeyId=" in url, url
    return url


def assert_needs_version_4(response: Response) -> None:
    assert response.status == 400 and b"signature_version" in response.body, response


def objects(s3: Any) -> None:
    upload = presign(s3, "put_object", ContentType="text/csv", Metadata={"Origin": "two  words"})
    for headers in [{"Content-Type": "text/csv", "x-amz-meta-origin": "two  words"}, {}]:
        equal(send("PUT", upload, headers, b"data").status, 200)
        head = send("HEAD", presign(s3, "head_object"))
        equal([head.headers["Content-Type"], head.headers["x-amz-meta-origin"]], ["text/csv", "two  words"])
    equal(send("PUT", upload, {"x-amz-tagging": "a=b"}).status, 403)
    disposition = 'attachment; filename="a&b.csv"'
    download = send("GET", presign(s3, "get_object", WEEK_S, ResponseContentDisposition=disposition), {"Range": "bytes=1-"})
    equal([download.body, download.headers["Content-Disposition"]], [b"ata", disposition])
    equal(send("DELETE", presign(s3, "delete_object")).status, 204)
    equal(send("GET", presign(s3, "get_object")).status, 404)
    assert "AWSAccessKeyId" in s3.generate_presigned_post(BUCKET, KEY)["fields"]
    equal(post_form(s3, BUCKET, KEY), 204)
    equal(send("GET", presign(s3, "get_object")).body, b"form")


def parts(s3: Any) -> None:
    created = send("POST", presign(s3, "create_multipart_upload"))
    upload = ElementTree.fromstring(created.body).findtext("{*}UploadId")
    etag = send("PUT", presign(s3, "upload_part", UploadId=upload, PartNumber=1), body=b"part").headers["ETag"]
    document = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    equal(send("POST", presign(s3, "complete_multipart_upload", UploadId=upload), body=document.encode()).status, 200)
    equal(send("GET", presign(s3, "get_object")).body, b"part")


def limits(key: Key) -> None:
    s3 = default_client(key)
    for lifetime_s in [-5, WEEK_S + 3_600]:
        equal(send("GET", presign(s3, "get_object", lifetime_s)).status, 403, lifetime_s)
    assert_needs_version_4(send("GET", presign(s3, "get_object") + "&retention"))
    assert_needs_version_4(send("GET", presign(s3, "get_object_acl")))
    assert_needs_version_4(send("GET", s3.generate_presigned_url("list_objects", {"Bucket": BUCKET})))
    assert_needs_version_4(send("GET", key["endpoint"], {"Authorization": f"AWS {key['access_key']}:AAAA"}))
    equal(outcome(default_client(key, Config(signature_version="s3")).get_object, Bucket=BUCKET, Key=KEY), "InvalidRequest")


def statuses(key: Key) -> list[int]:
    """The results of a download, an upload and a form."""
    s3 = default_client(key)
    return [send("GET", presign(s3, "get_object")).status, send("PUT", presign(s3, "put_object")).status, post_form(s3, BUCKET, KEY)]


def new_session(token: str) -> Key:
    connection = http.client.HTTPSConnection("127.0.0.1", 7202, context=ssl.create_default_context(cafile="cloud/pki/ca.crt"))
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    connection.request("POST", "/photon.lightningstor.v1.Sessions/CreateSession", "{}", headers)
    return dict(json.load(connection.getresponse()))


def check(other_project: Key) -> None:
    member("links")
    key = new_key("--project links")
    session = new_session(Path("links.token").read_text().strip())
    owner = default_client(key)
    owner.create_bucket(Bucket=BUCKET)
    for signer in [key, session, new_key(f"--project links --bucket {BUCKET} --prefix in/")]:
        s3 = default_client(signer)
        objects(s3)
        parts(s3)
    limits(key)

    equal(statuses(new_key("--project links --read-only")), [200, 403, 403])
    for signer in [other_project, key | {"secret_key": "wrong"}, new_key(f"--project links --bucket {BUCKET} --prefix out/")]:
        equal(statuses(signer), [403] * 3)
    equal(statuses(session | {"session_token": "wrong"}), [400] * 3)
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": f"arn:aws:s3:::{BUCKET}/*",
            "Condition": {"StringNotEquals": {"s3:signatureversion": "AWS4-HMAC-SHA256"}}}
    owner.put_bucket_policy(Bucket=BUCKET, Policy=json.dumps({"Statement": deny}))
    equal(statuses(key), [403] * 3)
    equal(outcome(owner.get_object, Bucket=BUCKET, Key=KEY), "ok")


def upload_for_log(key: Key, bucket: str, name: str) -> list[str]:
    """Uploads an object, and returns both spellings of the signature."""
    url = presign(default_client(key), "put_object", Bucket=bucket, Key=name)
    equal(send("PUT", url).status, 200)
    signature = parse_qs(urlsplit(url).query)["Signature"][0]
    return [signature, quote(signature, safe="")]
