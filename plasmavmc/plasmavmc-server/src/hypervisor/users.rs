//! Allocates a dedicated UID, which owns no files, to each guest.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
};

use parking_lot::Mutex;
use uuid::Uuid;

use super::guest_dir::{read_json, write_json};

const UID_COUNT: u32 = 65_536;

/// The UIDs assigned to this node's guests.
#[derive(Debug)]
pub(super) struct Users {
    file: PathBuf,
    first: u32,
    assigned: Mutex<BTreeMap<Uuid, u32>>,
}

impl Users {
    /// Loads the existing assignments from `file`.
    pub(super) fn load(file: PathBuf, first: u32) -> io::Result<Self> {
        let assigned = read_json(&file)?.unwrap_or_default();
        Ok(Self { file, first, assigned: Mutex::new(assigned) })
    }

    /// Returns a guest's UID, allocating one on first use.
    pub(super) fn get_or_assign(&self, guest: Uuid) -> io::Result<u32> {
        let mut assigned = self.assigned.lock();
        if let Some(user) = assigned.get(&guest) {
            return Ok(*user);
        }
        let taken: BTreeSet<u32> = assigned.values().copied().collect();
        let free = (self.first..self.first.saturating_add(UID_COUNT)).find(|user| !taken.contains(user));
        let user = free.ok_or_else(|| io::Error::other("all UIDs for virtual machines are in use"))?;
        assigned.insert(guest, user);
        let result = write_json(&self.file, &*assigned);
        if result.is_err() {
            assigned.remove(&guest);
        }
        result.map(|()| user)
    }

    pub(super) fn release(&self, guest: Uuid) -> io::Result<()> {
        let mut assigned = self.assigned.lock();
        match assigned.remove(&guest) {
            Some(_) => write_json(&self.file, &*assigned),
            None => Ok(()),
        }
    }

    /// Returns all guests that have a UID.
    pub(super) fn guest_ids(&self) -> BTreeSet<Uuid> {
        self.assigned.lock().keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn uid_is_stable_until_released() {
        let dir = TempDir::new().unwrap();
        let load = || Users::load(dir.path().join("users.json"), 100).unwrap();
        let [a, b, c] = [(); 3].map(|()| Uuid::now_v7());
        let users = load();
        assert_eq!([a, b, a].map(|guest| users.get_or_assign(guest).unwrap()), [100, 101, 100]);
        users.release(a).unwrap();
        let users = load();
        assert_eq!(
            ([b, c].map(|guest| users.get_or_assign(guest).unwrap()), users.guest_ids()),
            ([101, 100], [b, c].into())
        );
    }
}
