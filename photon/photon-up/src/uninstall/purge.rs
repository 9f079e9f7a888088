//! Selects and deletes a node's files.
//!
//! `--data` may name a directory with other contents, so only the entries that a node creates are deleted.
//! Within those, backups, storage pools and mount points are kept, and symlinks are never followed. Backups are
//! recognized by their contents, because the list of targets is in the database, which may be down.

#[cfg(test)]
mod tests;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

use super::{MARKER_FILES, file_name, list_dir, read_config};
use crate::{binaries, paths::Paths, plan};

/// A node's entries in its data directory, besides [`MARKER_FILES`] and those with numbers or process names.
const ENTRIES: &[&str] = &[
    "accept-empty-databases",
    "backup-mounts.json",
    "backup-schedule-adopted.json",
    "backup.tmp",
    "ends",
    "lock",
    "new-address",
    "flaredb-survivor.snapshot",
    "pki",
    "ports.json",
    "restore-choice.json",
    "restore-target.json",
    "supervisor.lock",
    crate::recovery::RESTORE_JOURNAL,
    photon_cluster::CONTEXT_FILE,
    photon_cluster::LAST_BACKUP_FILE,
    photon_cluster::LOCAL_SCHEDULE_FILE,
];

/// The paths that a purge deletes and keeps.
#[derive(Debug, Default)]
pub(super) struct Purge {
    /// Files and whole directories, in the order of deletion.
    deleted: Vec<PathBuf>,
    /// Paths with the reason for keeping them.
    kept: Vec<(PathBuf, &'static str)>,
    /// The directories to remove if they end up empty.
    parents: Vec<PathBuf>,
    pools: Vec<PathBuf>,
    mount_points: Vec<PathBuf>,
}

impl Purge {
    pub(super) fn plan(paths: &Paths) -> Result<Self> {
        let layout = plan::layout(paths, 1, false, false);
        // The layout would take a damaged file for one without pools or disks.
        read_config(&layout.config("plasmavmc"))?;
        read_config(&layout.config("lightningstor"))?;
        let data = resolve(&paths.data);
        let pools = layout.pool_paths("plasmavmc").iter().map(|pool| resolve(pool)).collect();
        let mut purge = Self { pools, mount_points: mount_points()?, ..Self::default() };
        for pool in purge.pools.clone() {
            purge.keep(&pool, "storage pool");
        }

        for entry in list_dir(&data)?.iter().filter(|entry| is_node_entry(file_name(entry))) {
            purge.add(entry)?;
        }
        for disk in layout.data_dirs("lightningstor").1 {
            purge.add(&resolve(&disk).join("extents"))?;
        }
        purge.add_files(&data.join("bin"), |name| binaries::NAMES.contains(&name))?;
        purge.add_files(&data.join("logs"), |name| {
            name.split_once(".log").is_some_and(|(stem, _)| stem == "backup" || is_process(stem))
        })?;
        let written = data.join("written");
        let configs =
            if paths.configs.starts_with(&paths.data) { data.join("config") } else { paths.configs.clone() };
        purge.add_files(&configs, |name| written.join(name).exists())?;
        purge.add(&written)?;
        for name in MARKER_FILES {
            purge.add(&data.join(name))?;
        }

        for config in list_dir(&written)? {
            let (dir, _) = layout.data_dirs(file_name(&config).trim_end_matches(".toml"));
            purge.keep_unless_listed(&resolve(&dir), "data directory that you moved");
        }
        for entry in list_dir(&data)? {
            let is_backup = holds_backups(&list_dir(&entry).unwrap_or_default());
            purge.keep_unless_listed(&entry, if is_backup { "backups" } else { "not the node's data" });
        }
        if !purge.pools.contains(&data) && !paths.data.is_symlink() {
            purge.parents.push(data);
        }
        Ok(purge)
    }

    /// Returns a line for each path.
    pub(super) fn listing(&self) -> String {
        let deleted = self.deleted.iter().map(|path| format!("delete {}", path.display()));
        let kept = self.kept.iter().map(|(path, reason)| format!("keep   {} ({reason})", path.display()));
        deleted.chain(kept).collect::<Vec<_>>().join("\n")
    }

    pub(super) fn execute(self) -> Result<()> {
        for path in &self.deleted {
            let result = if is_real_dir(path) { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            result.with_context(|| format!("{} cannot be deleted", path.display()))?;
        }
        for dir in &self.parents {
            // This fails for a mount point, and for a directory with kept files.
            drop(fs::remove_dir(dir));
        }
        Ok(())
    }

    /// Adds one of the node's entries, if it exists.
    fn add(&mut self, path: &Path) -> Result<()> {
        let is_kept = |(kept, _): &(PathBuf, _)| path.starts_with(kept) && !self.pools.contains(kept);
        if path.is_symlink() {
            self.keep(path, "symlink");
        } else if path.exists() && !self.is_deleted(path) && !self.kept.iter().any(is_kept) {
            self.add_tree(path)?;
        }
        Ok(())
    }

    /// Adds the node's files in a directory that it may share with other programs.
    fn add_files(&mut self, dir: &Path, is_own: impl Fn(&str) -> bool) -> Result<()> {
        let entries = list_dir(dir)?;
        if dir.is_symlink() || entries.iter().all(|entry| is_own(file_name(entry))) {
            return self.add(dir);
        }
        for entry in entries {
            if is_own(file_name(&entry)) {
                self.add_tree(&entry)?;
            } else {
                self.keep(&entry, "not the node's data");
            }
        }
        Ok(())
    }

    /// Adds the deletable parts of a tree. Returns true if that is all of it.
    fn add_tree(&mut self, path: &Path) -> Result<bool> {
        let is_dir = is_real_dir(path);
        if self.mount_points.iter().any(|mount_point| mount_point == path) {
            self.keep(path, "mount point");
            return Ok(false);
        }
        // `<pool>@<node>` also identifies a pool that only other nodes have configured.
        if is_dir && (self.pools.iter().any(|pool| pool == path) || file_name(path).contains('@')) {
            self.keep(path, "storage pool");
            return Ok(false);
        }
        let entries = if is_dir { list_dir(path)? } else { Vec::new() };
        if holds_backups(&entries) {
            self.keep(path, "backups");
            return Ok(false);
        }
        let start = self.deleted.len();
        let mut is_whole = true;
        for entry in entries {
            is_whole &= self.add_tree(&entry)?;
        }
        if is_whole {
            self.deleted.truncate(start);
            self.deleted.push(path.to_owned());
        }
        Ok(is_whole)
    }

    fn keep(&mut self, path: &Path, reason: &'static str) {
        if self.kept.iter().all(|(kept, _)| kept != path) {
            self.kept.push((path.to_owned(), reason));
        }
    }

    fn keep_unless_listed(&mut self, path: &Path, reason: &'static str) {
        let mut listed = self.deleted.iter().chain(self.kept.iter().map(|(kept, _)| kept));
        if path.exists() && !self.is_deleted(path) && !listed.any(|other| other.starts_with(path)) {
            self.keep(path, reason);
        }
    }

    fn is_deleted(&self, path: &Path) -> bool {
        self.deleted.iter().any(|deleted| path.starts_with(deleted))
    }
}

fn is_node_entry(name: &str) -> bool {
    let number = name.strip_prefix("replaced-").or_else(|| name.strip_prefix("backup.tmp."));
    ENTRIES.contains(&name) || number.is_some_and(is_number) || is_process(name)
}

/// Whether a name is that of a process, or of a service's embedded store.
fn is_process(name: &str) -> bool {
    let program = match name.rsplit_once('-') {
        Some((program, suffix)) if is_number(suffix) || ["agent", "metadata"].contains(&suffix) => program,
        // A database's process always has a suffix.
        _ if ["flaredb", "chainfire"].contains(&name) => return false,
        _ => name,
    };
    program != "photon" && binaries::NAMES.contains(&program)
}

fn is_number(text: &str) -> bool {
    text.parse::<u64>().is_ok()
}

/// Whether a directory with these entries has archives or is a restic repository, even a damaged one.
fn holds_backups(entries: &[PathBuf]) -> bool {
    let has = |name| entries.iter().any(|entry| file_name(entry) == name);
    let has_archive = entries.iter().any(|entry| file_name(entry).ends_with(".tar.age"));
    has_archive || (has("keys") && (has("config") || has("data")))
}

fn is_real_dir(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
}

fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_missing| path.to_owned())
}

/// Reads proc_pid_mountinfo(5), which unlike device numbers also reveals bind mounts.
fn mount_points() -> Result<Vec<PathBuf>> {
    let table = fs::read("/proc/self/mountinfo").context("cannot list the mounted file systems")?;
    let table = String::from_utf8_lossy(&table);
    let fields = table.lines().filter_map(|line| line.split(' ').nth(4));
    let unescape = |field: &str| {
        field.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
    };
    Ok(fields.map(unescape).map(PathBuf::from).collect())
}
