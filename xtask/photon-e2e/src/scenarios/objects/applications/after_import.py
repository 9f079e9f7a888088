"""MinIO's clients work here after an import and the commands that it prints, and private objects stay private."""

import os
import subprocess
from pathlib import Path

from harness import MINIO, S3, client, equal, photon, send, start_cloud, start_minio

ORIGIN = "https://app.example.org"
CREDENTIALS = f"--access-key {MINIO['access_key']} --secret-key-file secret"


def run(command: str, **env: str) -> str:
    done = subprocess.run(command.split(), env=os.environ | env, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, done
    return done.stdout + done.stderr


def import_all() -> list[str]:
    """Returns the commands that the import prints."""
    report = run(f"{os.environ['PHOTON']} storage import --from {MINIO['endpoint']} {CREDENTIALS}")
    return [line.removeprefix("  photon ") for line in report.splitlines() if line.startswith("  photon ")]


def browser_uploads(endpoint: str) -> None:
    s3 = client(MINIO | {"endpoint": endpoint})
    url = s3.generate_presigned_url("put_object", {"Bucket": "uploads", "Key": "photo"})
    question = {"Origin": ORIGIN, "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "content-type"}
    for response in send("OPTIONS", url, question), send("PUT", url, {"Origin": ORIGIN}, b"photo"):
        assert response.status < 300 and response.headers["Access-Control-Allow-Origin"] in (ORIGIN, "*"), response
    s3.put_object(Bucket="uploads", Key="invoice", Body=b"private", ACL="public-read")
    equal(send("GET", f"{endpoint}/uploads/invoice").status, 403)


def mc_publishes(endpoint: str) -> None:
    alias = endpoint.replace("//", f"//{MINIO['access_key']}:{MINIO['secret_key']}@")
    bucket = f"site-{endpoint.rpartition(':')[2]}"
    for command in "ready store", f"mb store/{bucket}", f"cp page store/{bucket}/", f"anonymous set download store/{bucket}":
        run(f"stores/bin/mc {command}", MC_HOST_store=alias)
    equal(send("GET", f"{endpoint}/{bucket}/page").body, b"page")


def s3cmd_copies(endpoint: str) -> None:
    host = endpoint.removeprefix("http://")
    options = f"--config /dev/null --no-ssl --host {host} --host-bucket {host} --region {MINIO['region']}"
    keys = f"--access_key {MINIO['access_key']} --secret_key {MINIO['secret_key']}"
    for command in "cp s3://uploads/photo s3://uploads/copy", "mv s3://uploads/copy s3://uploads/moved":
        run(f"s3cmd {options} {keys} {command}")
    equal(client(MINIO | {"endpoint": endpoint}).get_object(Bucket="uploads", Key="moved")["Body"].read(), b"photo")


def run_clients(endpoint: str) -> None:
    browser_uploads(endpoint)
    mc_publishes(endpoint)
    s3cmd_copies(endpoint)


def main() -> None:
    start_cloud()
    start_minio()
    Path("secret").write_text(MINIO["secret_key"])
    Path("page").write_text("page")
    client(MINIO).create_bucket(Bucket="uploads")
    run_clients(MINIO["endpoint"])

    [command] = import_all()
    photon(command)
    photon(f"storage key import {MINIO['access_key']} --secret-key-file secret")
    equal(import_all(), [])
    run_clients(S3)


main()
