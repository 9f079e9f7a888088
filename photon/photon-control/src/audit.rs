//! Stores and serves the cloud's audit log.
//!
//! Each process writes its entries to a spool (`photon_runtime::audit`). On every node, the `collector` reads
//! the local spools into the `index`, which the `journal` keeps on disk. Voters copy the index of every other
//! node (`replication`), and answer queries from memory.
//!
//! The log is not in FlareDB, so it needs no quorum, a restore does not change it, and an operator's token cannot
//! erase it. It needs no coordination either: an entry only ever changes once, from unfinished to finished, so
//! copies merge in any order. For the same reason no read position is stored, and a restart reads all sources
//! again.

mod api;
mod collector;
mod csv;
mod index;
mod journal;
mod query;
mod record;
mod replication;

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use parking_lot::{Mutex, RwLock};
use photon_projects::Projects;
use photon_records::steady_clock;
use photon_runtime::{Budget, Context, Health, Shutdown, next_tick};
use tokio::{
    sync::{Semaphore, watch},
    task::spawn_blocking,
    time::Instant,
};

use self::{collector::Collector, index::Index, journal::Journal};
use crate::{CredentialStore, JoinConfig, server::spawn_until_shutdown};

/// How often entries are collected, copied and synced. It bounds what a power failure can lose.
const INTERVAL: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// How long a query waits for a collection that is already running.
const COLLECTOR_TIMEOUT: Duration = Duration::from_millis(200);
const VOTER_BYTES_MAX: usize = 96 << 20;
/// A worker's entries only wait for the voters.
const WORKER_BYTES_MAX: usize = 12 << 20;
const RUNNING_QUERIES_MAX: usize = 2;

/// A node's audit log. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Audit(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    index: RwLock<Index>,
    collector: Mutex<Collector>,
    is_loaded: watch::Sender<bool>,
    /// The cursor after the newest record, as of the last periodic collection.
    cursor: watch::Sender<String>,
    collected_at: Mutex<Instant>,
    shutdown: Shutdown,
    is_voter: bool,
    projects: Arc<Projects>,
    unreachable_nodes: Mutex<BTreeSet<String>>,
    running_queries: Arc<Semaphore>,
    /// Running and waiting queries, by project.
    queries: Budget,
}

/// A warning that appears in the process's health with the first failure.
struct Notice {
    name: &'static str,
    health: Health,
    is_raised: bool,
}

impl Audit {
    /// Opens this process's spool, and starts the background tasks.
    pub(crate) fn start(config: &JoinConfig, projects: Arc<Projects>, context: &Context) -> Self {
        let state_dir = config.state_dir();
        context.audit.open(&state_dir);
        steady_clock::persist(state_dir.join("clock.json"), context);
        let credential_store = CredentialStore::new(&config.credentials);
        let is_voter = credential_store.authority_key().exists();
        let audit = Self(Arc::new(Shared {
            index: RwLock::new(Index::new(if is_voter { VOTER_BYTES_MAX } else { WORKER_BYTES_MAX })),
            collector: Mutex::new(Collector::new(config)),
            is_loaded: watch::Sender::new(false),
            cursor: watch::Sender::default(),
            collected_at: Mutex::new(Instant::now()),
            shutdown: context.shutdown.clone(),
            is_voter,
            projects,
            unreachable_nodes: Mutex::default(),
            running_queries: Arc::new(Semaphore::new(RUNNING_QUERIES_MAX)),
            queries: Budget::default(),
        }));
        let journal = Journal::new(state_dir.join("audit-log"));
        spawn_until_shutdown(context, "audit log", audit.clone().maintain(journal, context.health.clone()));
        if is_voter && !config.name.is_empty() {
            let copying = replication::run(audit.clone(), credential_store, config.name.clone());
            spawn_until_shutdown(context, "audit copies", copying);
        }
        audit
    }

    /// Loads the journal, and then keeps it and the index up to date.
    async fn maintain(self, journal: Journal, health: Health) {
        let journal = Arc::new(Mutex::new(journal));
        let mut notice = Notice { name: "audit-log", health, is_raised: false };
        let mut expired_at = Instant::now();
        loop {
            let is_expiry_due = expired_at.elapsed() >= EXPIRY_INTERVAL;
            if is_expiry_due {
                expired_at = Instant::now();
            }
            let audit = self.clone();
            let journal = Arc::clone(&journal);
            let result = spawn_blocking(move || audit.update(&mut journal.lock(), is_expiry_due)).await;
            notice.report(result.unwrap_or_else(|error| Err(error.into())));
            next_tick(INTERVAL).await;
        }
    }

    fn update(&self, journal: &mut Journal, is_expiry_due: bool) -> io::Result<()> {
        let Shared { index, collector, is_loaded, projects, .. } = &*self.0;
        let is_first = !*is_loaded.borrow();
        if is_first {
            journal.load(index)?;
        }
        let collected = collector.lock().collect(index, projects);
        if (is_first || is_expiry_due) && index.write().expire(steady_clock::earliest_unix_ms() / 1_000) {
            journal.request_rewrite();
        }
        is_loaded.send_replace(true);
        let cursor = replication::end_cursor(&index.read());
        self.0.cursor.send_if_modified(|current| std::mem::replace(current, cursor.clone()) != cursor);
        *self.0.collected_at.lock() = Instant::now();
        journal.save(index).and(collected)
    }

    /// Reads the local spools, so that a caller sees its own latest change. Blocks.
    fn collect_now(&self) {
        if let Some(mut collector) = self.0.collector.try_lock_for(COLLECTOR_TIMEOUT) {
            // The periodic collection reports errors.
            collector.collect(&self.0.index, &self.0.projects).ok();
        }
    }

    async fn wait_until_loaded(&self) {
        // The sender lives as long as `self`.
        self.0.is_loaded.subscribe().wait_for(|is_loaded| *is_loaded).await.ok();
    }
}

impl Notice {
    fn report(&mut self, result: io::Result<()>) {
        match &result {
            Err(error) if !self.is_raised => {
                let problem = format!("the audit log is not being saved: {error}");
                tracing::warn!("{problem}");
                self.health.notice(self.name).warn(problem, "free space on that disk, or repair it");
            }
            Ok(()) if self.is_raised => self.health.notice(self.name).ok(),
            _ => {}
        }
        self.is_raised = result.is_err();
    }
}

/// Adds the path to an I/O error.
fn error_at(path: &std::path::Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests;
