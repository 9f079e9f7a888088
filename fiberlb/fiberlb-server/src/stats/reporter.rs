//! The reporter, which adds this node's counters to its records.
//!
//! A record is read once and then only written, under a compare of its version: at a takeover, the old process still counts the clients that
//! stay with it, and both add to the same records. A commit of unknown outcome is sent again, and counts once.

use std::{collections::BTreeMap, time::Duration};

use metadata_store::{
    Commit, Compare, IdempotencyId, MetadataStore as _, StoreError, Version, Write, encode,
};
use photon_runtime::{Context, Takeover, errors::chain};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    PARTS, StatsRecord,
    ledger::{Ledger, Passed},
};
use crate::{
    metadata::{ServiceStore, keys},
    workers::Scoreboard,
};

/// Between two looks at the counters. What is new after a quiet time is written at once.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Between two writes. Octavia's own load balancers tell as often what they have counted.
const PAUSE: Duration = Duration::from_secs(10);
/// With thousands of listeners, it takes longer until a machine writes again: all others get what it writes.
const BYTES_PER_S_MAX: usize = 20_000;
/// The process is ending then.
const LAST_WRITE_AT_MOST: Duration = Duration::from_secs(3);

/// A record as the store has it.
#[derive(Debug, Clone, Default)]
struct Page {
    version: Version,
    record: StatsRecord,
}

/// A commit that may have happened.
#[derive(Debug)]
struct Sent {
    commit: Commit,
    /// What the records are then, but for their versions.
    pages: BTreeMap<u8, Page>,
    /// What was added to them.
    passed: Passed,
}

#[derive(Debug)]
struct Reporter {
    machine: String,
    board: Scoreboard,
    store: ServiceStore,
    takeover: Takeover,
    ledger: Ledger,
    /// What is known of the machine's records, by their parts.
    pages: BTreeMap<u8, Page>,
    sent: Option<Sent>,
}

/// Keeps the records of the machine of this name, until its last client is gone.
pub(crate) fn tell(machine: &str, board: &Scoreboard, store: &ServiceStore, context: &Context) {
    let reporter = Reporter::new(machine, board.clone(), store.clone(), context.takeover.clone());
    context.tasks.spawn("statistics", reporter.run(context.tasks.shutdown()));
}

impl Reporter {
    fn new(machine: &str, board: Scoreboard, store: ServiceStore, takeover: Takeover) -> Self {
        let (machine, ledger) = (machine.to_owned(), Ledger::default());
        Self { machine, board, store, takeover, ledger, pages: BTreeMap::new(), sent: None }
    }

    async fn run(mut self, stopping: CancellationToken) {
        if stopping.run_until_cancelled(self.begin()).await.is_none() {
            return;
        }
        let (mut looks, mut next) = (interval(LOOK_EVERY), Instant::now());
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stopping.run_until_cancelled(looks.tick()).await.is_some() {
            self.ledger.look(self.board.sums());
            if Instant::now() >= next && (self.ledger.is_due() || self.sent.is_some()) {
                let bytes = self.write().await.unwrap_or_else(|error| {
                    tracing::warn!(error = %chain(&error), "could not save statistics");
                    0
                });
                next = Instant::now() + pause(bytes);
            }
        }
        self.ledger.look(self.board.sums());
        let last = async {
            if self.sent.is_some() {
                self.write().await?;
            }
            self.write().await
        };
        if !matches!(timeout(LAST_WRITE_AT_MOST, last).await, Ok(Ok(_))) {
            tracing::warn!("could not save the final statistics");
        }
    }

    /// Waits until nobody else speaks for the machine, and reads what it has counted so far.
    async fn begin(&mut self) {
        self.store.opened().await;
        self.takeover.alone().await;
        while let Err(error) = self.read_all().await {
            tracing::warn!(error = %chain(&error), "could not load earlier statistics");
            sleep(PAUSE).await;
        }
        // Whoever was inside went with the process.
        let records = self.pages.values().flat_map(|page| &page.record.listeners);
        let inside = records.filter(|(_, sums)| sums.connections_open > 0).map(|(id, _)| *id);
        inside.for_each(|id| self.ledger.leave(id));
    }

    async fn read_all(&mut self) -> Result<(), StoreError> {
        for part in 0..PARTS {
            let key = keys::stats(part, &self.machine);
            let found = self.store.get(&key, Version::ABSENT).await?;
            let page = match found {
                Some(found) => Page { version: found.version, record: found.decode()? },
                None => Page::default(),
            };
            self.pages.insert(part, page);
        }
        Ok(())
    }

    /// Writes what is due, or sends again what may have been written; returns how many bytes that were.
    async fn write(&mut self) -> Result<usize, StoreError> {
        let Sent { commit, mut pages, passed } = match self.sent.take() {
            Some(sent) => sent,
            None => self.transaction()?,
        };
        if commit.writes.is_empty() {
            return Ok(0);
        }
        match self.store.commit(commit.clone()).await {
            Ok(version) => {
                pages.values_mut().for_each(|page| page.version = version);
                self.pages.append(&mut pages);
                Ok(commit.writes.iter().map(bytes).sum())
            }
            Err(error) if error.may_have_happened() => {
                self.sent = Some(Sent { commit, pages, passed });
                Err(error)
            }
            Err(error) => {
                self.ledger.give_back(passed);
                if matches!(error, StoreError::Conflict(_)) {
                    // The old process has added something.
                    self.read_all().await?;
                }
                Err(error)
            }
        }
    }

    /// The next commit.
    fn transaction(&mut self) -> Result<Sent, StoreError> {
        let speaks = !self.takeover.is_followed();
        let (parts, passed) = (self.ledger.parts(), self.ledger.take());
        let mut commit = Commit { idempotency_id: Some(IdempotencyId::random()), ..Commit::default() };
        let (mut pages, exposed) = (BTreeMap::new(), self.board.exposed());
        for part in parts {
            let mut page = self.pages.get(&part).cloned().unwrap_or_default();
            page.record.add(part, &passed, speaks);
            page.record.listeners.retain(|id, _| !exposed.borrow().is_gone(*id, page.version));
            let key = keys::stats(part, &self.machine);
            commit.compares.push(Compare { key: key.clone(), version: page.version });
            commit.writes.push(Write::Put { key, value: encode(&page.record)? });
            pages.insert(part, page);
        }
        Ok(Sent { commit, pages, passed })
    }
}

fn bytes(write: &Write) -> usize {
    match write {
        Write::Put { value, .. } => value.len(),
        Write::Delete { .. } => 0,
    }
}

/// How long a machine writes nothing after so many bytes.
fn pause(bytes: usize) -> Duration {
    let seconds = u64::try_from(bytes / BYTES_PER_S_MAX).unwrap_or(u64::MAX);
    PAUSE.max(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use metadata_store::EmbeddedStore;
    use photon_registry::Verdicts;
    use tempfile::TempDir;
    use uuid::Uuid;

    use super::*;
    use crate::{machines::Machines, metadata::NAMESPACE};

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// A process on a machine, at whose listener so many clients have connected.
    async fn process(machine: &str, store: &ServiceStore, listener: Uuid, clients: u64) -> Reporter {
        let board = Scoreboard::default();
        let (_, counters) = board.listener(listener, 0);
        counters.connections.add(clients);
        let mut reporter = Reporter::new(machine, board, store.clone(), Takeover::default());
        reporter.begin().await;
        reporter.ledger.look(reporter.board.sums());
        reporter
    }

    async fn until(machines: &Machines, listener: Uuid, clients: u64) {
        let looks = async {
            let listeners = [listener].into();
            while machines.sums(&listeners).await.unwrap()[&listener].connections != clients {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, looks).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_has_passed_outlives_processes_and_adds_up() {
        let folder = TempDir::new().unwrap();
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let (machines, listener) = (Machines::follow(&store, Verdicts::on(&[])), Uuid::now_v7());
        // The first machine is started again.
        for (machine, clients) in [("host-1", 3), ("host-2", 4), ("host-1", 5)] {
            let mut reporter = process(machine, &store, listener, clients).await;
            assert!(reporter.write().await.unwrap() > 0);
            reporter.ledger.look(reporter.board.sums());
            assert_eq!(reporter.write().await.unwrap(), 0, "nothing has passed since");
        }
        until(&machines, listener, 12).await;

        // Two processes of a machine at once, as at a takeover.
        let mut old = process("host-1", &store, listener, 10).await;
        let mut new = process("host-1", &store, listener, 20).await;
        old.write().await.unwrap();
        assert!(matches!(new.write().await, Err(StoreError::Conflict(_))));
        new.write().await.unwrap();
        until(&machines, listener, 42).await;
    }

    #[test]
    fn much_is_written_seldom() {
        assert_eq!(pause(5_000), PAUSE);
        assert_eq!(pause(1_200_000), Duration::from_secs(60));
    }
}
