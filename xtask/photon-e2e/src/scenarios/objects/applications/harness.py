"""A cloud, MinIO and boto3 clients for the scripts beside this one. They run in a network namespace of their own."""

import atexit
import http.client
import json
import os
import select
import signal
import subprocess
import time
import urllib.parse
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError

MIB = 1 << 20
S3 = "http://127.0.0.1:9000"
DENIED = "AccessDenied"
Key = dict[str, str]
MINIO: Key = {"endpoint": "http://127.0.0.1:9100", "region": "us-east-1", "access_key": "minio", "secret_key": "minio-secret"}

for name in list(os.environ):
    if name.startswith("AWS_") or name.lower().endswith("_proxy"):
        del os.environ[name]
os.environ.update(HOME=os.getcwd(), PHOTON_CONFIG=os.path.abspath("context.toml"), AWS_EC2_METADATA_DISABLED="true")


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


def equal(found: object, expected: object, what: object = "") -> None:
    assert found == expected, f"{what}: found {found!r}, expected {expected!r}"


def wait_for(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + 150
    while not is_done():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)


def spawn(name: str, *command: str, **env: str) -> subprocess.Popen[bytes]:
    with open(f"{name}.log", "w") as log:
        process = subprocess.Popen(command, env=os.environ | env, stdout=log, stderr=log)
    atexit.register(kill, process)
    return process


def kill(process: subprocess.Popen[bytes]) -> None:
    """Sends SIGKILL to a process and its children."""
    if process.poll() is not None:
        return
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)
    children = [pid for task in Path(f"/proc/{process.pid}/task").iterdir() for pid in (task / "children").read_text().split()]
    for child in children:
        handle = os.pidfd_open(int(child))
        signal.pidfd_send_signal(handle, signal.SIGKILL)
        select.select([handle], [], [])
        os.close(handle)
    process.kill()
    process.wait()


def start_cloud() -> subprocess.Popen[bytes]:
    process = spawn("up", os.environ["PHOTON"], "up", "--data", "cloud")
    wait_for("photon up", lambda: process.poll() is not None or "PhotonCloud is up" in Path("up.log").read_text())
    assert process.poll() is None, Path("up.log").read_text()
    return process


def start_minio() -> subprocess.Popen[bytes]:
    process = spawn("minio", "stores/bin/minio", "server", "--quiet", "--address", "127.0.0.1:9100", "minio", MINIO_UPDATE="off",
                    MINIO_BROWSER="off", MINIO_ROOT_USER=MINIO["access_key"], MINIO_ROOT_PASSWORD=MINIO["secret_key"])
    wait_for("MinIO", lambda: outcome(client(MINIO).list_buckets) == "ok")
    return process


def photon(command: str, fails_with: str | None = None, **env: str) -> str:
    arguments = [os.environ["PHOTON"], "--timeout-s", "60", *command.split()]
    done = subprocess.run(arguments, env=os.environ | env, capture_output=True, text=True, check=False)
    assert (done.returncode == 0) == (fails_with is None) and (fails_with or "") in done.stderr, done
    return done.stdout


def photon_json(command: str) -> Any:
    return json.loads(photon(f"--output json {command}"))


def new_key(options: str = "") -> Key:
    return dict(photon_json(f"storage key create {options}"))


def client(key: Key, service: str = "s3") -> Any:
    config = Config(signature_version="s3v4" if service == "s3" else "v4", retries={"max_attempts": 0}, parameter_validation=False)
    return boto3.client(service, endpoint_url=key["endpoint"], region_name=key["region"], aws_access_key_id=key["access_key"],
                        aws_secret_access_key=key["secret_key"], config=config)


def outcome(call: Callable[..., object], **arguments: object) -> str:
    """The error code of a call, or "ok"."""
    try:
        call(**arguments)
    except ClientError as error:
        return str(error.response["Error"]["Code"]).replace("403", DENIED)
    except BotoCoreError as error:
        return type(error).__name__
    return "ok"


def send(method: str, url: str, headers: dict[str, str] | None = None, body: bytes = b"", key: Key | None = None,
         source: str = "127.0.0.1") -> Response:
    request = AWSRequest(method, url, headers or {}, body)
    if key:
        S3SigV4Auth(Credentials(key["access_key"], key["secret_key"]), "s3", key["region"]).add_auth(request)
    host = urllib.parse.urlsplit(url).netloc
    connection = http.client.HTTPConnection(host, source_address=(source, 0))
    connection.request(method, url.partition(host)[2], body, {name: value.encode() for name, value in request.headers.items()})
    response = connection.getresponse()
    return Response(response.status, response.headers, response.read())


def post_form(s3: Any, bucket: str, key: str, **fields: str) -> int:
    form = s3.generate_presigned_post(bucket, key, dict(fields), [{name: value} for name, value in fields.items()])
    parts = [f'--x\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'
             for name, value in (form["fields"] | {"file": "form"}).items()]
    return send("POST", form["url"], {"Content-Type": "multipart/form-data; boundary=x"}, f"{''.join(parts)}--x--\r\n".encode()).status


def multipart(s3: Any, bucket: str, key: str, bodies: list[bytes], **options: object) -> dict[str, Any]:
    """Uploads an object in parts, and returns the arguments that completed it."""
    upload = {"Bucket": bucket, "Key": key, "UploadId": s3.create_multipart_upload(Bucket=bucket, Key=key, **options)["UploadId"]}
    parts = [{"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
             for number, body in enumerate(bodies, 1)]
    upload["MultipartUpload"] = {"Parts": parts}
    s3.complete_multipart_upload(**upload)
    return upload


def member(project: str) -> Callable[..., str]:
    """Creates a project, and returns `photon` for one of its editors."""
    photon(f"project create {project}")
    token = Path(f"{project}.token")
    token.touch(0o600)
    token.write_text(photon(f"token create {project} --project {project} --role editor"))
    config = os.path.abspath(f"{project}.toml")

    def run(command: str, fails_with: str | None = None) -> str:
        return photon(command, fails_with, PHOTON_CONFIG=config)

    run(f"context set {project} --lightningstor-endpoint https://127.0.0.1:7202 --ca cloud/pki/ca.crt --token-file {token}")
    usage = [os.environ["PHOTON"], "storage", "usage"]
    wait_for("the token", lambda: subprocess.run(usage, env=os.environ | {"PHOTON_CONFIG": config}, capture_output=True).returncode == 0)
    return run
