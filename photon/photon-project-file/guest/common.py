"""Paths, commands and files."""

import os
import subprocess
from pathlib import Path

VOLUME = Path("/srv/photon")
# Lasts until the next boot.
RUNTIME = Path("/run/photon-app")
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}
ERROR_LINES = 30


class Failure(Exception):
    """A message for the user."""


def run(*words: str | Path, environment: dict[str, str] | None = None, timeout_s: int = 0) -> str:
    """Returns a command's output. Its failure has the end of its own message."""
    result = subprocess.run(
        words,
        env=ENVIRONMENT | (environment or {}),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        timeout=timeout_s or None,
    )
    if result.returncode != 0:
        lines = (result.stderr.strip() or result.stdout.strip()).splitlines()
        raise Failure("\n".join(lines[-ERROR_LINES:]) or f"{words[0]} has exited with {result.returncode}")
    return result.stdout


def succeeds(*words: str | Path) -> bool:
    return subprocess.run(words, env=ENVIRONMENT, stdin=subprocess.DEVNULL, capture_output=True).returncode == 0


def say(message: str) -> None:
    """Reports progress."""
    print(message, flush=True)


def sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write(path: Path, text: str) -> bool:
    """Replaces a file durably, and returns whether it has changed."""
    if path.exists() and path.read_text(encoding="utf-8") == text:
        return False
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.new")
    with temporary.open("w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    sync_directory(path.parent)
    return True


def link(path: Path, target: Path) -> None:
    """Points a symbolic link to a directory, once everything in that is on disk."""
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    os.sync()
    temporary.replace(path)
    sync_directory(path.parent)
