//! Guests that end with the machine's lease, and how they are started all the same no more than once.

use std::time::{Duration, Instant};

use tokio::time::timeout;

use super::{Job, changed};
use crate::{
    editor::SettleLease,
    reconciler::{backoff::Failure, live_read::LiveReader, observed::Made},
};

/// An instance that is not leased does not wait longer for a store that is away.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);

impl Job<'_> {
    /// Has the instance be leased if it is to recover, and lets a guest run on that was and is not any more.
    pub(super) async fn settle_lease(self) -> Result<Made, Failure> {
        let change = SettleLease { id: self.id, machine: &self.tools.machine };
        let instance = self.instance()?;
        let (is_leased, _) = self.tools.editor.edit(instance.project(), &self.tools.author, &change).await?;
        if is_leased != instance.record().recovers {
            // The copy of the records is older than that. Until it is not, this would be done again and again.
            return Err(changed());
        }
        if let Some(guest) = self.guest.filter(|guest| !is_leased && !guest.has_ended()) {
            guest.release()?;
        }
        Ok(Made::Lease(is_leased))
    }

    /// Starts the guest. While the machine was away or had no lease, the instance may have been put elsewhere, and the copy of the records does not know
    /// that yet.
    pub(super) async fn start(self) -> Result<Made, Failure> {
        self.ensure_counts_are_known().await?;
        let order = self.observed.order(self.instance()?);
        let asked = self.tools.ask(self.id);
        let may_start = if order.is_leased {
            let truth = asked.await?;
            // Nobody puts it elsewhere as long as the lease holds, and without that its guard ends it.
            truth != LiveReader::Unreadable && !truth.has_left(order.epoch) && self.tools.lease.holds()
        } else {
            // Only this machine lets it go elsewhere, so without the store it is started by what was known last.
            !matches!(timeout(ANSWERS_WITHIN, asked).await, Ok(Ok(truth)) if truth.has_left(order.epoch))
        };
        if !may_start {
            return Err(changed());
        }
        let began = Instant::now();
        let guest = self.launch(&order).await?;
        self.tools.tally.started(began.elapsed());
        Ok(Made::Guest(guest))
    }
}
