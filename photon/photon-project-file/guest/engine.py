"""Containers and images, through Docker's API. Its command takes much longer to start."""

import http.client
import json
import re
import socket
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from common import Failure

# The Compose project has a fixed name, because the names of its volumes follow it.
PROJECT = "app"
TIMEOUT_S = 120


@dataclass(frozen=True)
class Container:
    service: str
    # Docker's state or, for a container that runs, the result of its health check if it has one.
    state: str
    exit_code: int
    started_at: str

    def has_finished(self) -> bool:
        return self.state == "exited" and self.exit_code == 0

    def is_working(self) -> bool:
        return self.state in ("running", "healthy") or self.has_finished()

    def has_failed(self) -> bool:
        return self.state in ("exited", "dead", "unhealthy") and not self.has_finished()

    def describe(self) -> str:
        return f"exited with {self.exit_code}" if self.state == "exited" else self.state


def request(method: str, path: str) -> Any:
    connection = http.client.HTTPConnection("docker")
    connection.sock = socket.socket(socket.AF_UNIX)
    try:
        connection.sock.settimeout(TIMEOUT_S)
        connection.sock.connect("/run/docker.sock")
        connection.request(method, path)
        response = connection.getresponse()
        body = json.loads(response.read() or "null")
    except (OSError, http.client.HTTPException) as error:
        raise Failure(f"Docker does not answer: {error}") from error
    finally:
        connection.close()
    if response.status >= 400:
        raise Failure(body["message"])
    return body


def containers() -> list[Container]:
    labels = [f"com.docker.compose.project={PROJECT}", "com.docker.compose.oneoff=False"]
    found = []
    for entry in request("GET", f"/containers/json?all=1&filters={quote(json.dumps({'label': labels}))}"):
        state = request("GET", f"/containers/{entry['Id']}/json")["State"]
        health = state.get("Health") if state["Status"] == "running" else None
        service = entry["Labels"]["com.docker.compose.service"]
        found.append(Container(service, (health or state)["Status"], state["ExitCode"], state["StartedAt"]))
    return sorted(found, key=lambda container: (container.service, container.started_at))


def pin(service: str, image: str) -> str:
    """Gives an image a name that no pull or build moves, and returns that."""
    image_id = request("GET", f"/images/{image}/json")["Id"]
    repository = "localhost/" + "-".join(re.findall("[a-z0-9]+", service.lower()) or ["service"])
    tag = image_id.removeprefix("sha256:")[:16]
    request("POST", f"/images/{image_id}/tag?repo={repository}&tag={tag}")
    return f"{repository}:{tag}"


def remove_unused_images(pinned: set[str]) -> None:
    """`docker image prune` would also remove names of images that are in use."""
    used = {entry["ImageID"] for entry in request("GET", "/containers/json?all=1")}
    for image in request("GET", "/images/json"):
        if image["Id"] in used or pinned.intersection(image["RepoTags"] or []):
            continue
        try:
            request("DELETE", f"/images/{image['Id']}?force=1")
        except Failure:
            # Another image is built on it.
            continue
