//! The key reconciler: refreshes signatures, advances rollovers, and follows the DS records at the parent.
//!
//! Every node runs it, without a leader. A step commits only if the stored keys are still those that this
//! node serves, and most nodes agree with its clock.

use std::{collections::HashMap, ops::ControlFlow, path::PathBuf, time::Duration};

use photon_runtime::next_tick;
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    clock_poll::ClockPoll,
    generate,
    parent::{Parents, resolves},
    rollover::Step,
    waits::Waits,
};
use crate::{
    clock,
    editor::Editor,
    metadata::{
        records::Id,
        settings::{Dnssec, Settings},
    },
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
    pub(crate) parents: Parents,
    pub(crate) clocks: ClockPoll,
    pub(crate) waits_file: PathBuf,
}

/// When each zone's parental agents may be asked again.
type NotBefore = HashMap<Id, Instant>;

fn next_poll(dnssec: &Dnssec) -> Instant {
    Instant::now() + Duration::from_secs(dnssec.policy.propagation_s.min(DS_POLL_S_MAX).into())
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
        let mut not_before = NotBefore::new();
        loop {
            not_before.retain(|_, deadline| *deadline > Instant::now());
            let zones = self.directory.all();
            let signed = zones
                .iter()
                .filter_map(|zone| Some((zone.current.settings.dnssec.as_ref()?, || max_ttl(zone))));
            waits.update(updated_at.elapsed(), signed);
            updated_at = Instant::now();
            waits.save_if_due(&self.waits_file).await;
            let mut has_failed = false;
            for zone in &zones {
                match self.advance(zone, &waits, &mut not_before).await {
                    Ok(ControlFlow::Continue(())) => {}
                    Ok(ControlFlow::Break(())) => break,
                    Err(status) => {
                        tracing::warn!(
                            zone = zone.current.record.name,
                            error = status.message(),
                            "DNSSEC maintenance failed; retrying"
                        );
                        has_failed = true;
                    }
                }
            }
            if has_failed {
                sleep(RETRY_AFTER).await;
            }
            drop(zones);
            if self.wait_for_pass().await {
                updated_at = Instant::now();
            }
        }
    }

    /// Waits for the next period. While no zone is signed, it then waits for a change of the zones, and returns
    /// true.
    async fn wait_for_pass(&self) -> bool {
        let change_count = self.directory.change_count();
        let is_idle = self.directory.all().iter().all(|zone| zone.current.settings.dnssec.is_none());
        next_tick(PERIOD).await;
        if is_idle {
            self.directory.changed_since(change_count).await;
        }
        is_idle
    }

    /// Takes the zone's next step. Ends the pass if the other nodes have not confirmed this node's clock.
    async fn advance(
        &self,
        zone: &ServedZone,
        waits: &Waits,
        not_before: &mut NotBefore,
    ) -> Result<ControlFlow<()>, Status> {
        let Some(dnssec) = &zone.current.settings.dnssec else { return Ok(ControlFlow::Continue(())) };
        let now_s = clock::unix_s();
        let verdict = self.clocks.is_confirmed(now_s);
        if verdict == Some(false) {
            return Ok(ControlFlow::Break(()));
        }
        let new_key = |role| generate(&self.secrets, role, &dnssec.keys);
        let timed = dnssec.advance(now_s, |wait| waits.has_elapsed(wait), || max_ttl(zone), new_key)?;
        let is_put_off = |step: &Step| {
            step.deletes_ksk(dnssec)
                && !dnssec.is_ds_forced
                && not_before.contains_key(&zone.current.record.id)
        };
        let timed = timed.filter(|step| !is_put_off(step));
        let Some(mut step) = timed.or_else(|| self.follow_local_parent(zone, dnssec, now_s)) else {
            return Ok(ControlFlow::Continue(()));
        };
        if verdict.is_none() {
            self.clocks.poll().await;
            return Ok(ControlFlow::Break(()));
        }
        if step.deletes_ksk(dnssec) && !dnssec.is_ds_forced {
            step = match self.check_deletion(zone, dnssec, step).await {
                Ok(step) => step,
                Err(error) => {
                    not_before.insert(zone.current.record.id, next_poll(dnssec));
                    log_lookup_failure(zone, &error);
                    return Ok(ControlFlow::Continue(()));
                }
            };
        }
        self.commit(zone, step).await?;
        Ok(ControlFlow::Continue(()))
    }

    /// Notes the TTL of the DS in a parent zone of this cloud, and confirms the changes that it has made.
    fn follow_local_parent(&self, zone: &ServedZone, dnssec: &Dnssec, now_s: u64) -> Option<Step> {
        let name = zone.current.zone.name();
        let parent = self.parents.local(name, &zone.current.settings)?;
        if !parent.is_decisive() || !parent.has_delegation {
            return None;
        }
        let extra_s = parent.propagation_s.saturating_sub(dnssec.policy.propagation_s);
        let ttl_s = parent.ds.as_ref().map_or(0, |ds| ds.ttl.saturating_add(extra_s));
        let is_longer = ttl_s > dnssec.policy.parent_ds_ttl_s.max(dnssec.caches.parent_ds_ttl_s);
        let is_met = dnssec.awaits_parent() && dnssec.is_request_met(name, parent.records());
        if !is_longer && !is_met {
            return None;
        }
        let mut next = dnssec.clone();
        next.caches.parent_ds_ttl_s = ttl_s.max(next.caches.parent_ds_ttl_s);
        if !is_met {
            return Some(Step { next: Some(next), comment: "TTL of the DS noted" });
        }
        next.is_ds_forced = false;
        next.confirm_ds(now_s);
        Some(Step { next: Some(next), comment: "DS change found at the parent" })
    }

    /// Returns `step` if the zone still resolves after it, and otherwise one that waits for the parent again.
    async fn check_deletion(&self, zone: &ServedZone, dnssec: &Dnssec, step: Step) -> anyhow::Result<Step> {
        let name = zone.current.zone.name();
        let answers = self.parents.look_up(name, &zone.current.settings).await?;
        let Some(answer) = answers.iter().find(|answer| !resolves(name, step.next.as_ref(), &answer.records))
        else {
            return Ok(step);
        };
        tracing::warn!(zone = %name, source = answer.source, "the parent still needs the old KSK; keeping it");
        let mut next = dnssec.clone();
        next.retract_ds(clock::unix_s());
        Ok(Step { next: Some(next), comment: "the parent lacks the confirmed DS change" })
    }

    async fn poll_parents(&self) {
        let mut not_before = NotBefore::new();
        while !self.parents.agents.is_empty() {
            not_before.retain(|_, deadline| *deadline > Instant::now());
            for zone in self.directory.all() {
                let Some(dnssec) = &zone.current.settings.dnssec else { continue };
                let Some(key) = dnssec.awaiting_ds().filter(|key| !not_before.contains_key(&key.id)) else {
                    continue;
                };
                not_before.insert(key.id, next_poll(dnssec));
                if let Err(error) = self.confirm_if_published(&zone, dnssec).await {
                    log_lookup_failure(&zone, &error);
                }
            }
            self.wait_for_pass().await;
        }
    }

    async fn confirm_if_published(&self, zone: &ServedZone, dnssec: &Dnssec) -> anyhow::Result<()> {
        let name = zone.current.zone.name();
        let settings = &zone.current.settings;
        if self.parents.local(name, settings).is_some_and(|parent| parent.is_decisive()) {
            return Ok(());
        }
        let answers = self.parents.look_up(name, settings).await?;
        if !answers.iter().all(|answer| dnssec.is_request_met(name, &answer.records)) {
            return Ok(());
        }
        let mut next = Dnssec { is_ds_forced: false, ..dnssec.clone() };
        next.confirm_ds(clock::unix_s());
        Ok(self.commit(zone, Step { next: Some(next), comment: "DS found at the parent" }).await?)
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

fn log_lookup_failure(zone: &ServedZone, error: &anyhow::Error) {
    tracing::warn!(
        zone = zone.current.record.name,
        error = format!("{error:#}"),
        "could not check the parent's DS"
    );
}
