//! The key reconciler: refreshes signatures, advances rollovers, and looks for new DS records at the parent.
//!
//! Every node runs it, without a leader. A step commits only if the stored keys are still those that this
//! node serves.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use flashdns_core::dnssec::ds;
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{generate, rollover::Step};
use crate::{
    client, clock,
    editor::Editor,
    metadata::settings::Settings,
    plan::Author,
    secrets::Secrets,
    served_zones::{Directory, ServedZone},
};

const PERIOD: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(5);
const DS_POLL_S_MAX: u32 = 600;

#[derive(Debug)]
pub(crate) struct KeyReconciler {
    pub(crate) editor: Editor,
    pub(crate) directory: Directory,
    pub(crate) secrets: Secrets,
    pub(crate) parental_agents: Vec<SocketAddr>,
}

impl KeyReconciler {
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(futures::future::join(self.follow_timers(), self.poll_parents())).await;
    }

    async fn follow_timers(&self) {
        self.editor.store().opened().await;
        loop {
            let mut delay = PERIOD;
            for zone in self.directory.all() {
                if let Err(status) = self.advance(&zone).await {
                    tracing::warn!(
                        zone = zone.current.record.name,
                        error = status.message(),
                        "DNSSEC maintenance failed; retrying"
                    );
                    delay = RETRY_AFTER;
                }
            }
            sleep(delay).await;
        }
    }

    async fn advance(&self, zone: &ServedZone) -> Result<(), Status> {
        let Some(dnssec) = &zone.current.settings.dnssec else { return Ok(()) };
        let max_ttl = || block_in_place(|| zone.current.zone.max_ttl());
        match dnssec.advance(clock::unix_s(), max_ttl, |role| generate(&self.secrets, role, &dnssec.keys))? {
            Some(step) => self.commit(zone, step).await,
            None => Ok(()),
        }
    }

    async fn poll_parents(&self) {
        let mut not_before = HashMap::new();
        while !self.parental_agents.is_empty() {
            not_before.retain(|_, deadline| *deadline > Instant::now());
            for zone in self.directory.all() {
                let Some(dnssec) = &zone.current.settings.dnssec else { continue };
                let Some(key) = dnssec.awaiting_ds().filter(|key| !not_before.contains_key(&key.id)) else {
                    continue;
                };
                let delay = Duration::from_secs(dnssec.policy.propagation_s.min(DS_POLL_S_MAX).into());
                not_before.insert(key.id, Instant::now() + delay);
                if let Err(error) = self.confirm_if_published(&zone, &key.dnskey).await {
                    tracing::warn!(
                        zone = zone.current.record.name,
                        error = format!("{error:#}"),
                        "could not check the parent's DS"
                    );
                }
            }
            sleep(PERIOD).await;
        }
    }

    async fn confirm_if_published(&self, zone: &ServedZone, dnskey: &[u8]) -> anyhow::Result<()> {
        let name = zone.current.zone.name();
        for &agent in &self.parental_agents {
            if !client::query_ds(agent, name).await?.contains(&ds(name, dnskey)) {
                return Ok(());
            }
        }
        let mut next = zone.current.settings.dnssec.clone();
        next.iter_mut().for_each(|dnssec| dnssec.confirm_ds(clock::unix_s()));
        Ok(self.commit(zone, Step { next, comment: "DS found at the parent" }).await?)
    }

    async fn commit(&self, zone: &ServedZone, step: Step) -> Result<(), Status> {
        let author = Author {
            actor: "flashdns".to_owned(),
            comment: step.comment.to_owned(),
            at_unix_ms: clock::unix_ms(),
        };
        let change = |settings: &mut Settings| {
            if settings.dnssec == zone.current.settings.dnssec {
                settings.dnssec.clone_from(&step.next);
            }
            Ok(())
        };
        self.editor.change_settings(&zone.name(), &author, change).await.map(drop)
    }
}
