"""Tests the delivery of files in a guest."""

import tempfile
import unittest
from pathlib import Path

import files


def fill(directory: Path, contents: dict[str, str]) -> None:
    for name, text in contents.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


class Delivery(unittest.TestCase):
    def setUp(self) -> None:
        self.live = self.new_directory()
        self.delivered: files.Manifest = {}

    def new_directory(self) -> Path:
        return Path(self.enterContext(tempfile.TemporaryDirectory()), "files")

    def deliver(self, contents: dict[str, str]) -> list[str]:
        """Installs twice, as after an interruption. Returns the conflicts."""
        staged = self.new_directory()
        fill(staged, contents)
        manifest = files.manifest(staged)
        conflicts = files.conflicts(self.live, self.delivered, manifest)
        for _ in range(2):
            files.install(staged, self.live, self.delivered, manifest)
        self.delivered = manifest
        return conflicts

    def contents(self) -> dict[str, str]:
        return {name: (self.live / name).read_text() for name in files.manifest(self.live)}

    def test_only_untouched_files_are_replaced_or_removed(self) -> None:
        self.deliver({"changed": "1", "dropped": "1", "data/seed": "1", "data/old": "1"})
        written = {"data/seed": "mine", "data/old": "mine", "data/new": "mine"}
        fill(self.live, written)

        conflicts = self.deliver({"changed": "2", "data/seed": "1"})

        self.assertEqual((conflicts, self.contents()), ([], {"changed": "2", **written}))

    def test_changes_on_both_sides_are_conflicts(self) -> None:
        self.deliver({"edited": "1"})
        written = {"edited": "mine", "added": "mine", "directory/file": "mine", "file": "mine"}
        fill(self.live, written)

        conflicts = self.deliver({"edited": "2", "added": "2", "directory": "2", "file/inner": "2"})

        self.assertEqual((conflicts, self.contents()), (["added", "directory", "edited", "file/inner"], written))

    def test_files_and_directories_take_each_others_places(self) -> None:
        self.deliver({"a": "1", "b/c": "1"})
        (self.live / "mounted").mkdir()
        second = {"a/c": "2", "b": "2", "mounted": "2"}

        self.assertEqual((self.deliver(second), self.contents()), ([], second))


unittest.main()
