//! If a migrator dies during the cutover, the service rolls the migration back itself, with the same lock and
//! steps.

use std::time::Duration;

use chainfire_proto::etcdserverpb::TxnRequest;
use tokio::time::sleep;

use super::{Goal, MigrateError, Migration, Phase, source::read_results};
use crate::chainfire::transaction::read;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of consecutive polls that must find the lock free. This gives a waiting migrator priority.
const UNLOCKED_POLLS: u32 = 3;

impl Migration {
    /// Returns when one of the two clusters serves the records again.
    pub(crate) async fn unblock(&self) -> Result<(), MigrateError> {
        let mut unlocked_polls = 0;
        while matches!(self.phase().await?, Phase::Closed | Phase::Returning) {
            unlocked_polls = if self.is_locked().await? { 0 } else { unlocked_polls + 1 };
            if unlocked_polls == UNLOCKED_POLLS {
                tracing::warn!(
                    service = self.source.namespace.name,
                    "the migrator is gone; rolling its migration back"
                );
                return self.reconcile_with_lock(&mut Goal::Unblocked).await.map(drop);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn is_locked(&self) -> Result<bool, MigrateError> {
        let txn =
            TxnRequest { success: vec![read(self.source.lock_key().into(), false)], ..TxnRequest::default() };
        let response = self.source.client.txn_repeatable(txn).await?;
        Ok(read_results(response).into_iter().any(|lock| lock.is_some()))
    }
}
