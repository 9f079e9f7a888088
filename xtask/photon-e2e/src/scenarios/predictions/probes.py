"""Uses each resource in `inventory.txt` as a client would. No probe asks the cloud for a resource's state."""

import os
import re
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path

TIMEOUT_S = 8
ADDRESSES = dict(node.split("=") for node in os.environ["PRESENT_NODES"].split())
DRAINED_NODE = os.environ["DRAINED_NODE"]
# The name of a function below and its arguments for each resource, which is named `KIND/NAME`.
INVENTORY = {
    f"{kind}/{name}": probe for kind, name, *probe in map(str.split, Path("inventory.txt").read_text().splitlines())
}
CURL = ["curl", "-fsS", "--fail-early", "--max-time", str(TIMEOUT_S)]


class Broken(Exception):
    """A resource does not work."""


class Violation(Exception):
    """The cloud has broken its word."""


def run(*command: str, timeout_s: int | None = None) -> bytes:
    process = subprocess.run(command, capture_output=True, check=False, timeout=timeout_s)
    if process.returncode:
        raise Broken(f"{command[-1]}: {(process.stderr or process.stdout).decode().strip()}")
    return process.stdout


def photon(*arguments: str) -> None:
    run(os.environ["PHOTON"], *arguments, timeout_s=2 * TIMEOUT_S)


def write_record() -> None:
    photon("dns", "record", "create", "example.test", f"probe-{time.time_ns()}", "A", "192.0.2.2")


def s3(key_file: str, *arguments: str) -> bytes:
    signing = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", Path(key_file).read_text().strip()]
    return run(*CURL, *signing, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", *arguments)


def upload() -> None:
    """Uploads 1 MiB, the size that the prediction is about."""
    url = f"https://{min(ADDRESSES.values())}:9000/scratch/probe"
    s3("objects.key", "-T", "guest.raw", url)
    s3("objects.key", "-X", "DELETE", url)


def download(key_file: str, originals: dict[str, Path]) -> None:
    """Reads the objects through the nodes in turn."""
    urls = [f"https://{address}:9000/{path}" for path, address in zip(originals, cycle(ADDRESSES.values()))]
    if s3(key_file, *urls) != b"".join(file.read_bytes() for file in originals.values()):
        raise Violation(f"one of these has wrong data: {urls}")


def read_bucket(bucket: str) -> None:
    download("objects.key", {f"{bucket}/{file.name}": file for file in Path("objects", bucket).iterdir()})


def read_image(image_id: str, original: str) -> None:
    download("images.key", {f"plasmavmc/{image_id}/disk": Path(original)})


def export_volume(name: str, original: str) -> None:
    exported = Path(f"{name}.exported.raw")
    exported.unlink(missing_ok=True)
    photon("vm", "volume", "export", name, str(exported))
    if exported.read_bytes() != Path(original).read_bytes():
        raise Violation(f"volume {name} has wrong data")


def guest_counters(instance_id: str) -> tuple[int, int]:
    """Returns a guest's highest counts of boots and writes. A guest that lost writes does not advance them."""
    counters = [(0, 0)]
    for node in ADDRESSES:
        try:
            console = Path(node, "plasmavmc/guests", instance_id, "console.log").read_bytes()
        except FileNotFoundError:
            continue
        counters += [(int(boots), int(writes)) for boots, writes in re.findall(rb"(\d+) (\d+)\n", console)]
    return max(counters)


def watch_guest(instance_id: str) -> None:
    before = guest_counters(instance_id)
    deadline = time.monotonic() + TIMEOUT_S
    while guest_counters(instance_id) <= before:
        if time.monotonic() > deadline:
            raise Broken("the guest does not write to its disk")
        time.sleep(0.5)


def connect(address: str) -> None:
    socket.create_connection((address, 80), TIMEOUT_S).close()


def ping(address: str) -> None:
    run("ping", "-nqc1", f"-w{TIMEOUT_S}", address)


def resolve(name: str, server: str) -> list[str]:
    return run("dig", "+short", "+tries=1", f"+time={TIMEOUT_S}", "-p5300", name, f"@{server}").decode().split()


def look_up(zone: str, expected: str) -> None:
    """Asks the zone's name server, or every node if the zone has no address for it."""
    for server in resolve(f"ns1.{zone}", min(ADDRESSES.values())) or ADDRESSES.values():
        if (answer := resolve(f"www.{zone}", server)) != [expected]:
            raise Broken(f"{server} answers {answer}")


def visit(name: str, port: str) -> None:
    """Requests a page twice, so that both members get a turn. Like a browser, curl tries each of the addresses."""
    addresses = resolve(name, min(ADDRESSES.values()))
    if not addresses:
        raise Broken(f"{name} has no address")
    addresses.sort(key=lambda address: address not in ADDRESSES.values())
    url = f"http://{name}:{port}/"
    if (pages := run(*CURL, "--resolve", f"{name}:{port}:{','.join(addresses)}", url, url)) != 2 * b"guest":
        raise Broken(f"{url} returns {pages!r}")


def list_nodes(name: str) -> None:
    """The name of a site on the nodes' own addresses must lead to exactly the running nodes that are not drained."""
    addresses = set(resolve(name, min(ADDRESSES.values())))
    if addresses != {address for node, address in ADDRESSES.items() if node != DRAINED_NODE}:
        raise Broken(f"{name} resolves to {sorted(addresses)}")


def failure_of(resource: str) -> str | None:
    probe, *arguments = INVENTORY[resource]
    try:
        globals()[probe](*arguments)
    except (Broken, OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    return None


def find_broken() -> dict[str, str]:
    """Returns the resources that do not work, with their errors."""
    with ThreadPoolExecutor(len(INVENTORY)) as pool:
        failures = zip(INVENTORY, pool.map(failure_of, INVENTORY))
    return {resource: failure for resource, failure in failures if failure is not None}


def count_boots() -> dict[str, int]:
    instances = (resource for resource in INVENTORY if resource.startswith("instances/"))
    return {resource: guest_counters(INVENTORY[resource][1])[0] for resource in instances}
