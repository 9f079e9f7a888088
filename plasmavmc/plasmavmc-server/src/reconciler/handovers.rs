//! Hands instances over to the node of their replicas when a local drive fails.
//!
//! This runs beside the workers, because a drive that hangs blocks them. A guest is killed only after a dry run
//! of the commit has passed and the other node has checked its replicas. From then until the outcome is known,
//! no worker lets the instance execute. A killed guest's replicas are recorded as out of sync before it runs
//! here again, so a commit that arrives late conflicts.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures::future::join_all;
use parking_lot::Mutex;
use photon_runtime::next_tick;
use tokio::time::timeout;
use uuid::Uuid;

use super::{Reconciler, backoff::Failure};
use crate::{
    editor::{EditError, HandOver},
    hosts::{CopyFault, copy_fault},
    hypervisor::Activity,
    metadata::records::{HostRecord, Power},
    plan::Instance,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An instance is handed over once its writes have failed for this long, whatever the probes of its pool say.
const WRITE_FAILURE_DELAY: Duration = Duration::from_secs(10);
/// A guest runs for a moment whenever its write is retried, which does not end the failure.
const RETRY_TOLERANCE: Duration = Duration::from_secs(3);

/// The instances that are being handed over, each with its epoch and its drive's fault.
#[derive(Debug, Default)]
pub(super) struct Handovers(Mutex<BTreeMap<Uuid, (u64, CopyFault)>>);

impl Handovers {
    /// Fails while the instance must not execute or change its replicas.
    pub(super) fn ensure_none(&self, instance: &Instance) -> Result<(), Failure> {
        match self.begun(instance) {
            Some(fault) => {
                Err(Failure::transient(format!("it is switching to its replica: {}", fault.reason)))
            }
            None => Ok(()),
        }
    }

    fn begun(&self, instance: &Instance) -> Option<CopyFault> {
        let handovers = self.0.lock();
        let (epoch, fault) = handovers.get(&instance.id)?;
        (*epoch == instance.record().epoch).then(|| fault.clone())
    }
}

/// What the checks remember about an instance.
#[derive(Debug, Default)]
struct Observation {
    /// When the guest was first and last seen paused by a failed write to a local file.
    write_failure: Option<(Instant, Instant)>,
    /// The last logged reason for which the instance could not leave.
    obstacle: String,
}

impl Observation {
    /// Records whether a write is failing now, and returns whether writes have kept failing.
    fn observe_writes(&mut self, is_failing: bool, now: Instant) -> bool {
        let recent = self.write_failure.filter(|(_, last)| now - *last < RETRY_TOLERANCE);
        self.write_failure =
            if is_failing { Some((recent.map_or(now, |(first, _)| first), now)) } else { recent };
        is_failing && recent.is_some_and(|(first, _)| now - first >= WRITE_FAILURE_DELAY)
    }
}

/// Returns the fault for which an instance leaves its node. A guest on a full drive stays while its writes fit.
fn reason_to_leave(
    node: &str,
    host: &HostRecord,
    instance: &Instance,
    are_writes_failing: bool,
) -> Option<CopyFault> {
    let record = instance.record();
    let local_disks = record.disks.iter().filter_map(|disk| instance.volumes.get_key_value(&disk.volume));
    let local_disks = local_disks.filter(|(_, volume)| volume.machine.as_deref() == Some(node));
    let faults = local_disks.filter_map(|(id, volume)| copy_fault(node, host, *id, volume));
    match faults.max_by_key(|fault| (fault.is_fatal(), fault.is_lasting)) {
        Some(fault) if are_writes_failing || fault.is_fatal() => Some(fault),
        Some(fault) => (fault.is_lasting && record.power == Power::Off).then_some(fault),
        None => are_writes_failing.then(|| fatal(format!("writes to a disk on {node} kept failing"))),
    }
}

fn fatal(reason: String) -> CopyFault {
    CopyFault { reason, is_readable: false, is_lasting: true }
}

impl Reconciler {
    /// Runs until cancelled.
    pub(super) async fn run_handovers(&self) {
        let mut observations = BTreeMap::<Uuid, Observation>::new();
        loop {
            let plan = self.plan();
            // A worker may act on an instance for a moment after it has left the plan.
            let is_present = |id: &Uuid| plan.instances.contains_key(id) || self.guest(*id).is_some();
            self.services.handovers.0.lock().retain(|id, _| is_present(id));
            let host = self.services.volumes.pools().describe(&HostRecord::default());
            let mut checks = Vec::new();
            for instance in plan.instances.values() {
                if instance.record().recovers || self.services.handovers.begun(instance).is_some() {
                    let observation = observations.remove(&instance.id).unwrap_or_default();
                    checks.push(Box::pin(self.check_drives(instance, &host, observation)));
                }
            }
            observations = join_all(checks).await.into_iter().collect();
            next_tick(CHECK_INTERVAL).await;
        }
    }

    async fn check_drives(
        &self,
        instance: &Instance,
        host: &HostRecord,
        mut observation: Observation,
    ) -> (Uuid, Observation) {
        let id = instance.id;
        let are_writes_failing = observation.observe_writes(self.is_write_failing(id).await, Instant::now());
        let fault = self.services.handovers.begun(instance);
        let fault =
            fault.or_else(|| reason_to_leave(&self.services.node, host, instance, are_writes_failing));
        let Some(fault) = fault.or_else(|| self.missing_file(instance)) else { return (id, observation) };
        match Box::pin(self.hand_over(instance, &fault)).await {
            Ok(node) => {
                tracing::warn!(instance = %id, node, why = fault.reason, "an instance has switched to its replica")
            }
            Err(Failure { reason, .. }) if reason == observation.obstacle => {}
            Err(Failure { reason, .. }) => {
                tracing::warn!(instance = %id, fault = fault.reason, why = reason, "an instance cannot switch to its replica");
                observation.obstacle = reason;
            }
        }
        (id, observation)
    }

    async fn is_write_failing(&self, id: Uuid) -> bool {
        let guest =
            self.guest(id).filter(|guest| guest.has_had_local_failure() && !guest.has_failed_mirror());
        let Some(guest) = guest else { return false };
        matches!(timeout(CHECK_INTERVAL, guest.activity()).await, Ok(Ok(Activity::IoError)))
    }

    /// Finds a start that has failed because the default pool lacks a file. No probe knows which files it should have.
    fn missing_file(&self, instance: &Instance) -> Option<CopyFault> {
        let node = &self.services.node;
        self.services.reports.failure(instance.id)?;
        let mut replicated = instance.volumes.iter().filter(|(_, volume)| !volume.copies.is_empty());
        let is_missing = replicated.any(|(id, volume)| {
            volume.instance == Some(instance.id) && self.services.volumes.is_lost(*id).unwrap_or(false)
        });
        is_missing.then(|| fatal(format!("a disk's file was missing on {node}")))
    }

    /// Returns the instance's new node.
    async fn hand_over(&self, instance: &Instance, fault: &CopyFault) -> Result<String, Failure> {
        let services = &*self.services;
        let id = instance.id;
        let epoch = instance.record().epoch;
        let change = HandOver {
            id,
            node: &services.node,
            epoch,
            reason: &fault.reason,
            is_readable: fault.is_readable,
        };
        let dry_run = services.editor.dry_run(instance.project(), &services.author, &change).await;
        let node = self.unless_refused(id, dry_run)?;
        if services.editor.hosts().replicates_snapshots(&node) {
            let disks = instance
                .record()
                .disks
                .iter()
                .filter_map(|disk| instance.volumes.get_key_value(&disk.volume));
            for (volume, _) in disks.filter(|(_, volume)| volume.machine.is_some()) {
                services.tunnels.inspect(&node, *volume).await?;
            }
        }
        services.handovers.0.lock().insert(id, (epoch, fault.clone()));
        services.hypervisor.fence(id).await?;
        let commit = Box::pin(services.editor.edit(instance.project(), &services.author, &change)).await;
        self.unless_refused(id, commit.map(|(node, _)| node))
    }

    /// Lets the instance run here again if the store has certainly refused its handover.
    fn unless_refused(&self, id: Uuid, result: Result<String, EditError>) -> Result<String, Failure> {
        // `Missing` means that the instance has left, which the plan does not show yet.
        if result
            .as_ref()
            .is_err_and(|error| !matches!(error, EditError::Commit(_) | EditError::Missing { .. }))
        {
            self.services.handovers.0.lock().remove(&id);
        }
        Ok(result?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        hosts::POOL_FULL,
        metadata::{keys::Kind, records::PoolRecord},
        plan::examples::{self, PlanFixture},
    };

    #[test]
    fn writes_count_as_failing_across_retries_but_not_across_a_recovery() {
        let start = Instant::now();
        let mut observation = Observation::default();
        let mut observe =
            |second, is_failing| observation.observe_writes(is_failing, start + Duration::from_secs(second));

        assert!((0..10).all(|second| !observe(second, second != 5)));
        assert!(observe(10, true));
        assert!((11..15).all(|second| !observe(second, false)));
        assert!(!observe(15, true));
    }

    #[test]
    fn instance_leaves_for_a_lasting_fault_that_affects_it() {
        let disk = Uuid::from_u128(1);
        let volume = examples::volume();
        let node = volume.machine.clone().unwrap();
        for (problem, has_failed, power, are_writes_failing, expected) in [
            (None, false, Power::Running, false, false),
            (None, false, Power::Running, true, true),
            (Some("is not mounted"), false, Power::Running, false, false),
            (Some("is not mounted"), true, Power::Running, false, true),
            (Some("is not mounted"), true, Power::Off, false, true),
            (Some(POOL_FULL), true, Power::Running, false, false),
            (Some(POOL_FULL), true, Power::Running, true, true),
            (Some(POOL_FULL), false, Power::Off, false, false),
            (Some(POOL_FULL), true, Power::Off, false, true),
        ] {
            let mut fixture = PlanFixture::new();
            let mut record = examples::instance(&[disk], &[]);
            record.power = power;
            fixture.put(Kind::Instance, Uuid::nil(), &record);
            fixture.put(Kind::Volume, disk, &volume);
            let pool =
                PoolRecord { problem: problem.map(str::to_owned), has_failed, ..PoolRecord::default() };
            let unrelated =
                PoolRecord { problem: Some("is not mounted".to_owned()), has_failed: true, ..pool.clone() };
            let pools = [("other".to_owned(), unrelated)].into();
            let host = HostRecord { default_pool: Some(pool), pools, ..HostRecord::default() };

            let fault = reason_to_leave(&node, &host, &fixture.instance(Uuid::nil()), are_writes_failing);

            assert_eq!(fault.is_some(), expected, "{problem:?} {has_failed} {power:?} {are_writes_failing}");
        }
    }
}
