//! Bumps the revision of a store that was restored from a backup.
//!
//! Clients may have seen revisions written after the backup, so the first change must get a higher one. The
//! bump (a `Leap` command) is committed before any other proposal. It cannot be part of the restore, because
//! every node must build identical state from the same file, without a clock.

use std::time::SystemTime;

use chainfire_store::internal::{Caller, Leap, command::Request as Proposal};
use tonic::Status;

use super::Api;
use crate::status;

/// The new revision is the Unix time multiplied by this rate. A second restore of the same backup therefore
/// skips the revisions of the first restored store, unless that store wrote faster than this.
const REVISIONS_PER_S: u64 = 100;

impl Api {
    /// Proposes the revision bump if the store is unchanged since it was restored.
    pub(super) async fn bump_revision_if_restored(&self) -> Result<(), Status> {
        if !self.store.needs_revision_bump().map_err(status::unreadable)? {
            return Ok(());
        }
        let unix_time_s = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let next_revision = i64::try_from(unix_time_s.saturating_mul(REVISIONS_PER_S)).unwrap_or_default();
        self.append_to_log(Caller::default(), Proposal::Leap(Leap { goes_on_at: next_revision }))
            .await
            .map(drop)
    }
}
