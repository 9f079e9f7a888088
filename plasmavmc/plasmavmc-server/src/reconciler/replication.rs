//! Plans the steps for an instance's disk replicas. This module does no I/O.
//!
//! Before a guest writes to a disk, the replica must either receive the write too or be recorded as out of
//! sync. All other replication work runs in the background and never blocks the instance.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::{run::Run, steps::Step};
use crate::{
    hypervisor::MirrorState,
    metadata::records::{SnapshotRecord, SnapshotState},
    plan::Instance,
};

/// Bounds on the delay before retrying after a replica could not be synchronized.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Each loss of a replica stalls the guest, so the delay before reconnecting doubles, up to this limit.
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(120);
/// A replica that is lost this long after it could reconnect starts with the shortest delay again.
const STABLE_TIME: Duration = Duration::from_secs(120);
/// After this many synchronizations in a row have broken off, another node is tried.
const BROKEN_SYNCS_MAX: u32 = 5;

/// The state of the copy of a disk's snapshots to its replica's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransferState {
    /// With the percentage done.
    Sending(u8),
    /// All snapshots are in a new file there, which has yet to replace the replica.
    Staged,
    RecentlyFailed,
}

/// Returns the snapshots that a disk's replica should have.
pub(super) fn required_snapshots(instance: &Instance, disk: Uuid) -> BTreeSet<Uuid> {
    let is_required = |snapshot: &SnapshotRecord| {
        snapshot.state == SnapshotState::Ready && !snapshot.is_temporary && snapshot.volumes.contains(&disk)
    };
    instance.snapshots.iter().filter(|(_, snapshot)| is_required(snapshot)).map(|(id, _)| *id).collect()
}

/// Whether a disk has snapshots that its replica does not have.
pub(super) fn lacks_snapshots(instance: &Instance, disk: Uuid) -> bool {
    let is_copied =
        |id| instance.volumes.get(&disk).is_some_and(|volume| volume.replica_snapshots.contains_key(id));
    !required_snapshots(instance, disk).iter().all(is_copied)
}

/// Whether the cached records lack the outcome of a snapshot, so that [`required_snapshots`] may be incomplete.
pub(super) fn has_pending_snapshot(instance: &Instance) -> bool {
    instance
        .snapshots
        .values()
        .any(|snapshot| snapshot.state == SnapshotState::Wanted && !snapshot.is_temporary)
}

/// The observed state of an instance's disk replicas.
#[derive(Debug, Default)]
pub(super) struct ReplicationState {
    /// The mirror state of each disk, as reported by QEMU.
    pub(super) mirrors: BTreeMap<Uuid, MirrorState>,
    pub(super) transfers: BTreeMap<Uuid, TransferState>,
    /// Whether all nodes replicate snapshots, so that a replica in sync may be replaced to add them.
    pub(super) may_replace_replicas: bool,
    /// Whether the mirror states may be out of date because a step failed or completed only partly.
    is_stale: bool,
    /// The node of each replica that this process set up.
    nodes: BTreeMap<Uuid, String>,
    /// The in-sync status last committed for each replica, which the cached records may not show yet.
    in_sync: BTreeMap<Uuid, bool>,
    /// The reason and time of the last failure to create a replica.
    last_failure: Option<(String, Instant)>,
    /// The time of the first of the consecutive failures.
    failing_since: Option<Instant>,
    /// The time of the latest loss of a replica, and the delay before reconnecting.
    last_loss: Option<(Instant, Duration)>,
    /// How many synchronizations of each disk have broken off since its replica was last in sync.
    broken_syncs: BTreeMap<Uuid, u32>,
    /// The disks whose replicas an earlier process may have attached, possibly without a sync ID.
    unconfirmed: BTreeSet<Uuid>,
}

impl ReplicationState {
    /// Returns a disk's mirror state. A mirror to the wrong node counts as failed.
    pub(super) fn mirror_state(&self, instance: &Instance, disk: Uuid) -> MirrorState {
        let mirror = self.mirrors.get(&disk).copied().unwrap_or(MirrorState::Unmirrored);
        let replica_node = instance.volumes.get(&disk).and_then(|volume| volume.twin.as_ref());
        let is_on_expected_node = match self.nodes.get(&disk) {
            Some(node) => Some(node) == replica_node,
            // An earlier process set up the mirror. If it is in sync, it is on the recorded node.
            None => self.is_in_sync(instance, disk),
        };
        if mirror == MirrorState::Unmirrored || is_on_expected_node { mirror } else { MirrorState::Failed }
    }

    /// Returns whether the disk's replica is recorded as in sync, so that it could replace the disk if this
    /// node failed.
    pub(super) fn is_in_sync(&self, instance: &Instance, disk: Uuid) -> bool {
        let is_recorded = || instance.volumes.get(&disk).is_some_and(|volume| !volume.copies.is_empty());
        self.in_sync.get(&disk).copied().unwrap_or_else(is_recorded)
    }

    /// Returns whether the mirror states are stale or still changing.
    pub(super) fn needs_polling(&self) -> bool {
        self.is_stale
            || self
                .mirrors
                .values()
                .any(|mirror| !matches!(mirror, MirrorState::Unmirrored | MirrorState::Active))
    }

    /// Stores freshly queried mirror states.
    pub(super) fn set_mirrors(&mut self, mirrors: BTreeMap<Uuid, MirrorState>) {
        self.mirrors = mirrors;
        self.is_stale = false;
    }

    pub(super) fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    /// Returns the progress of the slowest replica that is being synchronized.
    pub(super) fn percent(&self) -> u8 {
        let mirrors = self.mirrors.values().filter_map(|mirror| match mirror {
            MirrorState::Syncing(percent) => Some(*percent),
            _ => None,
        });
        mirrors.chain(self.transfer_percents()).min().unwrap_or(0)
    }

    fn transfer_percents(&self) -> impl Iterator<Item = u8> {
        self.transfers.values().filter_map(|transfer| match transfer {
            TransferState::Sending(percent) => Some(*percent),
            _ => None,
        })
    }

    pub(super) fn is_sending_snapshots(&self) -> bool {
        self.transfer_percents().next().is_some()
    }

    pub(super) fn is_syncing(&self) -> bool {
        self.mirrors.values().any(|mirror| matches!(mirror, MirrorState::Syncing(_)))
    }

    /// Records the result of a replication step: the replica's in-sync status and node, and all mirror
    /// states.
    pub(super) fn update_replica(
        &mut self,
        disk: Uuid,
        (is_in_sync, node): (bool, Option<String>),
        mirrors: BTreeMap<Uuid, MirrorState>,
    ) {
        let has_broken_off = self.mirrors.get(&disk) == Some(&MirrorState::Failed);
        let count = self.broken_syncs.entry(disk).or_default();
        // The count also starts again with the attempt that follows its limit, which went to another node if possible.
        if is_in_sync || (node.is_some() && *count >= BROKEN_SYNCS_MAX) {
            *count = 0;
        } else if has_broken_off {
            *count += 1;
        }
        self.in_sync.insert(disk, is_in_sync);
        self.nodes.remove(&disk);
        self.nodes.extend(node.map(|node| (disk, node)));
        self.set_mirrors(mirrors);
        self.last_failure = None;
        self.failing_since = None;
        self.unconfirmed.remove(&disk);
    }

    /// Resets the mirror states for a new guest process.
    pub(super) fn reset(&mut self, mirrors: BTreeMap<Uuid, MirrorState>) {
        self.set_mirrors(mirrors);
        self.nodes.clear();
        self.unconfirmed = self.mirrors.keys().copied().collect();
        self.last_loss = None;
    }

    pub(super) fn fail(&mut self, reason: String, now: Instant) {
        self.last_failure = Some((reason, now));
        self.failing_since.get_or_insert(now);
        self.mark_stale();
    }

    /// Returns how long the attempts to synchronize have been failing.
    pub(super) fn failing_for(&self, now: Instant) -> Duration {
        self.failing_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Whether a disk's synchronizations start, but keep breaking off.
    pub(super) fn keeps_breaking_off(&self, disk: Uuid) -> bool {
        self.broken_syncs.get(&disk).is_some_and(|count| *count >= BROKEN_SYNCS_MAX)
    }

    /// Delays the next synchronization after a failed replica was detached.
    pub(super) fn on_replica_lost(&mut self, now: Instant) {
        let delay = match self.last_loss {
            // Another disk was affected by the same fault.
            Some((lost_at, delay)) if now < lost_at + delay => delay,
            Some((lost_at, delay)) if now < lost_at + delay + STABLE_TIME => {
                (delay * 2).min(RECONNECT_DELAY_MAX)
            }
            _ => RETRY_DELAY_MIN,
        };
        self.last_loss = Some((now, delay));
    }

    /// Returns the time until the next attempt to synchronize, or `None` if it need not wait.
    pub(super) fn retry_delay(&self, now: Instant) -> Option<Duration> {
        let after_loss = self.last_loss.map(|(lost_at, delay)| lost_at + delay);
        let after_failure = self.last_failure.as_ref().map(|(_, failed_at)| {
            *failed_at + (self.failing_for(*failed_at) / 4).clamp(RETRY_DELAY_MIN, RETRY_DELAY)
        });
        after_loss.max(after_failure).filter(|due| *due > now).map(|due| due - now)
    }

    /// Returns whether every disk's replica receives the guest's writes.
    pub(super) fn is_fully_mirrored(&self) -> bool {
        self.mirrors.values().all(|mirror| *mirror == MirrorState::Active)
    }

    /// Drops the locally remembered in-sync statuses because newer records have arrived.
    pub(super) fn on_records_changed(&mut self) {
        self.in_sync.clear();
    }

    /// Returns the steps that must complete before the guest may continue.
    pub(super) fn blocking_steps(&self, instance: &Instance, run: &Run) -> Vec<Step> {
        let disks = instance.record().disks.iter().map(|disk| disk.volume);
        let step = |id: Uuid| match (self.mirror_state(instance, id), self.is_in_sync(instance, id)) {
            (MirrorState::Failed, _) => Some(Step::PartCopy(id)),
            (MirrorState::Active, _) | (_, false) => None,
            // The disk and its replica have been identical since the previous guest exited.
            (MirrorState::Unmirrored, true) if run.is_fresh => Some(Step::JoinCopy(id)),
            (_, true) => Some(Step::PartCopy(id)),
        };
        disks.filter(|id| run.disks.contains(id)).filter_map(step).collect()
    }

    /// Returns the next step toward a replica that is in sync and has all of a disk's snapshots.
    pub(super) fn copy_step(&self, instance: &Instance, id: Uuid) -> Option<Step> {
        let is_in_sync = self.is_in_sync(instance, id);
        match (self.transfers.get(&id), self.mirror_state(instance, id)) {
            (Some(TransferState::Sending(_)), _) => None,
            (Some(TransferState::Staged), MirrorState::Unmirrored) if !is_in_sync => {
                Some(Step::CommitSnapshots(id))
            }
            (Some(TransferState::Staged), _) => Some(Step::PartCopy(id)),
            (_, MirrorState::Syncing(_)) => None,
            (_, MirrorState::Active) if is_in_sync => {
                lacks_snapshots(instance, id).then_some(Step::SendSnapshots(id))
            }
            (_, MirrorState::Synced | MirrorState::Active) => Some(Step::CountCopy(id)),
            (_, MirrorState::Unmirrored | MirrorState::Failed) => Some(Step::FillCopy(id)),
        }
    }

    /// Returns the next step that can run while the guest is running.
    pub(super) fn background_step(&self, instance: &Instance, run: &Run, now: Instant) -> Option<Step> {
        let is_busy = self.is_syncing() || self.retry_delay(now).is_some() || has_pending_snapshot(instance);
        if !instance.record().recovers || is_busy {
            return None;
        }
        let disks =
            instance.record().disks.iter().map(|disk| disk.volume).filter(|id| run.disks.contains(id));
        // Protecting the disks comes before protecting their snapshots.
        let may_replace = self.may_replace_replicas && disks.clone().all(|id| self.is_in_sync(instance, id));
        disks.into_iter().find_map(|id| {
            let mirror = self.mirror_state(instance, id);
            let is_in_sync = self.is_in_sync(instance, id);
            if mirror == MirrorState::Active && is_in_sync && self.unconfirmed.contains(&id) {
                return Some(Step::CountCopy(id));
            }
            self.copy_step(instance, id).filter(|step| match step {
                Step::SendSnapshots(_) => may_replace && !self.transfers.contains_key(&id),
                Step::FillCopy(_) => mirror == MirrorState::Unmirrored && !is_in_sync,
                _ => true,
            })
        })
    }

    /// Explains why the instance could not fail over if this node were lost. Empty if it could, or if
    /// recovery is disabled.
    pub(super) fn failover_warning(&self, instance: &Instance) -> String {
        let record = instance.record();
        let is_replicated = record.disks.iter().all(|disk| self.is_in_sync(instance, disk.volume));
        match &self.last_failure {
            _ if !record.recovers || is_replicated => String::new(),
            Some((reason, _)) => format!("cannot fail over because its disks have no replica: {reason}"),
            None => "its disks are being copied to another node to enable failover".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        hypervisor::{Boot, GuestSpec},
        metadata::keys::Kind,
        plan::examples::{self, PlanFixture},
    };

    const DISK: Uuid = Uuid::from_u128(1);

    /// Returns a recoverable instance whose disk has a replica with the given in-sync status.
    fn instance(is_in_sync: bool) -> std::sync::Arc<Instance> {
        let mut fixture = PlanFixture::new();
        let id = Uuid::now_v7();
        let mut record = examples::instance(&[DISK], &[]);
        record.recovers = true;
        record.is_leased = true;
        fixture.put(Kind::Instance, id, &record);
        let mut volume = examples::volume();
        volume.twin = Some("host-2".to_owned());
        volume.copies.extend(is_in_sync.then(|| "host-2".to_owned()));
        fixture.put(Kind::Volume, DISK, &volume);
        fixture.instance(id)
    }

    fn run(is_fresh: bool, now: Instant) -> Run {
        let spec = GuestSpec {
            hardware: None,
            cdrom: None,
            driver_cdrom: None,
            migration: None,
            has_vhost: false,
            has_balloon: false,
            id: DISK,
            epoch: 1,
            generation: 1,
            restarts: 0,
            name: String::new(),
            cpus: 1,
            memory_mib: 64,
            is_leased: true,
            begins_paused: true,
            boot: Boot::Disk,
            disks: Vec::new(),
            nics: Vec::new(),
            seed: None,
        };
        Run { is_fresh, disks: [DISK].into(), ..Run::new(&spec, true, now) }
    }

    #[test]
    fn in_sync_replica_is_attached_or_dropped_before_guest_writes() {
        let now = Instant::now();
        let attach = vec![Step::JoinCopy(DISK)];
        let detach = vec![Step::PartCopy(DISK)];
        for (mirror, is_in_sync, is_fresh, expected) in [
            (MirrorState::Unmirrored, true, true, &attach),
            (MirrorState::Unmirrored, true, false, &detach),
            (MirrorState::Unmirrored, false, true, &vec![]),
            (MirrorState::Syncing(7), true, false, &detach),
            (MirrorState::Synced, false, false, &vec![]),
            (MirrorState::Active, true, false, &vec![]),
            (MirrorState::Active, false, false, &vec![]),
            (MirrorState::Failed, true, false, &detach),
            (MirrorState::Failed, false, true, &detach),
        ] {
            let nodes = [(DISK, "host-2".to_owned())].into();
            let replication =
                ReplicationState { mirrors: [(DISK, mirror)].into(), nodes, ..ReplicationState::default() };
            assert_eq!(
                replication.blocking_steps(&instance(is_in_sync), &run(is_fresh, now)),
                *expected,
                "{mirror:?} {is_in_sync}"
            );
        }
    }

    #[test]
    fn adopted_replica_is_confirmed_once() {
        let now = Instant::now();
        let instance = instance(true);
        let run = run(false, now);
        let mirrors = BTreeMap::from([(DISK, MirrorState::Active)]);
        let mut replication = ReplicationState::default();
        replication.reset(mirrors.clone());
        assert_eq!(replication.background_step(&instance, &run, now), Some(Step::CountCopy(DISK)));
        replication.update_replica(DISK, (true, Some("host-2".to_owned())), mirrors);
        assert_eq!(replication.background_step(&instance, &run, now), None);
    }

    #[test]
    fn repeated_losses_delay_reconnection() {
        let mut now = Instant::now();
        let mut replication = ReplicationState::default();
        for (elapsed_s, expected_s) in [(0, 1), (0, 1), (5, 2), (5, 4), (200, 1)] {
            now += Duration::from_secs(elapsed_s);
            replication.on_replica_lost(now);
            assert_eq!(replication.retry_delay(now), Some(Duration::from_secs(expected_s)));
        }
    }

    #[test]
    fn synchronizations_that_keep_breaking_off_are_noticed() {
        let mut replication = ReplicationState::default();
        let start = |replication: &mut ReplicationState| {
            replication.update_replica(
                DISK,
                (false, Some("host-2".to_owned())),
                [(DISK, MirrorState::Syncing(0))].into(),
            );
        };
        for _ in 0..BROKEN_SYNCS_MAX {
            assert!(!replication.keeps_breaking_off(DISK));
            start(&mut replication);
            replication.set_mirrors([(DISK, MirrorState::Failed)].into());
            replication.update_replica(DISK, (false, None), [(DISK, MirrorState::Unmirrored)].into());
        }
        assert!(replication.keeps_breaking_off(DISK));
        start(&mut replication);
        assert!(!replication.keeps_breaking_off(DISK));
    }

    #[test]
    fn replica_stays_in_sync_until_its_missing_snapshots_are_staged() {
        let now = Instant::now();
        let run = run(false, now);
        let mut fixture = PlanFixture::new();
        let id = Uuid::now_v7();
        fixture.put(Kind::Instance, id, instance(true).record());
        fixture.put(Kind::Volume, DISK, &*instance(true).volumes[&DISK]);
        fixture.put(Kind::Snapshot, Uuid::now_v7(), &examples::snapshot(id, &[DISK], SnapshotState::Ready));
        let instance = fixture.instance(id);
        let mut replication =
            ReplicationState { mirrors: [(DISK, MirrorState::Active)].into(), ..ReplicationState::default() };
        assert_eq!(replication.background_step(&instance, &run, now), None, "a node is not upgraded");

        replication.may_replace_replicas = true;
        for (transfer, expected) in [
            (None, Some(Step::SendSnapshots(DISK))),
            (Some(TransferState::Sending(50)), None),
            (Some(TransferState::RecentlyFailed), None),
            (Some(TransferState::Staged), Some(Step::PartCopy(DISK))),
        ] {
            replication.transfers = transfer.map(|transfer| (DISK, transfer)).into_iter().collect();
            assert_eq!(replication.background_step(&instance, &run, now), expected, "{transfer:?}");
        }
        replication.update_replica(DISK, (false, None), [(DISK, MirrorState::Unmirrored)].into());
        assert_eq!(replication.background_step(&instance, &run, now), Some(Step::CommitSnapshots(DISK)));
    }

    #[test]
    fn replica_is_created_in_the_background() {
        let now = Instant::now();
        let instance = instance(false);
        let mut replication = ReplicationState::default();
        let run = run(false, now);
        assert_eq!(replication.background_step(&instance, &run, now), Some(Step::FillCopy(DISK)));
        replication.fail("there is no other node".to_owned(), now);
        assert_eq!(replication.background_step(&instance, &run, now), None);
        assert!(replication.failover_warning(&instance).ends_with("there is no other node"));
        assert_eq!(
            replication.background_step(&instance, &run, now + RETRY_DELAY),
            Some(Step::FillCopy(DISK))
        );
        let on_node = |node: &str| Some(node.to_owned());
        replication.update_replica(
            DISK,
            (false, on_node("host-2")),
            [(DISK, MirrorState::Syncing(1))].into(),
        );
        assert_eq!(replication.background_step(&instance, &run, now), None);
        replication.mirrors = [(DISK, MirrorState::Synced)].into();
        assert_eq!(replication.background_step(&instance, &run, now), Some(Step::CountCopy(DISK)));
        replication.update_replica(DISK, (true, on_node("host-2")), [(DISK, MirrorState::Active)].into());
        assert_eq!(replication.background_step(&instance, &run, now), None);
        assert_eq!(
            (replication.blocking_steps(&instance, &run), replication.failover_warning(&instance)),
            (vec![], String::new())
        );
        // The records place the replica on a different node.
        replication.update_replica(DISK, (false, on_node("host-9")), [(DISK, MirrorState::Active)].into());
        assert_eq!(replication.blocking_steps(&instance, &run), [Step::PartCopy(DISK)]);
    }
}
