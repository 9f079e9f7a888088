//! Reads disks in full before their replicas are given up. The reads run in the background, one at a time.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU8, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use photon_runtime::errors::chain;
use tokio::{sync::Semaphore, task::JoinSet};
use uuid::Uuid;

use crate::{progress::percent, volumes::Volumes};

/// A check is cancelled, or its result dropped, when it has not been polled for this long.
const POLL_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a failure is remembered, so that a failing drive is not read all the time.
const FAILURE_RETENTION: Duration = Duration::from_secs(60);

/// The checks, by their lists of volumes.
#[derive(Debug)]
pub(super) struct SourceChecks {
    checks: Mutex<BTreeMap<Vec<Uuid>, Check>>,
    slot: Arc<Semaphore>,
}

#[derive(Debug)]
struct Check {
    status: Arc<Status>,
    polled_at: Instant,
    _task: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Status {
    percent: AtomicU8,
    outcome: OnceLock<(Instant, Result<(), String>)>,
}

impl Default for SourceChecks {
    fn default() -> Self {
        Self { checks: Mutex::default(), slot: Arc::new(Semaphore::new(1)) }
    }
}

impl SourceChecks {
    /// Starts or continues a check, and returns its result once it has one. A success is returned only once.
    pub(super) fn poll(&self, volumes: &Volumes, ids: &[Uuid]) -> Option<Result<(), String>> {
        if ids.is_empty() {
            return Some(Ok(()));
        }
        self.drop_outdated();
        let mut checks = self.checks.lock();
        let check = checks.entry(ids.to_vec()).or_insert_with(|| self.start(volumes.clone(), ids.to_vec()));
        check.polled_at = Instant::now();
        let (_, result) = check.status.outcome.get()?.clone();
        if result.is_ok() {
            checks.remove(ids);
        }
        Some(result)
    }

    /// Makes the next poll read the volumes again.
    pub(super) fn forget(&self, ids: &[Uuid]) {
        self.checks.lock().remove(ids);
    }

    pub(super) fn drop_outdated(&self) {
        self.checks.lock().retain(|_, check| {
            let is_expired =
                check.status.outcome.get().is_some_and(|(at, _)| at.elapsed() >= FAILURE_RETENTION);
            !is_expired && check.polled_at.elapsed() < POLL_TIMEOUT
        });
    }

    /// Returns the progress of the check that includes one of these volumes.
    pub(super) fn percent(&self, is_included: impl Fn(&Uuid) -> bool) -> Option<u8> {
        let checks = self.checks.lock();
        let (_, check) = checks.iter().find(|(ids, _)| ids.iter().any(&is_included))?;
        Some(check.status.percent.load(Ordering::Relaxed))
    }

    fn start(&self, volumes: Volumes, ids: Vec<Uuid>) -> Check {
        let status = Arc::<Status>::default();
        let shared = Arc::clone(&status);
        let slot = Arc::clone(&self.slot);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let _permit = slot.acquire().await;
            let progress = |done, total| shared.percent.store(percent(done, total), Ordering::Relaxed);
            let mut result = Ok(());
            for id in ids {
                if let Err(error) = volumes.verify_readable(id, &progress).await {
                    result = Err(format!("volume {id} cannot be read: {}", chain(&error)));
                    break;
                }
            }
            shared.outcome.get_or_init(|| (Instant::now(), result));
        });
        Check { status, polled_at: Instant::now(), _task: task }
    }
}
