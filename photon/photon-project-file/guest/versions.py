"""The application's versions: staged beside the running one, switched to, started and checked.

The link `current` on the volume names the version. Whatever follows a switch can be repeated, also by a boot.
"""

import base64
import json
import os
import re
import shutil
import time
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from subprocess import TimeoutExpired
from typing import Any

import engine
import files
from common import VOLUME, Failure, link, run, say, write

LIVE = VOLUME / "app"
VERSIONS = VOLUME / "versions"
CURRENT = VOLUME / "current"
# A release that changes the meaning of the state raises this.
FORMAT = 1
# How long the services must work without a restart.
STABLE_S = 5
LOG_LINES = 20
SECRET_LENGTH_MIN = 4
TERMINAL_CODE = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")


@dataclass
class Version:
    id: str
    compose_file: str
    # What `photon diff` compares.
    values: dict[str, Any]
    secrets: dict[str, str]
    format: int = FORMAT
    manifest: files.Manifest = field(default_factory=dict)
    # The files of the version before, until they are replaced.
    replaced_manifest: files.Manifest | None = None
    images: dict[str, str] = field(default_factory=dict)
    has_started: bool = False
    # The services that have done their work, such as a migration.
    finished: list[str] = field(default_factory=list)
    # "passed", "failed", or empty until the checks are complete.
    outcome: str = ""
    # The ID of the snapshot that has the last earlier version which passed.
    undo_snapshot: str = ""

    @property
    def directory(self) -> Path:
        return VERSIONS / self.id

    def save(self) -> None:
        write(self.directory / "state.json", json.dumps(asdict(self)))

    def environment(self) -> dict[str, str]:
        return self.secrets | {"DOCKER_CONFIG": str(self.directory / "docker")}

    def command(self, is_staged: bool = False) -> list[str]:
        directory = self.directory / "files" if is_staged else LIVE
        words = ["docker", "compose", "--project-name", engine.PROJECT, "--file", str(directory / self.compose_file)]
        return words if is_staged else [*words, "--file", str(self.directory / "images.json")]

    def compose(self, *words: str, is_staged: bool = False, timeout_s: int = 0) -> str:
        command = [*self.command(is_staged), "--ansi", "never", *words]
        try:
            return run(*command, environment=self.environment(), timeout_s=timeout_s)
        except TimeoutExpired:
            raise Failure(f"the services have not started within {timeout_s} s") from None
        except Failure as failure:
            raise Failure(self.hide_secrets(str(failure).replace(f"{self.directory}/files/", ""))) from None

    def hide_secrets(self, text: str) -> str:
        lines = [line for secret in self.secrets.values() for line in secret.splitlines()]
        for line in sorted(lines, key=len, reverse=True):
            if len(line) >= SECRET_LENGTH_MIN:
                text = text.replace(line, "(secret)")
        return text


def load(directory: Path) -> Version:
    state = json.loads((directory / "state.json").read_text(encoding="utf-8"))
    if state["format"] > FORMAT:
        raise Failure("a newer release has deployed this application; upgrade the command")
    return Version(**{known.name: state[known.name] for known in fields(Version)})


def current() -> Version | None:
    return load(CURRENT) if CURRENT.is_symlink() else None


def require_current() -> Version:
    version = current()
    if version is None:
        raise Failure("the application has not been deployed yet")
    return version


def clean_up() -> None:
    """Removes what the current version does not need. An undo finds its own in the snapshot."""
    version = current()
    for directory in VERSIONS.glob("*"):
        if version is None or directory != version.directory:
            shutil.rmtree(directory)
    engine.remove_unused_images(set(version.images.values()) if version else set())


def stage(version: Version, archive: Path, logins: dict[str, str], ports: list[int]) -> bool:
    """Returns whether the version differs from the current one."""
    # A power cut may have damaged the images of an earlier attempt.
    clean_up()
    running = current()
    if running:
        install(running)
    try:
        unpack(version, archive, logins, running)
        pin_images(version, ports)
        version.save()
    except (Failure, OSError):
        clean_up()
        raise
    os.sync()
    return running is None or (running.values, running.images) != (version.values, version.images)


def unpack(version: Version, archive: Path, logins: dict[str, str], running: Version | None) -> None:
    staged = version.directory / "files"
    staged.mkdir(parents=True)
    run("tar", "--extract", "--touch", "--file", archive, "--directory", staged)
    version.manifest = files.manifest(staged)
    version.replaced_manifest = running.manifest if running else {}
    if conflicts := files.conflicts(LIVE, version.replaced_manifest, version.manifest):
        raise Failure(
            f"these files have changed both in the guest and in your directory: {', '.join(conflicts[:10])}; "
            f"list them in the key exclude, or remove them from {LIVE} in the guest"
        )
    auths = {}
    for registry, login in logins.items():
        name = "https://index.docker.io/v1/" if registry == "docker.io" else registry
        auths[name] = {"auth": base64.b64encode(login.encode()).decode()}
    write(version.directory / "docker/config.json", json.dumps({"auths": auths}))


def pin_images(version: Version, ports: list[int]) -> None:
    model = json.loads(version.compose("config", "--format", "json", is_staged=True))
    check_model(version, model, ports)
    services = model["services"]
    say("pulling the images")
    version.compose("pull", "--quiet", "--ignore-buildable", is_staged=True)
    if any("build" in service for service in services.values()):
        say("building the images")
        version.compose("build", "--pull", is_staged=True)
    for name, service in services.items():
        version.images[name] = engine.pin(name, service.get("image", f"{engine.PROJECT}-{name}"))
    pinned = {name: {"image": image, "pull_policy": "never"} for name, image in version.images.items()}
    write(version.directory / "images.json", json.dumps({"services": pinned}))


def check_model(version: Version, model: dict[str, Any], ports: list[int]) -> None:
    """Finds the mistakes that Compose would report only after the running version has stopped."""
    staged = version.directory / "files"
    for entry in [*model.get("secrets", {}).values(), *model.get("configs", {}).values()]:
        path = Path(entry.get("file", "/"))
        name = path.relative_to(staged) if path.is_relative_to(staged) else path
        if not path.exists() and not (LIVE / name).exists():
            raise Failure(f"the compose file needs {name}, which is not among the delivered files")
    services = model["services"].values()
    if any(service.get("network_mode") == "host" for service in services):
        return
    published: set[int] = set()
    for port in (port for service in services for port in service.get("ports", [])):
        if port.get("published") and port.get("host_ip") not in ("127.0.0.1", "::1"):
            first, _, last = str(port["published"]).partition("-")
            published.update(range(int(first), int(last or first) + 1))
    for number in sorted(set(ports) - published):
        raise Failure(f'a site uses port {number}, but no service publishes it, as in: ports: ["{number}:{number}"]')


def switch(version_id: str, undo_snapshot: str) -> None:
    version = load(VERSIONS / version_id)
    version.undo_snapshot = undo_snapshot
    version.save()
    link(CURRENT, version.directory)


def install(version: Version) -> None:
    if version.replaced_manifest is None:
        return
    files.install(version.directory / "files", LIVE, version.replaced_manifest, version.manifest)
    os.sync()
    version.replaced_manifest = None
    version.save()


def start(version: Version, timeout_s: int) -> None:
    """Never pulls, and does not run a finished service again. A timeout of 0 is none."""
    install(version)
    up = ["--progress", "quiet", "up", "--detach", "--no-build", "--remove-orphans"]
    lasting = sorted(version.images.keys() - version.finished)
    try:
        if not version.has_started:
            # A container keeps a mounted file that was replaced.
            version.compose(*up, "--force-recreate", timeout_s=timeout_s)
        elif lasting:
            version.compose(*up, "--no-deps", *lasting, timeout_s=timeout_s)
    finally:
        note_finished(version, engine.containers())


def note_finished(version: Version, containers: list[engine.Container]) -> None:
    if version.outcome:
        return
    version.has_started = True
    version.finished = sorted({container.service for container in containers if container.has_finished()})
    version.save()


def stop() -> None:
    if version := current():
        install(version)
        version.compose("--progress", "quiet", "stop")
    os.sync()


def await_health(version: Version, deadline: float) -> None:
    """`compose up --wait` would take a finished service for a failure, and a crashing one for a success."""
    seen: list[engine.Container] = []
    since = time.monotonic()
    while True:
        containers = engine.containers()
        waiting = [container for container in containers if not container.is_working()]
        reason = ", ".join(f"service {container.service} ({container.describe()})" for container in waiting)
        if containers != seen:
            seen = containers
            since = time.monotonic()
            note_finished(version, containers)
            if waiting:
                say(f"waiting for {reason}")
        elif not waiting and time.monotonic() - since >= STABLE_S:
            return
        if any(container.has_failed() for container in waiting) or (waiting and time.monotonic() > deadline):
            raise Failure(f"these do not work: {reason}")
        if since > deadline + STABLE_S:
            raise Failure("a service keeps restarting")
        time.sleep(1)


def logs(version: Version) -> str:
    try:
        text = version.compose("logs", "--no-color", "--tail", str(LOG_LINES))
    except Failure as failure:
        return f"The logs cannot be read: {failure}"
    return version.hide_secrets(TERMINAL_CODE.sub("", text))
