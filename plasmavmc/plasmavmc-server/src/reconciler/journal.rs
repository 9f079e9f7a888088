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

/// Where the files are, below `data_dir`.
const FOLDER: &str = "instances";

/// What was done for an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// What was made real last, or given up.
    pub(super) generation: u64,
    /// How often its disks were taken back.
    pub(super) restores: u64,
    /// What was wanted when the guest switched itself off the last time.
    pub(super) rests_at: Option<u64>,
    /// Whether it ran then. How it has ended before is known already.
    pub(super) runs: bool,
    /// The copies of its disks are as these are: the last guest has ended well, and none was started since.
    pub(super) is_clean: bool,
}

/// Where that is kept.
#[derive(Debug, Clone)]
pub(super) struct Journal(PathBuf);

impl Journal {
    pub(super) fn open(data_dir: &Path) -> io::Result<Self> {
        let folder = data_dir.join(FOLDER);
        fs::create_dir_all(&folder)?;
        Ok(Self(folder))
    }

    fn file(&self, id: Uuid) -> PathBuf {
        self.0.join(format!("{id}.json"))
    }

    /// What was done for an instance; `None`: nobody knows.
    pub(super) fn read(&self, id: Uuid) -> Option<History> {
        let found = fs::read(self.file(id)).ok()?;
        let read = serde_json::from_slice(&found);
        read.inspect_err(|error| tracing::warn!(instance = %id, %error, "cannot read the instance's journal"))
            .ok()
    }

    pub(super) fn write(&self, id: Uuid, past: &History) -> io::Result<()> {
        let file = WholeFile::create(&self.file(id))?;
        file.file()?.write_all(&serde_json::to_vec(past)?)?;
        file.finish()
    }

    pub(super) fn forget(&self, id: Uuid) -> io::Result<()> {
        match fs::remove_file(self.file(id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// The instances of which anything is known.
    pub(super) fn all(&self) -> io::Result<BTreeSet<Uuid>> {
        let mut all = BTreeSet::new();
        for file in fs::read_dir(&self.0)? {
            let name = file?.file_name();
            all.extend(name.to_str().and_then(|name| name.strip_suffix(".json")?.parse::<Uuid>().ok()));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn what_was_done_is_known_until_it_is_forgotten() {
        let folder = TempDir::new().unwrap();
        let (diary, id) = (Journal::open(folder.path()).unwrap(), Uuid::now_v7());
        assert_eq!(diary.read(id), None);
        let past = History { generation: 7, rests_at: Some(7), ..History::default() };
        diary.write(id, &past).unwrap();
        assert_eq!((diary.read(id), diary.all().unwrap()), (Some(past), [id].into()));
        fs::write(diary.file(id), "{").unwrap();
        assert_eq!(diary.read(id), None, "what is damaged is as good as none");
        diary.forget(id).unwrap();
        diary.forget(id).unwrap();
        assert!(diary.all().unwrap().is_empty());
    }
}
