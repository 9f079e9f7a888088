//! A small tmpfs for testing full disks. Mounting it requires root.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read as _, Write as _},
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

/// A size-limited tmpfs, unmounted on drop.
#[derive(Debug)]
pub struct Disk {
    dir: TempDir,
}

impl Disk {
    /// Mounts a tmpfs of `size` MiB.
    pub fn of_mib(size: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = format!("size={size}m,mode=700");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(dir.path());
        let output = mount.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "this test mounts a small tmpfs and has to run as root: {stderr}");
        Self { dir }
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    fn filler(&self) -> PathBuf {
        self.path().join("filler")
    }

    /// Uses up all free space with a filler file.
    pub fn fill(&self) {
        let mut filler = File::options().create(true).append(true).open(self.filler()).unwrap();
        for chunk_bytes in [1 << 20, 4 << 10] {
            let chunk = vec![7; chunk_bytes];
            loop {
                match filler.write(&chunk) {
                    Ok(_written) => {}
                    Err(error) if error.kind() == ErrorKind::StorageFull => break,
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }

    /// Uses up the free space, except for `free_bytes`. The disk is never fuller than that, because a running node
    /// would release its ballast.
    pub fn fill_except(&self, free_bytes: u64) {
        let mut filler = File::options().create(true).append(true).open(self.filler()).unwrap();
        let excess_bytes = self.free_bytes() - free_bytes;
        io::copy(&mut io::repeat(7).take(excess_bytes), &mut filler).unwrap();
    }

    fn free_bytes(&self) -> u64 {
        let output = Command::new("stat").args(["-f", "-c", "%a %S"]).arg(self.path()).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let (blocks, block_bytes) = text.trim().split_once(' ').unwrap();
        blocks.parse::<u64>().unwrap() * block_bytes.parse::<u64>().unwrap()
    }

    /// Frees the space that [`Disk::fill`] used.
    pub fn free(&self) {
        fs::remove_file(self.filler()).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because a stopped node may still have files open.
        let result = Command::new("umount").arg("--lazy").arg(self.path()).status();
        assert!(result.is_ok_and(|status| status.success()), "{} stays mounted", self.path().display());
    }
}
