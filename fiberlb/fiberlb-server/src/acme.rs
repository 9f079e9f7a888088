//! Automatic certificate issuance and renewal with ACME (RFC 8555).
//!
//! The user chooses the host names. All other state is in the certificate's record (`metadata::acme`). While
//! a CA is chosen, every process scans these records whenever one changes or an order is due (`scanner`).
//! `schedule` decides which orders to start, `order` runs one of them, `ca` manages the accounts, and `http`
//! is the transport. `error` defines the failures, and `metrics` reports certificates that are failing or
//! overdue.
//!
//! `challenges` chooses how the CA validates the hosts. For TLS-ALPN-01 (RFC 8737) and HTTP-01 it may reach
//! any node, so the responses are stored in the record too, and validation only starts once all nodes have
//! applied it. The `tls` and `handling` modules serve them. DNS-01 records are published in FlashDNS (`dns`).
//!
//! # Invariants
//! - Only listeners of the certificate's own project serve its challenges, and each project has its own
//!   account at the CA. Otherwise one project could obtain certificates for another's hosts.
//! - Only one process at a time orders a certificate. It holds an expiring claim in the record.
//! - The current certificate is served until a usable replacement exists.
//! - A challenge type that failed is never retried immediately, and the CA's `Retry-After` is honored.

mod ca;
mod challenges;
mod config;
mod dns;
mod error;
mod http;
mod metrics;
mod order;
mod scanner;
mod schedule;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use metadata_store::{Cache, CacheLimits, Entity, MetadataStore, Version};
use photon_addresses::dns::ResourceNames;
use photon_records::{read, unix_ms};
use photon_runtime::{Budget, Context, StartError, errors::chain};
use serde::{Deserialize, Serialize};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use uuid::Uuid;

pub use self::config::AcmeConfig;
use self::{
    ca::CurrentCa,
    dns::DnsChallenges,
    error::OrderError,
    metrics::OrderMetrics,
    order::OrderTask,
    scanner::Scanner,
    schedule::{DueOrder, Schedule, SuspectTimes, build_schedule},
};
pub(crate) use self::{
    challenges::Responders,
    schedule::{Failure, NO_LISTENER_MESSAGE, OVERDUE_MESSAGE, OrderStatus},
};
use crate::{
    desired_state::DesiredState,
    editor::{ClaimOrder, EditError, Editor, OrderStep, RecordOrderStep},
    host_names::covers,
    metadata::{
        acme::AcmeRecord,
        keys::{self, Kind},
        records::CertificateRecord,
    },
    nodes::NodeCache,
    published,
};

const CONCURRENT_ORDERS_MAX: usize = 8;
/// Must be shorter than the lifetime of a claim.
const ORDER_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval of a full rescan, in case a change was missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// How long to wait for the cache to reflect an order's last write. Also the retry delay after a store error.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// How long an order waits for its hosts' managed DNS names, because CAs limit failed validations.
const DNS_NAMES_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the orders that are due.
struct OrderProcessor {
    ca: CurrentCa,
    /// Watches for the stored choice of a CA.
    settings: Cache,
    editor: Editor,
    nodes: NodeCache,
    certificates: Arc<Cache>,
    stopping: CancellationToken,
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

/// Starts ordering certificates whenever a CA is chosen, and returns an editor that knows whether `config`
/// does so. Without a CA, it only reports certificates that no process renews.
pub(crate) fn start(
    config: Option<AcmeConfig>,
    editor: Editor,
    nodes: &NodeCache,
    context: &Context,
) -> Result<Editor, StartError> {
    let certificates = Arc::new(watch(&editor, keys::all(Kind::Certificate, None)));
    let metrics = OrderMetrics::default();
    context.metrics.register(|registry| metrics.register(registry));
    let stopping = context.tasks.shutdown();
    let cache = Arc::clone(&certificates);
    context.tasks.spawn("ACME orders", async move {
        stopping.run_until_cancelled(metrics.watch(cache)).await;
    });
    let is_configured = config.is_some();
    let processor = OrderProcessor {
        ca: CurrentCa::new(config)?,
        certificates,
        settings: watch(&editor, keys::ACME_SETTINGS.to_owned()),
        editor: editor.clone(),
        nodes: nodes.clone(),
        stopping: context.tasks.shutdown(),
    };
    context.tasks.spawn("acme", Arc::new(processor).run());
    Ok(if is_configured { editor.with_acme() } else { editor })
}

/// The project's managed DNS names through which a CA reaches a certificate's hosts.
fn managed_names(state: &DesiredState, project: &str, acme: &AcmeRecord) -> ResourceNames {
    let mut names = ResourceNames::default();
    let hosts = if acme.uses_dns() { &[] } else { &acme.hosts[..] };
    for (id, balancer) in &state.balancers {
        for (name, _) in balancer.dns_names() {
            if hosts.iter().any(|host| covers(name.trim_end_matches('.'), host))
                && state.project_of(*id) == project
            {
                names.add(name, published::KIND, "", None, []);
            }
        }
    }
    names
}

fn watch(editor: &Editor, prefix: String) -> Cache {
    let store: Arc<dyn MetadataStore> = Arc::new(editor.store().clone());
    Cache::start(store, prefix, CacheLimits::default())
}

impl OrderProcessor {
    fn is_enabled(&self) -> bool {
        self.ca.is_configured() || self.settings.snapshot().get(keys::ACME_CA).is_some()
    }

    async fn run(self: Arc<Self>) {
        let mut settings = self.settings.versions();
        while !self.stopping.is_cancelled() {
            settings.mark_unchanged();
            if self.is_enabled() {
                self.run_while_enabled().await;
            } else {
                self.stopping.run_until_cancelled(settings.changed()).await;
            }
        }
    }

    async fn run_while_enabled(self: &Arc<Self>) {
        let listener_cache = watch(&self.editor, keys::all(Kind::Listener, None));
        let mut certificates = self.certificates.versions();
        let mut listeners = listener_cache.versions();
        let mut settings = self.settings.versions();
        let mut tasks = JoinSet::new();
        let mut in_flight = BTreeMap::<Uuid, AbortHandle>::new();
        let mut scanner = Scanner::default();
        let mut suspect_times = SuspectTimes::default();
        let slots = Budget::default();
        while !self.stopping.is_cancelled() && self.is_enabled() {
            certificates.mark_unchanged();
            listeners.mark_unchanged();
            settings.mark_unchanged();
            in_flight.retain(|_, task| !task.is_finished());
            let now_unix_ms = unix_ms();
            let specs = scanner.scan(
                &self.certificates.snapshot(),
                &listener_cache.snapshot(),
                &self.settings.snapshot(),
            );
            let running = in_flight.keys().copied().collect();
            let Schedule { due, next_unix_ms } =
                build_schedule(specs, &running, &mut suspect_times, now_unix_ms);
            for due in due {
                let Some(slot) = slots.try_acquire_share(due.project.clone(), CONCURRENT_ORDERS_MAX) else {
                    continue;
                };
                let processor = Arc::clone(self);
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
                _ = settings.changed() => {}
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

    /// Whether a certificate without a chosen challenge type can fall back to DNS-01.
    async fn has_zones(
        &self,
        project: &str,
        acme: &AcmeRecord,
        responders: &Responders,
    ) -> Result<bool, EditError> {
        if acme.challenge.is_some() || acme.uses_dns() {
            return Ok(false);
        }
        match self.editor.authorize_dns01(project, acme).await {
            Ok(()) => Ok(true),
            // Ask again later, instead of waiting for a listener.
            Err(status)
                if status.code() == Code::Unavailable && responders.attempts(acme, false).is_empty() =>
            {
                Err(status.into())
            }
            Err(_) => Ok(false),
        }
    }

    /// Orders a certificate unless another process has claimed it. Returns the version of the last change.
    async fn order(&self, due: &DueOrder) -> Result<Version, EditError> {
        let DueOrder { project, certificate, recorded_unix_ms } = due;
        let certificate = *certificate;
        let observed_due_unix_ms = *recorded_unix_ms;
        let ca = &self.ca.get(&self.editor).await?;
        let key = keys::object(Kind::Certificate, project, certificate);
        let stored = read::<AcmeCertificate>(self.editor.store(), &key).await?;
        let (read_version, unclaimed) =
            stored.and_then(|(version, record)| Some((version, record.acme?))).unwrap_or_default();
        let state = Box::pin(self.editor.challenge_state(project, &unclaimed, read_version)).await?;
        let responders = &Responders::select(&state, project, &unclaimed.hosts);
        let names = managed_names(&state, project, &unclaimed);
        drop(state);
        if names != ResourceNames::default() {
            let served = self.editor.cloud.dns.wait_until_served(&names, true, DNS_NAMES_TIMEOUT);
            let has_waited = self.stopping.run_until_cancelled(Box::pin(served)).await.is_some();
            let version =
                read::<AcmeCertificate>(self.editor.store(), &key).await?.map(|(version, _)| version);
            if !has_waited || version != Some(read_version) {
                return Ok(version.unwrap_or_default());
            }
        }
        let has_zones = Box::pin(self.has_zones(project, &unclaimed, responders)).await?;
        let claim = Uuid::now_v7();
        let is_answered = !responders.attempts(&unclaimed, has_zones).is_empty();
        let request =
            ClaimOrder { certificate, claim, observed_due_unix_ms, can_serve_challenge: is_answered };
        let (claimed, version) = self.editor.edit_order(project, &request).await?;
        let Some(acme) = claimed.and_then(|record| record.acme) else { return Ok(version) };
        let challenges = responders.attempts(&acme, has_zones);
        let editor = &self.editor;
        let nodes = &self.nodes;
        let dns = DnsChallenges::new(&editor.cloud, &acme);
        let task = OrderTask { dns: &dns, ca, editor, nodes, responders, project, certificate, claim };
        let attempt = timeout(ORDER_TIMEOUT, task.run(&acme, &challenges));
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
                    ca.forget(project).await;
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
