"""Every acknowledged change reaches its webhook, although the receiver and the cloud are killed under writes."""

import base64
import hashlib
import hmac
import json
import os
import random
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any
from urllib.parse import unquote_plus

from botocore.exceptions import BotoCoreError, ClientError
from harness import client, equal, kill, multipart, new_key, outcome, photon, photon_json, post_form, spawn, start_cloud, wait_for

RECEIVER = "http://127.0.0.1:8080"
SIGNING_KEY = b"a key of more than 16 bytes"
CHANGES = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]
Change = tuple[str, str, str]


def start_receiver() -> subprocess.Popen[bytes]:
    return spawn("receiver", sys.executable, str(Path(__file__).with_name("receiver.py")), "127.0.0.1", "8080", "received")


def requests(path: str) -> list[dict[str, Any]]:
    """The requests that the receiver has logged. A kill may have cut one short, which it then did not acknowledge."""
    lines = Path("received").read_text().splitlines()
    return [request for line in lines if line.endswith('"}') and (request := json.loads(line))["path"] == path]


def records(path: str) -> list[dict[str, Any]]:
    return [json.loads(request["body"])["Records"][0] for request in requests(path)]


def change_of(record: dict[str, Any]) -> Change:
    return record["eventName"], unquote_plus(record["s3"]["object"]["key"]), record["s3"]["object"].get("versionId", "")


def webhook(name: str) -> dict[str, Any]:
    return next(row for row in photon_json("storage webhook list") if row["name"] == name)


def subscribe(s3: Any, name: str, path: str, options: str = "", arn: str = "arn", **queue: object) -> None:
    """Creates a bucket and a webhook of the same name."""
    s3.create_bucket(Bucket=name)
    photon(f"storage webhook set {name} --url {RECEIVER}{path} {options}")
    configuration = {"QueueArn": webhook(name)[arn], "Events": CHANGES, "Id": "all", **queue}
    s3.put_bucket_notification_configuration(Bucket=name, NotificationConfiguration={"QueueConfigurations": [configuration]})
    equal(s3.get_bucket_notification_configuration(Bucket=name)["QueueConfigurations"], [configuration])


def wait_until_delivered(name: str) -> None:
    wait_for(f"the events of {name}", lambda: webhook(name)["pending_events"] == 0)


class Writer(threading.Thread):
    """Changes a few keys, and records each acknowledged change."""

    def __init__(self, s3: Any, seed: str) -> None:
        super().__init__(daemon=True)
        self.s3 = s3
        self.random = random.Random(seed)
        self.stop = threading.Event()
        self.acknowledged: list[Change] = []

    def run(self) -> None:
        while not self.stop.is_set():
            try:
                self.acknowledged.append(self.change())
            except (BotoCoreError, ClientError):
                self.stop.wait(0.05)

    def change(self) -> Change:
        key = f"key {self.random.randrange(20)}"
        choice = self.random.random()
        if choice < 0.6:
            body = self.random.randbytes(self.random.choice([10, 20_000]))
            return "ObjectCreated:Put", key, self.s3.put_object(Bucket="kills", Key=key, Body=body)["VersionId"]
        if choice < 0.8 or not self.acknowledged or self.acknowledged[-1][0] == "ObjectRemoved:Delete":
            return "ObjectRemoved:DeleteMarkerCreated", key, self.s3.delete_object(Bucket="kills", Key=key)["VersionId"]
        # An earlier attempt without a response has its event too, if it took effect.
        _, key, version = self.acknowledged[-1]
        self.s3.delete_object(Bucket="kills", Key=key, VersionId=version)
        return "ObjectRemoved:Delete", key, version

    def proceed(self) -> None:
        goal = len(self.acknowledged) + 30
        wait_for("more changes", lambda: len(self.acknowledged) >= goal)


def each_operation_has_its_event(s3: Any, access_key: str) -> None:
    Path("token").write_text("sesame\n")
    Path("secret").write_text(f"whsec_{base64.b64encode(SIGNING_KEY).decode()}\n")
    rules = [{"Name": "prefix", "Value": "in/"}, {"Name": "suffix", "Value": ".jpg"}]
    subscribe(s3, "photos", "/photos", "--token-file token --signing-secret-file secret", Filter={"Key": {"FilterRules": rules}},
              Events=[*CHANGES, "s3:ObjectTagging:*", "s3:ObjectAccessed:Get"])
    photo = {"Bucket": "photos", "Key": "in/a b+ü.jpg"}
    for ignored in "out/a.jpg", "in/a.txt":
        s3.put_object(Bucket="photos", Key=ignored)
    stored = s3.put_object(**photo, Body=b"photo")
    equal(outcome(s3.put_object, **photo, IfNoneMatch="*"), "PreconditionFailed")
    s3.head_object(**photo)
    s3.get_object(**photo)["Body"].read()
    s3.put_object_tagging(**photo, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3.delete_object_tagging(**photo)
    s3.copy_object(**photo, CopySource="photos/out/a.jpg")
    multipart(s3, "photos", photo["Key"], [b"part"])
    equal(post_form(s3, "photos", photo["Key"]), 204)
    s3.delete_objects(Bucket="photos", Delete={"Objects": [{"Key": photo["Key"]}, {"Key": "in/absent.jpg"}]})
    wait_until_delivered("photos")
    events = sorted(records("/photos"), key=lambda record: record["s3"]["object"]["sequencer"])
    names = ["ObjectCreated:Put", "ObjectAccessed:Get", "ObjectTagging:Put", "ObjectTagging:Delete", "ObjectCreated:Copy",
             "ObjectCreated:CompleteMultipartUpload", "ObjectCreated:Post", "ObjectRemoved:Delete"]
    equal([change_of(record) for record in events], [(name, photo["Key"], "") for name in names])
    equal([events[0]["s3"]["object"][field] for field in ("size", "eTag")], [5, stored["ETag"].strip('"')])
    equal(events[0]["responseElements"]["x-amz-request-id"], stored["ResponseMetadata"]["RequestId"])
    equal(events[0]["userIdentity"]["principalId"], access_key)
    for request in requests("/photos"):
        headers = request["headers"]
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.{request['body']}".encode()
        equal(headers["webhook-signature"], f"v1,{base64.b64encode(hmac.digest(SIGNING_KEY, signed, hashlib.sha256)).decode()}")
        equal(headers["authorization"], "Bearer sesame")
    assert "sesame" not in photon("--output json storage webhook list") + Path("cloud/logs/lightningstor.log").read_text()


def full_queue_refuses_changes(s3: Any) -> None:
    subscribe(s3, "stuck", "/hang", "--max-pending 5")
    results = [outcome(s3.put_object, Bucket="stuck", Key=str(number)) for number in range(7)]
    equal(results, ["ok"] * 5 + ["SlowDown"] * 2)
    equal(outcome(s3.delete_object, Bucket="stuck", Key="0"), "SlowDown")
    equal(s3.list_objects_v2(Bucket="stuck")["KeyCount"], 5)
    equal(webhook("stuck")["state"], "full")
    photon("storage webhook delete stuck --force", fails_with="still sends events")


def problems() -> str:
    return subprocess.run([os.environ["PHOTON"], "status"], capture_output=True, text=True, check=False).stderr


def reads_outlast_a_dead_receiver(s3: Any) -> None:
    subscribe(s3, "reads", "/hang", "--max-pending 6", arn="minio_arn", Events=[*CHANGES, "s3:ObjectAccessed:*"])
    for pending in [3, 4, 5, 6]:
        s3.put_object(Bucket="reads", Key="a")
        for read in [s3.get_object, s3.head_object] * 4:
            read(Bucket="reads", Key="a")
        equal(webhook("reads")["pending_events"], pending)
    wait_for("the operator's warning", lambda: "read events of bucket reads are dropped" in problems())
    photon("storage event remove reads all")
    photon("storage webhook delete reads --force")


def rejected_event_blocks_no_other(s3: Any) -> None:
    subscribe(s3, "mixed", "/mixed", arn="minio_arn")
    for key in "poison", "good":
        s3.put_object(Bucket="mixed", Key=key, ContentType="text/plain")
    wait_for("the rejection", lambda: "500" in webhook("mixed")["error"] and webhook("mixed")["pending_events"] == 1)
    equal([json.loads(request["body"])["Key"] for request in requests("/mixed")], ["mixed/good"])
    equal(records("/mixed")[0]["s3"]["object"]["contentType"], "text/plain")
    wait_for("the operator's warning", lambda: "webhook mixed of project default is failing" in problems())
    photon("storage event remove mixed all")
    photon("storage webhook delete mixed", fails_with="pending events")
    photon("storage webhook delete mixed --force")
    wait_for("the end of the warning", lambda: "webhook mixed" not in problems())


def main() -> None:
    Path("received").touch()
    cloud = start_cloud()
    receiver = start_receiver()
    key = new_key()
    s3 = client(key)
    # The receiver of this webhook hangs during the other checks.
    full_queue_refuses_changes(s3)
    each_operation_has_its_event(s3, key["access_key"])
    rejected_event_blocks_no_other(s3)
    reads_outlast_a_dead_receiver(s3)

    subscribe(s3, "kills", "/kills")
    photon("storage bucket versioning kills on")
    writers = [Writer(s3, f"{Path('seed').read_text()} {number}") for number in range(3)]
    for writer in writers:
        writer.start()
    for _ in range(2):
        writers[0].proceed()
        kill(cloud)
        cloud = start_cloud()
        writers[1].proceed()
        kill(receiver)
        writers[2].proceed()
        wait_for("the outage to be reported", lambda: webhook("kills")["state"] == "failing")
        receiver = start_receiver()
    # The last events are only in the queue when the cloud dies.
    kill(receiver)
    writers[0].proceed()
    kill(cloud)
    for writer in writers:
        writer.stop.set()
        writer.join()
    start_receiver()
    start_cloud()
    wait_until_delivered("kills")
    delivered = {change_of(record) for record in records("/kills")}
    acknowledged = {change for writer in writers for change in writer.acknowledged}
    equal(acknowledged - delivered, set(), "lost events")
    # The events also describe the changes whose responses were lost, and no others.
    expected = {change[1:] for change in delivered} - {change[1:] for change in delivered if change[0] == "ObjectRemoved:Delete"}
    pages = s3.get_paginator("list_object_versions").paginate(Bucket="kills")
    stored = {(entry["Key"], entry["VersionId"]) for page in pages for kind in ("Versions", "DeleteMarkers") for entry in page.get(kind, [])}
    equal(stored ^ expected, set(), "versions that differ from the events")

    # Pending events outlive their bucket, and follow their webhook to a new URL.
    photon("storage event remove stuck all")
    photon("storage bucket delete stuck --recursive --yes")
    photon(f"storage webhook set stuck --url {RECEIVER}/moved")
    wait_until_delivered("stuck")
    equal({change_of(record)[1] for record in records("/moved")}, set("01234"))
    Path("notes").write_text(f"{len(acknowledged)} acknowledged changes, {len(records('/kills')) - len(delivered)} repeated events\n")


main()
