"""Delivers files into the compose directory, in which the application writes too.

A file is replaced or removed only if it is as an earlier delivery left it.
"""

import hashlib
import os
import shutil
from pathlib import Path

# The fingerprint of each file, by its relative path.
Manifest = dict[str, str]


def fingerprint(path: Path) -> str | None:
    """Covers the content. None: nothing has this path."""
    if not os.path.lexists(path):
        return None
    if path.is_symlink() or not path.is_file():
        return "no regular file"
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def manifest(directory: Path) -> Manifest:
    paths = (path for path in directory.rglob("*") if path.is_file())
    return {str(path.relative_to(directory)): fingerprint(path) or "" for path in paths}


def is_replaceable(live: Path, name: str, old: Manifest, new: Manifest) -> bool:
    path = live / name
    if path.is_dir() and not path.is_symlink():
        # Docker creates a directory for a missing file that is to be mounted.
        inside = [str(entry.relative_to(live)) for entry in path.rglob("*") if not entry.is_dir()]
        return all(entry not in new and fingerprint(live / entry) == old.get(entry) for entry in inside)
    for parent in map(str, Path(name).parents):
        if os.path.lexists(live / parent) and not (live / parent).is_dir():
            return fingerprint(live / parent) == old.get(parent)
    return fingerprint(path) in (None, old.get(name), new[name])


def conflicts(live: Path, old: Manifest, new: Manifest) -> list[str]:
    """Returns the files that have changed both in the delivery and in the guest."""
    changed = (name for name in new if new[name] != old.get(name))
    return sorted(name for name in changed if not is_replaceable(live, name, old, new))


def install(staged: Path, live: Path, old: Manifest, new: Manifest) -> None:
    """Can be repeated after an interruption."""
    for name in old.keys() - new.keys():
        if fingerprint(live / name) == old[name]:
            (live / name).unlink()
    for name in new:
        path = live / name
        if not is_replaceable(live, name, old, new):
            continue
        if path.is_dir():
            shutil.rmtree(path)
        path.parent.mkdir(parents=True, exist_ok=True)
        temporary = staged.with_name("copy")
        shutil.copy(staged / name, temporary)
        if path.exists():
            # A service may have become the owner.
            os.chown(temporary, path.stat().st_uid, path.stat().st_gid)
        with temporary.open("rb") as file:
            os.fsync(file.fileno())
        temporary.replace(path)
