//! The traits for a service's desired state and for the plan derived from it.

use std::io;

use metadata_store::{Event, Revision, Version};

/// The records that configure a data plane, as of one revision.
///
/// If a record's schema is too new for this version, its last readable value is retained.
pub trait DesiredState: Clone + Default + Send + Sync + 'static {
    /// The checkpoint's file name, such as `balancers.checkpoint`.
    const FILE: &'static str;
    /// A phrase for log messages that describes the work that continues while the store is unavailable.
    const WORK: &'static str = "the node keeps running";
    /// A plural noun for the records, used in log messages.
    const RECORDS: &'static str = "records";

    /// Returns the last revision that changed this state.
    fn version(&self) -> Version;

    /// Sets the revision of this state.
    fn set_version(&mut self, version: Version);

    /// Applies a created or updated record. Returns whether it is relevant to the data plane.
    fn put(&mut self, key: &str, value: &[u8]) -> bool;

    /// Applies a deletion. Returns whether the record was relevant to the data plane.
    fn remove(&mut self, key: &str) -> bool;

    /// Fills in records whose schema is too new for this version with their values from the previous state.
    #[must_use]
    fn after(self, previous: &Self) -> Self;

    /// Whether any record may have been too new to read. If false, [`Self::after`] does not need the previous
    /// state.
    fn has_unread(&self) -> bool {
        true
    }

    /// Serializes the state for a checkpoint.
    fn save(&self) -> io::Result<Vec<u8>>;

    /// Deserializes the state from a checkpoint.
    ///
    /// # Errors
    /// If the data is corrupt or in another format.
    fn load(bytes: &[u8]) -> io::Result<Self>;

    /// Applies a revision's events. Returns whether the state changed.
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

/// A data plane configuration derived from the desired state.
pub trait Plan<W: DesiredState>: Send + Sync + 'static {
    /// Derives the next plan from this one and the new desired state.
    #[must_use]
    fn next(&self, desired: &W) -> Self;
}
