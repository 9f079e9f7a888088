//! The revision at which a restored store continues.
//!
//! Clients may know revisions that came after the backup and are undone. So the first change makes a later one than any of
//! those, and the log says which before it has that change: nothing here is proposed before the leap is. All nodes of a new
//! cluster are made of the same file, without a clock, so the file cannot say it.

use std::time::SystemTime;

use chainfire_store::internal::{Caller, Leap, command::Request as Proposal};
use tonic::Status;

use super::Api;
use crate::status;

/// A store goes on at as many revisions as there have been since 1970 at this rate. So whoever restores the same backup once
/// more leaves out what the first restored store has made, unless it made more than that.
const REVISIONS_PER_S: u64 = 100;

impl Api {
    /// Says where the store goes on, if nothing has changed since it was made of a backup.
    pub(super) async fn leap(&self) -> Result<(), Status> {
        if !self.store.has_to_leap().map_err(status::unreadable)? {
            return Ok(());
        }
        let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let goes_on_at = i64::try_from(since_1970.saturating_mul(REVISIONS_PER_S)).unwrap_or_default();
        self.log(Caller::default(), Proposal::Leap(Leap { goes_on_at })).await.map(drop)
    }
}
