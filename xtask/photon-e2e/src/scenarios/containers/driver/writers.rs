//! Writers of records in several stores, and what each store has acknowledged.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use metadata_store::{Backend, MetadataStore, Namespace, Version};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use crate::wait::Timeout;

/// One write in each store in so long, which leaves the cores to containers that start.
const PACE: Duration = Duration::from_millis(10);
/// Acknowledged writes in each store between two events.
const WRITES: u64 = 100;
const PROGRESS_AT_MOST: Duration = Duration::from_secs(30);

/// One writer for each store.
#[derive(Default)]
pub(super) struct Writers {
    stop: Arc<AtomicBool>,
    progress: Vec<(Backend, watch::Receiver<Progress>)>,
    tasks: JoinSet<Result<Written>>,
}

/// How far a writer is.
#[derive(Debug, Default)]
struct Progress {
    acknowledged: u64,
    failed: u64,
    last_failure: Option<String>,
}

/// What a store has acknowledged.
pub(super) struct Written {
    store: Arc<dyn MetadataStore>,
    service: Namespace,
    versions: BTreeMap<String, Version>,
}

impl Writers {
    /// Begins to write into a store.
    pub(super) fn start(&mut self, backend: Backend, store: Arc<dyn MetadataStore>, service: Namespace) {
        let (stop, progress) = (Arc::clone(&self.stop), watch::Sender::default());
        self.progress.push((backend, progress.subscribe()));
        let mut written = Written { store, service, versions: BTreeMap::new() };
        self.tasks.spawn(async move {
            written.go_on(&stop, &progress).await?;
            Ok(written)
        });
    }

    /// Waits until each store has acknowledged some more writes.
    ///
    /// # Errors
    /// When one was refused, or they were not in time.
    pub(super) async fn run_on(&mut self) -> Result<()> {
        let counts = || self.progress.iter().map(|(_, progress)| progress.borrow().acknowledged);
        let wanted: Vec<_> = counts().map(|count| count + WRITES).collect();
        let patience = Timeout::new("more acknowledged writes", PROGRESS_AT_MOST);
        while counts().zip(&wanted).any(|(count, wanted)| count < *wanted) {
            if let Some(ended) = self.tasks.try_join_next() {
                bail!("a writer ended: {:?}", ended?.err());
            }
            patience.look_again().await.with_context(|| {
                let told = self.progress.iter().zip(&wanted).map(|((backend, progress), wanted)| {
                    let Progress { acknowledged, failed, last_failure } = &*progress.borrow();
                    format!("{backend:?} acknowledged {acknowledged} of {wanted}; {failed} failed, last {last_failure:?}")
                });
                told.collect::<Vec<_>>().join("; ")
            })?;
        }
        Ok(())
    }

    /// Ends them.
    ///
    /// # Errors
    /// When a write was refused.
    pub(super) async fn end(mut self) -> Result<Vec<Written>> {
        self.stop.store(true, Ordering::SeqCst);
        let mut all = Vec::new();
        while let Some(ended) = self.tasks.join_next().await {
            all.push(ended??);
        }
        Ok(all)
    }
}

impl Written {
    async fn go_on(&mut self, stop: &AtomicBool, progress: &watch::Sender<Progress>) -> Result<()> {
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut number = 0;
        while !stop.load(Ordering::SeqCst) {
            pace.tick().await;
            number += 1;
            let key = format!("{}{number:06}", self.service.prefix);
            match self.store.create(&key, format!("{{\"number\":{number}}}").into()).await {
                Ok(version) => {
                    self.versions.insert(key, version);
                    progress.send_modify(|progress| progress.acknowledged += 1);
                }
                // Nobody leads at the moment; what may have happened is not promised.
                Err(error) if error.is_passing() => progress.send_modify(|progress| {
                    progress.failed += 1;
                    progress.last_failure = Some(error.to_string());
                }),
                Err(error) => return Err(error).with_context(|| format!("{key} was refused")),
            }
        }
        Ok(())
    }

    /// Reads everything back: each acknowledged record is there, at the acknowledged version.
    ///
    /// # Errors
    /// When one is lost.
    pub(super) async fn is_there(&self) -> Result<()> {
        let (mut found, mut token) = (BTreeMap::new(), None);
        loop {
            let page = self.store.scan(self.service.prefix, 0, token.as_ref()).await?;
            found.extend(page.records.into_iter().map(|record| (record.key, record.version)));
            token = page.next;
            if token.is_none() {
                break;
            }
        }
        for (key, version) in &self.versions {
            let there = found.get(key);
            ensure!(there == Some(version), "{key} was acknowledged at {version}; what is there: {there:?}");
        }
        Ok(())
    }
}
