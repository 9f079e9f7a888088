//! Automatic certificate issuance and renewal with ACME (RFC 8555).
//!
//! The user chooses the host names. All other state is in the certificate's record (`metadata::acme`). Every
//! process that is configured with a CA scans these records whenever one changes or an order is due.
//! `schedule` decides which orders to start, `order` runs one of them, `ca` manages the accounts, and `http`
//! is the transport. `error` defines the failures, and `metrics` reports certificates that are failing or
//! overdue.
//!
//! The CA validates a host by connecting to port 443 (TLS-ALPN-01, RFC 8737). It may reach any node, so the
//! challenge responses are stored in the record too, and validation only starts once all nodes have applied
//! it. The `tls` module serves them.
//!
//! Orders with a wildcard are validated through FlashDNS instead (`dns`).
//!
//! # Invariants
//! - Only listeners of the certificate's own project serve its challenges, and each project has its own
//!   account at the CA. Otherwise one project could obtain certificates for another's hosts.
//! - Only one process at a time orders a certificate. It holds an expiring claim in the record.
//! - The current certificate is served until a usable replacement exists.
//! - A failed order is never retried immediately, and the CA's `Retry-After` is honored.

mod ca;
mod config;
mod dns;
mod error;
mod http;
mod metrics;
mod order;
mod schedule;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use metadata_store::{Cache, CacheLimits, Entity, MetadataStore, Record, Version};
use photon_records::unix_ms;
use photon_runtime::{Budget, Context, StartError, errors::chain};
use serde::{Deserialize, Serialize};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::config::AcmeConfig;
pub(crate) use self::schedule::{Failure, NO_LISTENER_MESSAGE, OVERDUE_MESSAGE, OrderStatus};
use self::{
    ca::Ca,
    dns::DnsChallenges,
    error::OrderError,
    metrics::OrderMetrics,
    order::OrderTask,
    schedule::{DueOrder, OrderSpec, Schedule, SuspectTimes, build_schedule, nominal_renewal_unix_ms},
};
use crate::{
    certificates::CertificateInfo,
    editor::{ClaimOrder, EditError, Editor, OrderStep, RecordOrderStep, Stored},
    metadata::{
        acme::AcmeRecord,
        keys::{self, Kind},
        records::{CertificateRecord, ListenerRecord},
    },
    nodes::NodeCache,
};

const CONCURRENT_ORDERS_MAX: usize = 8;
/// Must be shorter than the lifetime of a claim.
const ORDER_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval of a full rescan, in case a change was missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// How long to wait for the cache to reflect an order's last write. Also the retry delay after a store error.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Starts the orders that are due.
struct OrderProcessor {
    ca: Ca,
    editor: Editor,
    nodes: NodeCache,
    certificates: Arc<Cache>,
    listeners: Cache,
    stopping: CancellationToken,
}

/// The state that is carried from one scan of the certificates to the next.
#[derive(Debug, Default)]
struct ScanState {
    /// For each certificate, its record version and the renewal time derived from its validity period.
    renewal_times: BTreeMap<Uuid, (Version, u64)>,
    doubts: SuspectTimes,
}

/// The subset of a certificate's record that this module reads.
#[derive(Debug, Serialize, Deserialize)]
struct AcmeCertificate {
    #[serde(default)]
    chain: String,
    #[serde(default)]
    acme: Option<AcmeRecord>,
}

impl Entity for AcmeCertificate {
    const KIND: &'static str = CertificateRecord::KIND;
    const SCHEMA: u32 = CertificateRecord::SCHEMA;
}

/// Starts ordering certificates if a CA is configured, and returns an editor that then accepts ACME
/// certificates. Without a CA, it only reports certificates that no process renews.
pub(crate) fn start(
    config: Option<AcmeConfig>,
    editor: Editor,
    nodes: &NodeCache,
    context: &Context,
) -> Result<Editor, StartError> {
    let watch_kind = |kind| {
        let store: Arc<dyn MetadataStore> = Arc::new(editor.store().clone());
        Cache::start(store, keys::all(kind, None), CacheLimits::default())
    };
    let certificates = Arc::new(watch_kind(Kind::Certificate));
    let metrics = OrderMetrics::default();
    context.metrics.register(|registry| metrics.register(registry));
    let stopping = context.tasks.shutdown();
    let cache = Arc::clone(&certificates);
    context.tasks.spawn("ACME orders", async move {
        stopping.run_until_cancelled(metrics.watch(cache)).await;
    });
    let Some(config) = config else { return Ok(editor) };
    let processor = OrderProcessor {
        ca: Ca::new(config)?,
        certificates,
        listeners: watch_kind(Kind::Listener),
        editor: editor.clone(),
        nodes: nodes.clone(),
        stopping: context.tasks.shutdown(),
    };
    context.tasks.spawn("acme", Arc::new(processor).run());
    Ok(editor.with_acme())
}

impl OrderProcessor {
    async fn run(self: Arc<Self>) {
        let mut certificates = self.certificates.versions();
        let mut listeners = self.listeners.versions();
        let mut tasks = JoinSet::new();
        let mut in_flight = BTreeMap::<Uuid, AbortHandle>::new();
        let mut state = ScanState::default();
        let slots = Budget::default();
        while !self.stopping.is_cancelled() {
            certificates.mark_unchanged();
            listeners.mark_unchanged();
            in_flight.retain(|_, task| !task.is_finished());
            let now_unix_ms = unix_ms();
            let Schedule { due, next_unix_ms } =
                self.schedule(&in_flight.keys().copied().collect(), &mut state, now_unix_ms);
            for due in due {
                let Some(slot) = slots.try_acquire_share(due.project.clone(), CONCURRENT_ORDERS_MAX) else {
                    continue;
                };
                let processor = Arc::clone(&self);
                let certificate = due.certificate;
                let handle = tasks.spawn(async move {
                    processor.process(&due).await;
                    drop(slot);
                });
                in_flight.insert(certificate, handle);
            }
            let delay = next_unix_ms.map(|next| Duration::from_millis(next.saturating_sub(now_unix_ms)));
            tokio::select! {
                () = self.stopping.cancelled() => {}
                _ = certificates.changed() => {}
                _ = listeners.changed() => {}
                Some(result) = tasks.join_next() => {
                    if let Err(error) = result {
                        tracing::error!(%error, "an ACME order was aborted; its claim will expire");
                    }
                }
                () = sleep(delay.map_or(RESYNC_INTERVAL, |delay| delay.min(RESYNC_INTERVAL))) => {}
            }
        }
        // Wait for the tasks to release their claims, so that other processes can resume the orders.
        while tasks.join_next().await.is_some() {}
    }

    fn schedule(&self, in_flight: &BTreeSet<Uuid>, state: &mut ScanState, now_unix_ms: u64) -> Schedule {
        let certificates = self.certificates.snapshot();
        let listeners = self.listeners.snapshot();
        let all_certificates = keys::all(Kind::Certificate, None);
        let all_listeners = keys::all(Kind::Listener, None);
        let mut renewal_times = BTreeMap::new();
        // Records that only a newer release can decode are left to the processes that run it.
        let to_spec = |stored: &Record| {
            let Stored { project, id, version, record } = Stored::<AcmeCertificate>::read(stored).ok()?;
            let acme = record.acme?;
            let chain = record.chain;
            let cached = state
                .renewal_times
                .get(&id)
                .filter(|(cached_version, _)| *cached_version == version)
                .map(|(_, cached)| *cached);
            let compute = || {
                if acme.is_placeholder {
                    0
                } else {
                    nominal_renewal_unix_ms(&CertificateInfo::from_pem(&chain))
                }
            };
            let renewal_unix_ms = cached.unwrap_or_else(compute);
            renewal_times.insert(id, (version, renewal_unix_ms));
            Some(OrderSpec { project, id, acme, nominal_renewal_unix_ms: renewal_unix_ms })
        };
        let specs: Vec<OrderSpec> = certificates.under(&all_certificates).filter_map(to_spec).collect();
        state.renewal_times = renewal_times;
        let listeners = listeners.under(&all_listeners);
        let listeners = listeners.filter_map(|stored| Stored::<ListenerRecord>::read(stored).ok());
        let serving_projects = listeners.filter(|listener| listener.record.serves_acme_challenges());
        let serving_projects = serving_projects.map(|listener| listener.project).collect();
        build_schedule(&specs, &serving_projects, in_flight, &mut state.doubts, now_unix_ms)
    }

    /// Orders a certificate, then waits until the local cache reflects the outcome.
    async fn process(&self, due: &DueOrder) {
        match self.order(due).await {
            Ok(version) => {
                let caught_up = self.certificates.wait_for(version, SETTLE_TIME);
                self.stopping.run_until_cancelled(caught_up).await;
            }
            Err(error) => {
                let certificate = due.certificate;
                tracing::warn!(%certificate, error = %chain(&error), "could not start an ACME order");
                self.stopping.run_until_cancelled(sleep(SETTLE_TIME)).await;
            }
        }
    }

    /// Orders a certificate unless another process has claimed it. Returns the version of the last change.
    async fn order(&self, due: &DueOrder) -> Result<Version, EditError> {
        let DueOrder { project, certificate, recorded_unix_ms } = due;
        let certificate = *certificate;
        let observed_due_unix_ms = *recorded_unix_ms;
        let listeners = self.editor.challenge_listeners(project).await?;
        let claim = Uuid::now_v7();
        let is_answered = !listeners.is_empty();
        let request =
            ClaimOrder { certificate, claim, observed_due_unix_ms, can_serve_challenge: is_answered };
        let (claimed, version) = self.editor.edit_order(project, &request).await?;
        let Some(acme) = claimed.and_then(|record| record.acme) else { return Ok(version) };
        let ca = &self.ca;
        let editor = &self.editor;
        let nodes = &self.nodes;
        let dns = DnsChallenges::new(&editor.cloud, &acme);
        let task = OrderTask { dns: &dns, ca, editor, nodes, project, certificate, claim };
        let attempt = timeout(ORDER_TIMEOUT, task.run(&acme, listeners));
        let outcome = self.stopping.run_until_cancelled(attempt).await;
        // The process that resumes an interrupted order still needs its DNS records.
        if outcome.is_some() {
            self.stopping.run_until_cancelled(dns.remove()).await;
        }
        let step = match outcome {
            None => OrderStep::Released,
            Some(outcome) => match outcome.unwrap_or(Err(OrderError::Timeout)) {
                Ok(version) => {
                    tracing::info!(%certificate, hosts = acme.hosts.join(", "), "certificate issued");
                    return Ok(version);
                }
                Err(OrderError::ClaimLost) => return Ok(version),
                Err(order_error) => {
                    self.ca.forget(project).await;
                    let failure = order_error.failure();
                    tracing::warn!(%certificate, why = failure.reason, "ACME order failed");
                    OrderStep::Failed(failure)
                }
            },
        };
        let (_holds_claim, version) =
            self.editor.edit_order(project, &RecordOrderStep { certificate, claim, step }).await?;
        Ok(version)
    }
}
