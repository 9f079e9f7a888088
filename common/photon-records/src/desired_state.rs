//! The traits for a service's desired state and for the plan derived from it.

use std::io;

use metadata_store::{Event, Revision, Version};

/// The records that a data plane works by, as one revision has them.
///
/// Of a record that only newer programs can read, the last form that this one can read stays.
pub trait DesiredState: Clone + Default + Send + Sync + 'static {
    /// The file of the checkpoint, such as `balancers.checkpoint`.
    const FILE: &'static str;
    /// What goes on when the store is away, for the log.
    const WORK: &'static str = "the machine works";
    /// What they are together, for the log.
    const RECORDS: &'static str = "records";

    /// Of the last revision that changed anything here.
    fn version(&self) -> Version;

    /// Notes of which revision it is.
    fn set_version(&mut self, version: Version);

    /// Takes over a record; whether the data plane works by it.
    fn put(&mut self, key: &str, value: &[u8]) -> bool;

    /// Forgets a record that was deleted; whether the data plane worked by it.
    fn remove(&mut self, key: &str) -> bool;

    /// The same, with what was wanted `before` in place of records that this program is too old to read.
    #[must_use]
    fn after(self, before: &Self) -> Self;

    /// Whether there may be such records. If not, nobody needs to know what was wanted before.
    fn has_unread(&self) -> bool {
        true
    }

    /// What a checkpoint holds.
    ///
    /// # Errors
    /// When it cannot be written in its form.
    fn save(&self) -> io::Result<Vec<u8>>;

    /// What a checkpoint has held.
    ///
    /// # Errors
    /// When it is damaged, or of another form.
    fn load(bytes: &[u8]) -> io::Result<Self>;

    /// Takes over a revision; whether anything has changed here.
    fn apply(&mut self, revision: Revision) -> bool {
        let mut is_changed = false;
        for Event { key, value, .. } in revision.events {
            is_changed |= match value {
                Some(value) => self.put(&key, &value),
                None => self.remove(&key),
            };
        }
        if is_changed {
            self.set_version(revision.version);
        }
        is_changed
    }
}

/// What a data plane works by, made of what is wanted.
pub trait Plan<W: DesiredState>: Send + Sync + 'static {
    /// The plan after this one.
    #[must_use]
    fn next(&self, wanted: &W) -> Self;
}
