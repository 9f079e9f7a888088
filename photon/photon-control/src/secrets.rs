//! Distributes the changes of [`photon_cluster::secrets`], and takes replacements through their phases.
//!
//! Nodes copy changes directly from the voters. FlareDB never has them: its readers must not learn the keys,
//! and a node that was off needs them before it can reach FlareDB. Every voter takes the next step of a
//! replacement as soon as it is safe, so none depends on the command or the voter that started it.

mod exchange;
mod link;
mod progress;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use photon_cluster::secrets::{Kind, Ledger, Phase, Replacement, SecretError, Version};
use photon_join_proto::cloud::{ListSecretsResponse, SharedSecret};
use photon_runtime::{
    Condition, Context,
    errors::chain,
    feature_level::{FeatureGate, SECRET_ROTATION},
};
use tonic::Status;

pub(crate) use self::exchange::Exchange;
use self::{
    exchange::LocalNode,
    progress::{NodeView, Presence, Progress, is_majority},
};
use crate::JoinConfig;

/// How long the old secret stays valid after all nodes use the new one, for calls that are on their way.
const GRACE: Duration = Duration::from_secs(3);
/// How long a node may be behind before that is a problem.
const WARNING_DELAY: Duration = Duration::from_secs(20);
/// Exists once all nodes had the feature level, which cannot be confirmed later while a node is off.
const ENABLED_FILE: &str = "secret-rotation";

/// LightningSTOR's part in a replacement of the image key. Keys have the form of their file.
#[tonic::async_trait]
pub(crate) trait ImageKeys: Send + Sync {
    async fn create(&self) -> Result<String, Status>;
    async fn delete(&self, key: String) -> Result<(), Status>;
}

/// A voter's part in the replacement of secrets.
#[derive(Debug)]
pub(crate) struct Secrets {
    local: LocalNode,
    exchange: tokio::sync::Mutex<Exchange>,
    /// The nodes as of the last round.
    views: Mutex<Vec<NodeView>>,
    /// Why this voter could not take a step, by the name of the kind.
    failures: Mutex<BTreeMap<&'static str, String>>,
    gate: FeatureGate,
    enabled_file: PathBuf,
}

impl Secrets {
    pub(crate) fn new(exchange: Exchange, config: &JoinConfig, context: &Context) -> Arc<Self> {
        let enabled_file = config.state_dir().join(ENABLED_FILE);
        Arc::new(Self {
            local: exchange.local.clone(),
            views: Mutex::new(exchange.views()),
            exchange: exchange.into(),
            failures: Mutex::default(),
            gate: if enabled_file.exists() {
                FeatureGate::open()
            } else {
                context.feature_gate(SECRET_ROTATION)
            },
            enabled_file,
        })
    }

    /// Starts or continues a replacement. The stored list of nodes must be current.
    pub(crate) async fn replace(
        &self,
        kind: Kind,
        is_held: bool,
        image_keys: &dyn ImageKeys,
    ) -> Result<(), Status> {
        self.gate.require("the replacement of a secret").await?;
        let mut exchange = self.exchange.lock().await;
        exchange.catch_up().await.map_err(|error| to_status(&error))?;
        let views = exchange.views();
        if !is_majority(&views, |node| node.presence == Presence::Answering) {
            return Err(Status::unavailable("most voters do not answer; see photon status"));
        }
        self.local.wake();
        let store = &self.local.store;
        let ledger = store.ledger().map_err(|error| to_status(&error))?;
        if let Some((_, running)) = ledger.replacement(kind).filter(|(_, last)| last.phase != Phase::Done) {
            if !running.is_compromised(&store.peers()) {
                return self.resume(running, is_held).map_err(|error| to_status(&error));
            }
            if !running.is_held {
                return Err(Status::failed_precondition(
                    "a node was removed during an earlier replacement; wait until that ends (photon secret list), and repeat this",
                ));
            }
        }
        let image_key = if kind == Kind::ImageKey { image_keys.create().await? } else { String::new() };
        let seen = views.iter().filter_map(|node| node.report.loaded.get(kind.name())).max().copied();
        let result = store.lock_ledger().and_then(|mut ledger| ledger.begin(kind, image_key, is_held, seen));
        result.map_err(|error| to_status(&error))
    }

    fn resume(&self, running: &Replacement, is_held: bool) -> Result<(), SecretError> {
        if !running.is_held || is_held {
            return Ok(());
        }
        let mut released = running.clone();
        released.is_held = false;
        self.local.store.lock_ledger()?.amend(released)
    }

    pub(crate) fn list(&self) -> Result<ListSecretsResponse, SecretError> {
        let store = &self.local.store;
        let ledger = store.ledger()?;
        let peers = store.peers();
        let describe = |kind: &Kind| {
            let last = ledger.replacement(*kind);
            let progress = self.progress(kind.name(), &ledger);
            let state = match last {
                None => "original",
                Some((_, last)) if last.is_compromised(&peers) => "compromised",
                Some((_, last)) if last.next().is_some() || !progress.waiting_for.is_empty() => "replacing",
                Some((_, last)) if last.is_held => "prepared",
                Some(_) => "replaced",
            };
            SharedSecret {
                secret_kind: kind.name().to_owned(),
                state: state.to_owned(),
                requested_unix_ms: last.map_or(0, |(version, _)| version.started_unix_ms),
                waiting_for: progress.waiting_for,
                absent_nodes: progress.absent,
            }
        };
        Ok(ListSecretsResponse {
            secrets: Kind::ALL.iter().map(describe).collect(),
            ca_pem: store.authority_pem()?,
        })
    }

    fn progress(&self, id: &str, ledger: &Ledger) -> Progress {
        let mut progress = Progress::of(id, ledger.version(id), &self.views.lock());
        progress.waiting_for.extend(self.failures.lock().get(id).cloned());
        progress
    }

    /// Exchanges changes, takes the steps that are safe, and reports nodes that stay behind. Never returns.
    pub(crate) async fn run(self: Arc<Self>, image_keys: impl ImageKeys, notice: Condition) {
        let mut loaded_since = BTreeMap::new();
        let mut versions = BTreeMap::new();
        let mut behind_since = None;
        loop {
            if self.gate.is_open() && !self.enabled_file.exists() {
                // Without the file, the gate asks the nodes again after a restart.
                fs::write(&self.enabled_file, "").ok();
            }
            let mut exchange = self.exchange.lock().await;
            exchange.round().await;
            *self.views.lock() = exchange.views();
            for kind in Kind::ALL {
                match self.step(*kind, &mut loaded_since, &image_keys).await {
                    Ok(()) => self.failures.lock().remove(kind.name()),
                    Err(status) => self.failures.lock().insert(kind.name(), status.message().to_owned()),
                };
            }
            drop(exchange);
            let ledger = self.local.store.ledger().unwrap_or_default();
            let problem = self.problem(&ledger);
            if problem.is_none() || versions != ledger.versions() {
                versions = ledger.versions();
                behind_since = None;
            }
            let is_overdue =
                problem.is_some() && behind_since.get_or_insert_with(Instant::now).elapsed() >= WARNING_DELAY;
            match problem.as_ref().filter(|_| is_overdue) {
                Some(problem) => {
                    notice.warn(problem, "photon secret list; start or remove a node that is off")
                }
                None if ledger.replacement(Kind::Ca).is_some_and(|(_, last)| last.is_held) => notice.warn(
                    "a new CA is prepared, and the old one is still accepted",
                    "give clients the output of `photon secret ca`; then: photon secret replace ca",
                ),
                None => notice.ok(),
            }
            let has_next_step =
                |kind: &Kind| ledger.replacement(*kind).is_some_and(|(_, last)| last.next().is_some());
            let is_busy = problem.is_some() || Kind::ALL.iter().any(has_next_step);
            self.local.pause(is_busy && !is_overdue).await;
        }
    }

    /// Takes the next step of a replacement, if all running nodes have loaded the current one.
    async fn step(
        &self,
        kind: Kind,
        loaded_since: &mut BTreeMap<Version, Instant>,
        image_keys: &dyn ImageKeys,
    ) -> Result<(), Status> {
        let store = &self.local.store;
        let ledger = store.ledger().map_err(|error| to_status(&error))?;
        let Some((version, current)) = ledger.replacement(kind) else { return Ok(()) };
        let Some(next) = current.next() else {
            return self.note_new_holders(version, current).map_err(|error| to_status(&error));
        };
        if !Progress::of(kind.name(), Some(version), &self.views.lock()).waiting_for.is_empty() {
            return Ok(());
        }
        // ChainFire polls its key file, and does not report when it has loaded it.
        let needs_grace = next.phase == Phase::Done || kind == Kind::GossipKey;
        if needs_grace && loaded_since.entry(version).or_insert_with(Instant::now).elapsed() < GRACE {
            return Ok(());
        }
        if kind == Kind::ImageKey && next.phase == Phase::Done {
            image_keys.delete(current.old.shared().to_owned()).await?;
        }
        tracing::info!(secret = kind.name(), phase = ?next.phase, "the replacement of a secret advanced");
        store
            .lock_ledger()
            .and_then(|mut ledger| ledger.advance(version, next))
            .map_err(|error| to_status(&error))
    }

    /// Adds the nodes that join while a replacement is held.
    fn note_new_holders(&self, version: Version, current: &Replacement) -> Result<(), SecretError> {
        if !current.is_held {
            return Ok(());
        }
        let keys = self.local.store.peers().keys();
        let mut next = current.clone();
        next.holders.extend(keys.into_iter().filter(|key| !current.holders.contains(key)));
        if next == *current { Ok(()) } else { self.local.store.lock_ledger()?.advance(version, next) }
    }

    /// Names the nodes whose secrets differ from this voter's.
    fn problem(&self, ledger: &Ledger) -> Option<String> {
        let versions = ledger.versions();
        let ids = versions.keys().map(String::as_str).chain(Kind::ALL.iter().map(|kind| kind.name()));
        let mut reasons = BTreeSet::new();
        for progress in ids.map(|id| self.progress(id, ledger)) {
            reasons.extend(progress.waiting_for);
            reasons.extend(progress.absent.iter().map(|node| format!("{node}: it does not answer")));
        }
        let reasons = Vec::from_iter(reasons).join("; ");
        (!reasons.is_empty()).then(|| format!("not all nodes have confirmed the current secrets ({reasons})"))
    }
}

pub(crate) fn to_status(error: &SecretError) -> Status {
    Status::failed_precondition(chain(error).to_string())
}
