//! Commands for [records that expire](crate::expiry): keeps their rows, and applies the leader's ticks.

use bytes::Bytes;
use flaredb_proto::v1::{ExpiryCommand, ExpiryState, ExpiryTick, flare_response::Outcome, refused::Reason};

use super::{CommandResult, rejection, strong};
use crate::{
    EngineError, NamespaceId, NamespaceInfo,
    expiry::rows::{self, Lifetime, WAITING},
    format,
    transaction::Transaction,
};

pub(super) fn apply(transaction: &mut Transaction<'_>, command: ExpiryCommand) -> CommandResult {
    if transaction.format() < format::EXPIRY {
        return Err(rejection(Reason::Invalid, "a time to live before all nodes support it"));
    }
    if let Some(expiring) = command.commit {
        return strong::commit(transaction, expiring.commit.unwrap_or_default(), &expiring.ttls_ms);
    }
    for tick in &command.ticks {
        apply_tick(transaction, tick, rows::rows_per_tick(&command.ticks))?;
    }
    Ok(Outcome::Done(0))
}

fn apply_tick(
    transaction: &mut Transaction<'_>,
    tick: &ExpiryTick,
    rows_max: usize,
) -> Result<(), EngineError> {
    let Some(info) = transaction.namespace(NamespaceId(tick.namespace_id)).cloned() else { return Ok(()) };
    let state = info.expiry;
    let takes_over = state.timer == tick.previous_timer && state.clock_ms == tick.clock_ms;
    if state.records == 0 || (state.timer != tick.timer && !takes_over) {
        return Ok(());
    }
    let mut lifetimes = Lifetimes::open(transaction, &info);
    lifetimes.state.timer = tick.timer;
    lifetimes.state.clock_ms = state.clock_ms.max(tick.clock_ms);
    lifetimes.start_countdowns(tick.revision.min(info.revision), rows_max)?;
    lifetimes.delete_due(&info, rows_max)?;
    lifetimes.close();
    Ok(())
}

/// Changes the expiry rows of one namespace. [`Lifetimes::close`] stores the resulting state.
pub(super) struct Lifetimes<'a, 'batch> {
    transaction: &'a mut Transaction<'batch>,
    namespace: NamespaceId,
    state: ExpiryState,
}

impl<'a, 'batch> Lifetimes<'a, 'batch> {
    pub(super) fn open(transaction: &'a mut Transaction<'batch>, info: &NamespaceInfo) -> Self {
        Self { transaction, namespace: info.id, state: info.expiry }
    }

    pub(super) fn close(self) {
        let state = if self.state.records == 0 { ExpiryState::default() } else { self.state };
        self.transaction.batch.change(self.namespace, |info| info.expiry = state);
    }

    /// Gives a time to live to a record that has none.
    pub(super) fn add(&mut self, key: &[u8], version: u64, ttl_ms: u64) {
        self.put_rows(key, Lifetime { version, ttl_ms, deadline_ms: WAITING });
        self.state.records += 1;
        self.state.waiting += 1;
    }

    /// Removes a record's time to live, if it has one.
    pub(super) fn remove(&mut self, key: &[u8]) -> Result<(), EngineError> {
        if let Some(row) = self.transaction.aux(self.namespace, &rows::lifetime_key(key))? {
            self.delete_rows(key, Lifetime::decode(&row)?);
        }
        Ok(())
    }

    fn put_rows(&mut self, key: &[u8], lifetime: Lifetime) {
        for (row_key, row) in lifetime.rows(key) {
            self.transaction.put_aux(self.namespace, &row_key, row);
        }
    }

    fn delete_rows(&mut self, key: &[u8], lifetime: Lifetime) {
        self.transaction.delete_aux(self.namespace, &rows::lifetime_key(key));
        self.transaction.delete_aux(self.namespace, &lifetime.queue_key(key));
        self.state.records = self.state.records.saturating_sub(1);
        self.state.waiting = self.state.waiting.saturating_sub(u64::from(lifetime.deadline_ms == WAITING));
    }

    fn read_queue(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Result<Vec<(Lifetime, Bytes)>, EngineError> {
        let rows = self.transaction.aux_rows(self.namespace, start, end, limit)?;
        rows.iter().map(|(row_key, row)| Lifetime::from_queue(row_key, row)).collect()
    }

    /// Starts the countdowns of the waiting records up to `version`.
    fn start_countdowns(&mut self, version: u64, rows_max: usize) -> Result<(), EngineError> {
        if self.state.waiting == 0 || version <= self.state.started_version {
            return Ok(());
        }
        let start = rows::queue_position(WAITING, self.state.started_version + 1);
        let waiting = self.read_queue(&start, &rows::queue_position(WAITING, version + 1), rows_max)?;
        self.state.started_version = match waiting.last() {
            // More records may have this version.
            Some((last, _)) if waiting.len() == rows_max => last.version - 1,
            _ => version,
        };
        for (lifetime, key) in waiting {
            self.transaction.delete_aux(self.namespace, &lifetime.queue_key(&key));
            self.put_rows(&key, lifetime.started_at(self.state.clock_ms));
            self.state.waiting = self.state.waiting.saturating_sub(1);
        }
        Ok(())
    }

    /// Deletes the records that are due, as one revision.
    fn delete_due(&mut self, info: &NamespaceInfo, rows_max: usize) -> Result<(), EngineError> {
        let due = match rows::due_range(&self.state, self.state.clock_ms) {
            Some((start, end)) => self.read_queue(&start, &end, rows_max)?,
            None => Vec::new(),
        };
        let unfinished = due.last().filter(|_| due.len() == rows_max).map(|(last, _)| *last);
        self.state.next_deadline_ms =
            unfinished.map_or_else(|| self.state.clock_ms.saturating_add(1), |last| last.deadline_ms);
        self.state.next_version = unfinished.map_or(0, |last| last.version);
        let mut revision = self.transaction.begin(info);
        for (lifetime, key) in due {
            self.delete_rows(&key, lifetime);
            let current = self.transaction.current(self.namespace, &key)?;
            if current.is_some_and(|current| current.version == lifetime.version) {
                self.transaction.write(&mut revision, &key, None, current);
            }
        }
        self.transaction.finish(&revision);
        Ok(())
    }
}
