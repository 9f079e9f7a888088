//! Status reports of the node and its instances.
//!
//! It is written when it is new, and never waited for. What ends an operation is written at once, since people wait for that; how far
//! something is, a moment later, with all that has come meanwhile. Only this machine writes these records, so there is nothing to compare.

mod host;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use metadata_store::{Commit, MetadataStore as _, Page, StoreError, Version, Write, decode, encode};
use photon_records::{Machine, unix_ms};
use photon_runtime::errors::chain;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) use self::host::{capacity, tell_host};
use crate::metadata::{
    ServiceStore, keys,
    records::{GuestRecord, GuestState, MachineRecord},
};

/// How long news wait that nobody waits for.
const GATHERING: Duration = Duration::from_millis(100);
/// Most records that are written at once.
const RECORDS_MAX: usize = 500;
/// After the store has not taken them.
const RETRY: Duration = Duration::from_millis(500);
/// Between two comparisons with the stored reports.
const REREAD: Duration = Duration::from_secs(10);

/// What is to be written of instances; `None`: nothing is to be left.
type News = BTreeMap<Uuid, Option<GuestRecord>>;
/// What was written of them.
type Written = BTreeMap<Uuid, GuestRecord>;

/// Where it is told what becomes of instances. Clones are of the same machine.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reports(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    news: Mutex<News>,
    /// There is something new.
    some: Notify,
    /// Somebody waits for what is new.
    urgent: Notify,
}

impl Reports {
    /// An instance does so now. Since when, is found out when it is written.
    pub(crate) fn tell(&self, instance: Uuid, guest: GuestRecord) {
        let mut news = self.news();
        let before = news.get(&instance).and_then(Option::as_ref);
        if before == Some(&guest) {
            return;
        }
        let is_urgent = before.map_or(0, |before| before.generation) != guest.generation;
        news.insert(instance, Some(guest));
        let wakes = if is_urgent { &self.0.urgent } else { &self.0.some };
        wakes.notify_one();
    }

    /// So much is done of what is being done for an instance.
    pub(crate) fn progress(&self, instance: Uuid, reason: &str, percent: u8) {
        let before = self.news().get(&instance).cloned().flatten();
        if let Some(before) = before {
            self.tell(instance, GuestRecord { reason: reason.to_owned(), percent, ..before });
        }
    }

    /// How many instances do so, as was told last.
    pub(crate) fn count(&self, state: GuestState) -> u64 {
        self.news().values().flatten().map(|guest| u64::from(guest.state == state)).sum()
    }

    /// There is nothing to say of an instance any more.
    pub(crate) fn forget(&self, instance: Uuid) {
        self.news().insert(instance, None);
        self.0.some.notify_one();
    }

    /// Writes what is new, until the machine's guests are another process's. No write is broken off, or it could come after the other
    /// one's.
    pub(crate) async fn write(&self, machine: &str, store: &ServiceStore, leaving: &CancellationToken) {
        leaving.run_until_cancelled(store.opened()).await;
        while !leaving.is_cancelled() {
            if let Err(error) = self.keep(machine, store, leaving).await {
                tracing::warn!(error = %chain(&error), "could not report instance status yet");
                leaving.run_until_cancelled(sleep(RETRY)).await;
            }
        }
    }

    /// Begins with what is in the store: an earlier process has written it, or a write of which nobody knows the outcome.
    async fn keep(
        &self,
        machine: &str,
        store: &ServiceStore,
        leaving: &CancellationToken,
    ) -> Result<(), StoreError> {
        let mut written = written(machine, store).await?;
        let reread_at = Instant::now() + REREAD;
        loop {
            let batch = batch(&self.news(), &written, unix_ms());
            if !batch.is_empty() {
                put(machine, &batch, store).await?;
                note(&mut written, batch);
                continue;
            }
            self.news().retain(|id, guest| guest.is_some() || written.contains_key(id));
            // The caller begins anew with what is stored: a restore may have brought old reports back.
            if !matches!(leaving.run_until_cancelled(timeout_at(reread_at, self.wait())).await, Some(Ok(())))
            {
                return Ok(());
            }
        }
    }

    async fn wait(&self) {
        let Shared { some, urgent, .. } = &*self.0;
        tokio::select! {
            () = urgent.notified() => {}
            () = some.notified() => tokio::select! {
                () = urgent.notified() => {}
                () = sleep(GATHERING) => {}
            }
        }
    }

    fn news(&self) -> MutexGuard<'_, News> {
        // No panic could leave half of a record there.
        self.0.news.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Machine for MachineRecord {
    fn node(&self) -> &str {
        &self.node
    }

    fn version(&self) -> Version {
        self.version
    }

    fn newer(node: String, version: Version) -> Self {
        Self { node, version, ..Self::default() }
    }

    fn stamped(self, unix_ms: u64) -> Self {
        Self { reported_unix_ms: unix_ms, ..self }
    }
}

/// What was written by this machine before, also by earlier processes.
async fn written(machine: &str, store: &ServiceStore) -> Result<Written, StoreError> {
    let (mut written, mut token) = (Written::new(), None);
    loop {
        let Page { records, next, .. } = store.scan(&keys::guests(machine), 0, token.as_ref()).await?;
        let known = records.iter().filter_map(|found| {
            // What this program cannot read is written anew.
            Some((keys::id_of(&found.key)?, decode(&found.key, &found.value).ok()?))
        });
        written.extend(known);
        token = next;
        if token.is_none() {
            return Ok(written);
        }
    }
}

/// What differs, with the times since when it is so.
fn batch(news: &News, written: &Written, now_unix_ms: u64) -> Vec<(Uuid, Option<GuestRecord>)> {
    let stamped = |(id, guest): (&Uuid, &Option<GuestRecord>)| {
        let before = written.get(id);
        let guest = guest.clone().map(|guest| {
            let same = before.filter(|before| before.state == guest.state);
            let since_unix_ms = same.map_or(now_unix_ms, |before| before.since_unix_ms);
            GuestRecord { since_unix_ms, ..guest }
        });
        (guest.as_ref() != before).then_some((*id, guest))
    };
    news.iter().filter_map(stamped).take(RECORDS_MAX).collect()
}

async fn put(
    machine: &str,
    batch: &[(Uuid, Option<GuestRecord>)],
    store: &ServiceStore,
) -> Result<(), StoreError> {
    let write = |(id, guest): &(Uuid, Option<GuestRecord>)| -> Result<Write, StoreError> {
        let key = keys::guest(machine, *id);
        Ok(match guest {
            Some(guest) => Write::Put { key, value: encode(guest)? },
            None => Write::Delete { key },
        })
    };
    let writes = batch.iter().map(write).collect::<Result<_, _>>()?;
    store.commit(Commit { writes, ..Commit::default() }).await?;
    Ok(())
}

fn note(written: &mut Written, batch: Vec<(Uuid, Option<GuestRecord>)>) {
    for (id, guest) in batch {
        match guest {
            Some(guest) => drop(written.insert(id, guest)),
            None => drop(written.remove(&id)),
        }
    }
}

#[cfg(test)]
mod tests;
