//! Certificates that come from a CA by themselves, and are renewed (RFC 8555).
//!
//! People say for which hosts; the rest is in the certificate's record (`metadata::acme`). Every process whose configuration names a CA looks
//! through all of these records, whenever one changes and when something is due. `agenda` decides what there is to do, `errand` does it for one
//! certificate, `ca` is who we are to the CA, and `http` how it is spoken to. `order_error` has the reasons why there is no certificate, and
//! `standing` tells of those that do not come.
//!
//! The CA asks at port 443 whether a host is ours (TLS-ALPN-01, RFC 8737). Any machine may be asked, so the answers are in the record as well,
//! and the CA begins only when all machines work by it. `tls::answers` shows them.
//!
//! Orders with a wildcard are validated through FlashDNS instead (`dns`).
//!
//! # Invariants
//! - Only listeners of the certificate's own project answer, and each project has an account of its own at the CA. Otherwise, one project
//!   could get certificates for hosts of another one.
//! - One process at a time orders a certificate, by a claim in its record that ends by itself.
//! - What is shown stays until something better is there.
//! - No failure leads to the next order at once, and a CA that says when to come back is not asked before.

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
pub(crate) use self::schedule::{Failure, NOBODY_ANSWERS, NOBODY_ORDERS, OrderStatus};
use self::{
    ca::Ca,
    dns::DnsChallenges,
    error::OrderError,
    metrics::OrderMetrics,
    order::OrderTask,
    schedule::{Doubts, Due, OrderSpec, Schedule, agenda, ripe_unix_ms},
};
use crate::{
    certificates::Facts,
    editor::{ClaimOrder, EditError, Editor, NoteOrder, Step, Stored},
    machines::Machines,
    metadata::{
        acme::AcmeRecord,
        keys::{self, Kind},
        records::{CertificateRecord, ListenerRecord},
    },
};

/// Orders at the same time.
const ERRANDS_MAX: usize = 8;
/// Longest time of one, which is less than its claim lasts.
const ORDER_WITHIN: Duration = Duration::from_secs(120);
/// Lest anything was missed.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// After an errand, until what it has written is seen; and while the store does not answer.
const REST: Duration = Duration::from_secs(5);

/// Orders what is due.
struct Clerk {
    ca: Ca,
    editor: Editor,
    machines: Machines,
    certificates: Arc<Cache>,
    listeners: Cache,
    stopping: CancellationToken,
}

/// What a process remembers from one look at the certificates to the next.
#[derive(Debug, Default)]
struct Memory {
    /// When each is to be renewed by what it says itself, and the version of its record.
    ripe: BTreeMap<Uuid, (Version, u64)>,
    doubts: Doubts,
}

/// What is read here of the record of a certificate.
#[derive(Debug, Serialize, Deserialize)]
struct Ordered {
    #[serde(default)]
    chain: String,
    #[serde(default)]
    acme: Option<AcmeRecord>,
}

impl Entity for Ordered {
    const KIND: &'static str = CertificateRecord::KIND;
    const SCHEMA: u32 = CertificateRecord::SCHEMA;
}

/// Begins to order certificates, if the configuration names a CA; the editor takes such certificates then. Without a CA, it only tells of those
/// that nobody orders.
pub(crate) fn start(
    config: Option<AcmeConfig>,
    editor: Editor,
    machines: &Machines,
    context: &Context,
) -> Result<Editor, StartError> {
    let follow = |kind| {
        let store: Arc<dyn MetadataStore> = Arc::new(editor.store().clone());
        Cache::start(store, keys::all(kind, None), CacheLimits::default())
    };
    let (certificates, standings) = (Arc::new(follow(Kind::Certificate)), OrderMetrics::default());
    context.metrics.register(|registry| standings.register(registry));
    let (stopping, watched) = (context.tasks.shutdown(), Arc::clone(&certificates));
    context.tasks.spawn("certificates of CAs", async move {
        stopping.run_until_cancelled(standings.watch(watched)).await;
    });
    let Some(config) = config else { return Ok(editor) };
    let clerk = Clerk {
        ca: Ca::new(config)?,
        certificates,
        listeners: follow(Kind::Listener),
        editor: editor.clone(),
        machines: machines.clone(),
        stopping: context.tasks.shutdown(),
    };
    context.tasks.spawn("acme", Arc::new(clerk).run());
    Ok(editor.ordering())
}

impl Clerk {
    async fn run(self: Arc<Self>) {
        let (mut certificates, mut listeners) = (self.certificates.versions(), self.listeners.versions());
        let (mut errands, mut under_way) = (JoinSet::new(), BTreeMap::<Uuid, AbortHandle>::new());
        let mut memory = Memory::default();
        let slots = Budget::default();
        while !self.stopping.is_cancelled() {
            certificates.mark_unchanged();
            listeners.mark_unchanged();
            under_way.retain(|_, errand| !errand.is_finished());
            let now_unix_ms = unix_ms();
            let Schedule { due, next_unix_ms } =
                self.agenda(&under_way.keys().copied().collect(), &mut memory, now_unix_ms);
            for due in due {
                let Some(slot) = slots.try_acquire_share(due.project.clone(), ERRANDS_MAX) else { continue };
                let (clerk, certificate) = (Arc::clone(&self), due.certificate);
                under_way.insert(
                    certificate,
                    errands.spawn(async move {
                        clerk.attend(&due).await;
                        drop(slot);
                    }),
                );
            }
            let until = next_unix_ms.map(|next| Duration::from_millis(next.saturating_sub(now_unix_ms)));
            tokio::select! {
                () = self.stopping.cancelled() => {}
                _ = certificates.changed() => {}
                _ = listeners.changed() => {}
                Some(ended) = errands.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "an ACME order was aborted; its claim will expire");
                    }
                }
                () = sleep(until.map_or(LOOK_EVERY, |until| until.min(LOOK_EVERY))) => {}
            }
        }
        // Each of them leaves its order to others.
        while errands.join_next().await.is_some() {}
    }

    fn agenda(&self, under_way: &BTreeSet<Uuid>, memory: &mut Memory, now_unix_ms: u64) -> Schedule {
        let (certificates, listeners) = (self.certificates.snapshot(), self.listeners.snapshot());
        let (all_certificates, all_listeners) =
            (keys::all(Kind::Certificate, None), keys::all(Kind::Listener, None));
        let mut ripe = BTreeMap::new();
        // What only newer processes can read, they see to themselves.
        let wish = |found: &Record| {
            let Stored { project, id, version, record } = Stored::<Ordered>::read(found).ok()?;
            let (acme, chain) = (record.acme?, record.chain);
            let known = memory.ripe.get(&id).filter(|(of, _)| *of == version).map(|(_, known)| *known);
            let read = || if acme.is_placeholder { 0 } else { ripe_unix_ms(&Facts::read(&chain)) };
            let ripe_unix_ms = known.unwrap_or_else(read);
            ripe.insert(id, (version, ripe_unix_ms));
            Some(OrderSpec { project, id, acme, ripe_unix_ms })
        };
        let wishes: Vec<OrderSpec> = certificates.under(&all_certificates).filter_map(wish).collect();
        memory.ripe = ripe;
        let listeners = listeners.under(&all_listeners);
        let listeners = listeners.filter_map(|found| Stored::<ListenerRecord>::read(found).ok());
        let answering = listeners.filter(|listener| listener.record.answers_cas());
        let answering = answering.map(|listener| listener.project).collect();
        agenda(&wishes, &answering, under_way, &mut memory.doubts, now_unix_ms)
    }

    /// Orders a certificate, and returns when this process knows what has come of it.
    async fn attend(&self, due: &Due) {
        match self.order(due).await {
            Ok(version) => {
                let known = self.certificates.wait_for(version, REST);
                self.stopping.run_until_cancelled(known).await;
            }
            Err(error) => {
                let certificate = due.certificate;
                tracing::warn!(%certificate, error = %chain(&error), "could not start an ACME order");
                self.stopping.run_until_cancelled(sleep(REST)).await;
            }
        }
    }

    /// Orders a certificate, unless somebody else does; returns the version of the last change.
    async fn order(&self, due: &Due) -> Result<Version, EditError> {
        let Due { project, certificate, noted_unix_ms } = due;
        let (certificate, looked_at_unix_ms) = (*certificate, *noted_unix_ms);
        let listeners = self.editor.answering(project).await?;
        let (claim, is_answered) = (Uuid::now_v7(), !listeners.is_empty());
        let wanted = ClaimOrder { certificate, claim, looked_at_unix_ms, is_answered };
        let (claimed, version) = self.editor.order(project, &wanted).await?;
        let Some(acme) = claimed.and_then(|record| record.acme) else { return Ok(version) };
        let (ca, editor, machines) = (&self.ca, &self.editor, &self.machines);
        let dns = DnsChallenges::new(&editor.cloud, &acme);
        let errand = OrderTask { dns: &dns, ca, editor, machines, project, certificate, claim };
        let ordered = timeout(ORDER_WITHIN, errand.run(&acme, listeners));
        let outcome = self.stopping.run_until_cancelled(ordered).await;
        // Whoever resumes an interrupted order still needs its records.
        if outcome.is_some() {
            self.stopping.run_until_cancelled(dns.remove()).await;
        }
        let step = match outcome {
            None => Step::Left,
            Some(outcome) => match outcome.unwrap_or(Err(OrderError::Slow)) {
                Ok(version) => {
                    tracing::info!(%certificate, hosts = acme.hosts.join(", "), "certificate issued");
                    return Ok(version);
                }
                Err(OrderError::Lost) => return Ok(version),
                Err(order_error) => {
                    self.ca.forget(project).await;
                    let failure = order_error.failure();
                    tracing::warn!(%certificate, why = failure.why, "ACME order failed");
                    Step::Failed(failure)
                }
            },
        };
        let (_is_ours, version) = self.editor.order(project, &NoteOrder { certificate, claim, step }).await?;
        Ok(version)
    }
}
