//! The leader's task that keeps the scheme, the promise and the map up to date, prompts repairs and reports
//! problems.
//!
//! It surveys the disks after each change of the records, and every few seconds while their contents change.

mod findings;
mod notices;

use std::{sync::Arc, time::Duration};

use futures::future::join;
use metadata_store::StoreError;
use photon_dial::next_tick;
use photon_runtime::{Health, errors::chain, feature_level::FeatureGate};
use tokio::{sync::watch, task::spawn_blocking, time::Instant};
use tokio_util::sync::CancellationToken;

pub(crate) use self::findings::findings;
use self::notices::Confirmation;
use crate::{
    background::repair::prompt_coordinators,
    metadata::{keys, records::SchemeRecord},
    storage::{
        blocks::Blocks,
        placement::{Census, Contact, ErasureCode, Scheme},
        survey::{CensusCache, Survey, disks_version},
    },
};

const INTERVAL: Duration = Duration::from_secs(3);
/// A report is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 10;

#[derive(Debug)]
pub(crate) struct Planner {
    blocks: Blocks,
    gate: FeatureGate,
    /// Opens when all nodes follow the promise.
    promise_gate: FeatureGate,
    health: Health,
    confirmation: Confirmation,
    census: CensusCache,
    next_report_at: Instant,
}

impl Planner {
    pub(crate) fn new(blocks: Blocks, gate: FeatureGate, promise_gate: FeatureGate, health: &Health) -> Self {
        Self {
            blocks,
            gate,
            promise_gate,
            health: health.clone(),
            confirmation: Confirmation::default(),
            census: CensusCache::default(),
            next_report_at: Instant::now(),
        }
    }

    pub(crate) async fn run(mut self, mut leadership: watch::Receiver<bool>, stop: CancellationToken) {
        let mut views = self.blocks.disks().cluster().views();
        // The state in which the last round found nothing left to do.
        let mut settled_state = None;
        let report = notices::report(self.blocks.disks().clone(), self.health.clone(), leadership.clone());
        let mut reported = self.blocks.disks().peers().findings().subscribe();
        let work = async {
            loop {
                let is_leader = *leadership.borrow_and_update();
                // A process that also believed that it leads may have replaced the findings.
                if reported.borrow_and_update().has_changed() {
                    settled_state = None;
                }
                let gates = [self.gate.is_open(), self.promise_gate.is_open()];
                let state = is_leader.then(|| (disks_version(self.blocks.disks()), gates));
                if is_leader && state != settled_state {
                    views.mark_unchanged();
                    let result = Box::pin(self.round()).await.inspect_err(|error| {
                        tracing::warn!(error = %chain(error), "could not update the placement; retrying");
                    });
                    settled_state = state.filter(|_| matches!(result, Ok(true)));
                }
                tokio::select! {
                    Ok(()) = views.changed() => settled_state = None,
                    Ok(()) = leadership.changed() => settled_state = None,
                    () = next_tick(INTERVAL) => {}
                }
            }
        };
        stop.run_until_cancelled(join(work, report)).await;
    }

    /// Returns true if no further round is needed until something changes.
    async fn round(&mut self) -> Result<bool, StoreError> {
        let disks = self.blocks.disks();
        if self.promise_gate.is_open() {
            disks.cluster().upgrade_offline_disks().await?;
        }
        let survey = Arc::new(Survey::take(&self.blocks).await);
        let view = &survey.view;
        if let Some(record) = next_scheme(&survey).filter(|_| view.scheme.is_some() || self.gate.is_open()) {
            disks.cluster().put(keys::SCHEME, view.scheme_version, &record).await?;
            return Ok(false);
        }
        if let Some(record) = survey.next_promise() {
            disks.cluster().put(keys::PROMISE, view.promise_version, &record).await?;
            return Ok(false);
        }
        let model = survey.model.clone();
        let plan = move || (model.next_map(), model.health(&Census::new()).pending_bytes);
        let Ok((map, pending_bytes)) = spawn_blocking(plan).await else { return Ok(false) };
        disks.peers().repair_rate().lock().record(Instant::now(), pending_bytes);
        let map = map.rename(|disk| Some(view.ids[disk]));
        if map != *view.map {
            disks.cluster().put_map(view.placement_version, &map).await?;
            return Ok(false);
        }
        let is_repairing = prompt_coordinators(&self.blocks, &survey).await;
        let started_at = Instant::now();
        if started_at < self.next_report_at {
            return Ok(false);
        }
        let is_unanswered = |disk| {
            !disks.is_unresponsive(disk)
                && view.index_of(disk).is_some_and(|disk| !survey.model.disks[disk].responds())
        };
        let is_incomplete = view.readable_disks().any(is_unanswered);
        let census = self.census.census(&self.blocks, &survey).await;
        let Ok(findings) = spawn_blocking(move || findings(&survey, &survey.model.health(&census))).await
        else {
            return Ok(false);
        };
        self.next_report_at = Instant::now() + started_at.elapsed() * PAUSE_FACTOR;
        Ok(self.confirmation.publish(disks, findings) && !is_repairing && !is_incomplete)
    }
}

/// Returns a new record of the scheme, if the nodes' settings or the stored data call for one.
fn next_scheme(Survey { view, model, configured_codes, .. }: &Survey) -> Option<SchemeRecord> {
    let readable = view.readable_disks().filter_map(|disk| view.index_of(disk));
    let codes: Vec<_> = readable.map(|disk| configured_codes[disk]).collect::<Option<_>>()?;
    let votes = |code: ErasureCode| codes.iter().filter(|other| **other == code).count();
    let configured = codes.iter().copied().max_by_key(|code| (code.parity_shards(), votes(*code), *code))?;
    let is_unanimous = votes(configured) == codes.len();
    let is_kept = |record: &SchemeRecord| {
        record.is_set_by_operator || !is_unanimous || record.scheme == configured.name()
    };
    let new_record = || SchemeRecord { scheme: configured.name().to_owned(), ..SchemeRecord::default() };
    let mut record = view.scheme.clone().filter(is_kept).unwrap_or_else(new_record);
    if !record.converts_all && model.disks.iter().all(|disk| disk.contact == Contact::Current) {
        let scheme = Scheme { code: ErasureCode::from_name(&record.scheme)?, ..model.scheme };
        record.converts_all = !model.with_scheme(scheme).scheme_weakens_data();
    }
    Some(record).filter(|record| Some(record) != view.scheme.as_ref())
}
