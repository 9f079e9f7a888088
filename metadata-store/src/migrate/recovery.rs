//! A service whose migrator died at cut-over rolls the move back itself, under the same lock and by the same steps.

use std::time::Duration;

use chainfire_proto::etcdserverpb::TxnRequest;
use tokio::time::sleep;

use super::{Goal, MigrateError, Migration, Phase, source::found};
use crate::chainfire::transaction::read;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// So many polls in a row must find the lock free. A migrator that is waiting for it comes first.
const UNLOCKED_POLLS: u32 = 3;

impl Migration {
    /// Returns when one of the two clusters serves the records again.
    pub(crate) async fn unblock(&self) -> Result<(), MigrateError> {
        let mut unlocked = 0;
        while matches!(self.phase().await?, Phase::Closed | Phase::Returning) {
            unlocked = if self.is_locked().await? { 0 } else { unlocked + 1 };
            if unlocked == UNLOCKED_POLLS {
                tracing::warn!(
                    service = self.source.namespace.name,
                    "the migrator is gone; rolling its move back"
                );
                return self.hold_lock(&mut Goal::Served).await.map(drop);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn is_locked(&self) -> Result<bool, MigrateError> {
        let txn =
            TxnRequest { success: vec![read(self.source.lock_key().into(), false)], ..TxnRequest::default() };
        Ok(found(self.source.client.txn_repeatable(txn).await?).into_iter().any(|lock| lock.is_some()))
    }
}
