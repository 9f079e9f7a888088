//! Background writers that record which writes each store has acknowledged.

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

/// The interval between writes to a store. It leaves CPU time for starting containers.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// The number of writes that each store must acknowledge between two steps of the scenario.
const WRITES: u64 = 100;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// One writer for each store.
#[derive(Default)]
pub(super) struct Writers {
    stop: Arc<AtomicBool>,
    progress: Vec<(Backend, watch::Receiver<Progress>)>,
    tasks: JoinSet<Result<WriteLog>>,
}

#[derive(Debug, Default)]
struct Progress {
    acknowledged: u64,
    failed: u64,
    last_failure: Option<String>,
}

/// The writes that a store has acknowledged.
pub(super) struct WriteLog {
    store: Arc<dyn MetadataStore>,
    service: Namespace,
    versions: BTreeMap<String, Version>,
}

impl Writers {
    /// Spawns a writer for `store`.
    pub(super) fn start(&mut self, backend: Backend, store: Arc<dyn MetadataStore>, service: Namespace) {
        let stop = Arc::clone(&self.stop);
        let progress = watch::Sender::default();
        self.progress.push((backend, progress.subscribe()));
        let mut log = WriteLog { store, service, versions: BTreeMap::new() };
        self.tasks.spawn(async move {
            log.write_until_stopped(&stop, &progress).await?;
            Ok(log)
        });
    }

    /// Waits until each store has acknowledged another [`WRITES`] writes.
    pub(super) async fn wait_for_progress(&mut self) -> Result<()> {
        let counts = || self.progress.iter().map(|(_, progress)| progress.borrow().acknowledged);
        let targets: Vec<_> = counts().map(|count| count + WRITES).collect();
        let timeout = Timeout::new("more acknowledged writes", PROGRESS_TIMEOUT);
        while counts().zip(&targets).any(|(count, target)| count < *target) {
            if let Some(result) = self.tasks.try_join_next() {
                bail!("a writer exited: {:?}", result?.err());
            }
            timeout.tick().await.with_context(|| {
                let summaries = self.progress.iter().zip(&targets).map(|((backend, progress), target)| {
                    let Progress { acknowledged, failed, last_failure } = &*progress.borrow();
                    format!("{backend:?} acknowledged {acknowledged} of {target}; {failed} failed, last {last_failure:?}")
                });
                summaries.collect::<Vec<_>>().join("; ")
            })?;
        }
        Ok(())
    }

    /// Stops the writers and returns their acknowledged writes.
    pub(super) async fn finish(mut self) -> Result<Vec<WriteLog>> {
        self.stop.store(true, Ordering::SeqCst);
        let mut logs = Vec::new();
        while let Some(result) = self.tasks.join_next().await {
            logs.push(result??);
        }
        Ok(logs)
    }
}

impl WriteLog {
    async fn write_until_stopped(
        &mut self,
        stop: &AtomicBool,
        progress: &watch::Sender<Progress>,
    ) -> Result<()> {
        let mut ticker = interval(WRITE_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut number = 0;
        while !stop.load(Ordering::SeqCst) {
            ticker.tick().await;
            number += 1;
            let key = format!("{}{number:06}", self.service.prefix);
            match self.store.create(&key, format!("{{\"number\":{number}}}").into()).await {
                Ok(version) => {
                    self.versions.insert(key, version);
                    progress.send_modify(|progress| progress.acknowledged += 1);
                }
                // The cluster has no leader at the moment. The write may or may not have been committed.
                Err(error) if error.is_transient() => progress.send_modify(|progress| {
                    progress.failed += 1;
                    progress.last_failure = Some(error.to_string());
                }),
                Err(error) => return Err(error).with_context(|| format!("{key} was refused")),
            }
        }
        Ok(())
    }

    /// Checks that every acknowledged record exists at its acknowledged version.
    pub(super) async fn verify(&self) -> Result<()> {
        let mut stored_versions = BTreeMap::new();
        let mut records = self.store.stream_under(self.service.prefix);
        while let Some(record) = records.try_next().await? {
            stored_versions.insert(record.key, record.version);
        }
        for (key, version) in &self.versions {
            let actual = stored_versions.get(key);
            ensure!(actual == Some(version), "{key} was acknowledged at {version}, but found {actual:?}");
        }
        Ok(())
    }
}
