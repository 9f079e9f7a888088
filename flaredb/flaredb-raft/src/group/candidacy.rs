//! Election eligibility of a replica.
//!
//! A replica that came with an empty disk reads the region's history from its beginning, and takes each old membership for
//! the present one until the next arrives. If it was once the only voter, as the first node of a cluster that has grown,
//! openraft elects it at once and asks nobody: it would lead a region of its own, with a part of the records. So it does not
//! stand until its log has what the others had when it came. Its disk says how much that is, because it may be started
//! again half-way.
//!
//! That costs no election: a quorum has more, and votes for nobody who lacks it.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::sleep;

use super::{Group, Replica, empty_replica::ASK_EVERY};

/// Whether the host keeps the replica from standing. Held while openraft is told, so that the last word is the newest.
#[derive(Debug, Default)]
pub(crate) struct Candidacy(Mutex<bool>);

impl Candidacy {
    fn barred(&self) -> MutexGuard<'_, bool> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Replica {
    /// Tells openraft whether this replica may stand now.
    pub(crate) fn review_candidacy(&self) {
        let barred = self.candidacy.barred();
        self.raft.runtime_config().elect(!*barred && !self.region_log.lacks_missed());
    }

    /// Lets this replica stand as soon as it has what it missed.
    pub(super) async fn stand_when_caught_up(&self) {
        while self.region_log.lacks_missed() {
            sleep(ASK_EVERY).await;
        }
        self.review_candidacy();
    }
}

impl Group {
    /// Whether this replica may stand for election by itself. One that may not still votes and replicates.
    pub fn set_electable(&self, electable: bool) {
        *self.0.candidacy.barred() = !electable;
        self.0.review_candidacy();
    }
}
