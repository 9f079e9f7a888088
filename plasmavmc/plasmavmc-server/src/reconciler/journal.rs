//! A local journal of completed actions, so that a restarted process does not repeat them.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use photon_runtime::WholeFile;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::lifecycle::Lifecycle;

/// The journal's directory, relative to `data_dir`.
const JOURNAL_DIR: &str = "instances";

/// The actions completed for an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// The latest generation that was applied or given up on.
    pub(super) generation: u64,
    /// The sequence number of the latest restore request that was handled.
    pub(super) restores: u64,
    /// The generation at which the guest last powered itself off.
    pub(super) rests_at: Option<u64>,
    /// Whether the guest was running when this entry was written. If not, its exit has already been handled.
    pub(super) runs: bool,
    /// Whether the disks and their replicas are identical: the last guest exited cleanly and none has started
    /// since.
    pub(super) is_clean: bool,
    /// `photon` reads the shutdown timeout and the order here, because the store may already be down.
    #[serde(skip_serializing_if = "Lifecycle::is_default")]
    pub(super) lifecycle: Lifecycle,
}

/// A directory with one [`History`] file per instance.
#[derive(Debug, Clone)]
pub(super) struct Journal(PathBuf);

impl Journal {
    pub(super) fn open(data_dir: &Path) -> io::Result<Self> {
        let dir = data_dir.join(JOURNAL_DIR);
        fs::create_dir_all(&dir)?;
        Ok(Self(dir))
    }

    fn path(&self, id: Uuid) -> PathBuf {
        self.0.join(format!("{id}.json"))
    }

    /// Returns an instance's history, or `None` if it is missing or unreadable.
    pub(super) fn read(&self, id: Uuid) -> Option<History> {
        let bytes = fs::read(self.path(id)).ok()?;
        let result = serde_json::from_slice(&bytes);
        result
            .inspect_err(|error| tracing::warn!(instance = %id, %error, "cannot read the instance's journal"))
            .ok()
    }

    pub(super) fn write(&self, id: Uuid, history: &History) -> io::Result<()> {
        let file = WholeFile::create(&self.path(id))?;
        file.file()?.write_all(&serde_json::to_vec(history)?)?;
        file.finish()
    }

    pub(super) fn remove(&self, id: Uuid) -> io::Result<()> {
        match fs::remove_file(self.path(id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the instances that have a journal file.
    pub(super) fn instance_ids(&self) -> io::Result<BTreeSet<Uuid>> {
        let mut ids = BTreeSet::new();
        for file in fs::read_dir(&self.0)? {
            let name = file?.file_name();
            ids.extend(name.to_str().and_then(|name| name.strip_suffix(".json")?.parse::<Uuid>().ok()));
        }
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn history_round_trips_until_removed() {
        let dir = TempDir::new().unwrap();
        let journal = Journal::open(dir.path()).unwrap();
        let id = Uuid::now_v7();
        assert_eq!(journal.read(id), None);
        let history = History { generation: 7, rests_at: Some(7), ..History::default() };
        journal.write(id, &history).unwrap();
        assert_eq!((journal.read(id), journal.instance_ids().unwrap()), (Some(history), [id].into()));
        fs::write(journal.path(id), "{").unwrap();
        assert_eq!(journal.read(id), None, "a corrupt file is treated as missing");
        journal.remove(id).unwrap();
        journal.remove(id).unwrap();
        assert!(journal.instance_ids().unwrap().is_empty());
    }
}
