//! The key reconciler: refreshes signatures, advances rollovers, and looks for new DS records at the parent.
//!
//! Every node runs it, without a leader. A step commits only if the stored keys are still those that this
//! node serves, and most nodes agree with its clock.

use std::{collections::HashMap, net::SocketAddr, ops::ControlFlow, path::PathBuf, time::Duration};

use flashdns_core::dnssec::ds;
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{clock_poll::ClockPoll, generate, rollover::Step, waits::Waits};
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
    pub(crate) clocks: ClockPoll,
    pub(crate) waits_file: PathBuf,
}

fn max_ttl(zone: &ServedZone) -> u32 {
    block_in_place(|| zone.current.zone.max_ttl())
}

impl KeyReconciler {
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let work = async {
            self.editor.store().opened().await;
            tokio::join!(self.follow_timers(), self.poll_parents(), self.clocks.answer_polls())
        };
        shutdown.run_until_cancelled(work).await;
    }

    async fn follow_timers(&self) {
        let mut waits = Waits::load(&self.waits_file);
        let mut updated_at = Instant::now();
        loop {
            let zones = self.directory.all();
            let signed = zones
                .iter()
                .filter_map(|zone| Some((zone.current.settings.dnssec.as_ref()?, || max_ttl(zone))));
            waits.update(updated_at.elapsed(), signed);
            updated_at = Instant::now();
            waits.save_if_due(&self.waits_file).await;
            let mut delay = PERIOD;
            for zone in &zones {
                match self.advance(zone, &waits).await {
                    Ok(ControlFlow::Continue(())) => {}
                    Ok(ControlFlow::Break(())) => break,
                    Err(status) => {
                        tracing::warn!(
                            zone = zone.current.record.name,
                            error = status.message(),
                            "DNSSEC maintenance failed; retrying"
                        );
                        delay = RETRY_AFTER;
                    }
                }
            }
            sleep(delay).await;
        }
    }

    /// Takes the zone's next step. Ends the pass if the other nodes have not confirmed this node's clock.
    async fn advance(&self, zone: &ServedZone, waits: &Waits) -> Result<ControlFlow<()>, Status> {
        let Some(dnssec) = &zone.current.settings.dnssec else { return Ok(ControlFlow::Continue(())) };
        let now_s = clock::unix_s();
        let verdict = self.clocks.is_confirmed(now_s);
        if verdict == Some(false) {
            return Ok(ControlFlow::Break(()));
        }
        let new_key = |role| generate(&self.secrets, role, &dnssec.keys);
        if let Some(step) =
            dnssec.advance(now_s, |wait| waits.has_elapsed(wait), || max_ttl(zone), new_key)?
        {
            if verdict.is_none() {
                self.clocks.poll().await;
                return Ok(ControlFlow::Break(()));
            }
            self.commit(zone, step).await?;
        }
        Ok(ControlFlow::Continue(()))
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
