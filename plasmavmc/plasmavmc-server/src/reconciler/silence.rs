//! Reports guests whose QEMU does not answer, and kills it for a forced stop or a recovery.
//!
//! This runs beside the workers, because a worker waits for the pending command. A worker polls its guest
//! every few seconds, so a hung QEMU soon has such a command. After a kill, the worker sees an ordinary crash.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use photon_runtime::next_tick;
use tokio::task::spawn_blocking;
use uuid::Uuid;

use super::Reconciler;
use crate::{
    hypervisor::{GuestExit, StorageActivity},
    metadata::records::{InstanceRecord, Power},
    plan::Instance,
};

/// Silence is counted in checks, so that a stall of this process does not count against QEMU.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After this time, the instance is reported as unresponsive, and a forced stop kills QEMU.
const REPORT_AFTER: Duration = Duration::from_secs(10);
/// After this time without any use of storage, an instance that recovers is restarted.
const RESTART_AFTER: Duration = Duration::from_secs(120);

const HUNG: &str = "its QEMU does not answer; to restart it: photon vm restart NAME --now";
const WAITS_FOR_STORAGE: &str = "its QEMU does not answer, and is busy with or waiting for its storage";
/// The checks recognize a restart after a hang by this text.
pub(crate) const KILLED: &str = "QEMU did not answer for two minutes";

/// The state that the workers share with the checks.
#[derive(Debug, Default)]
pub(super) struct HungGuests {
    /// The guests that have not answered an adoption yet, with the start of the first attempt.
    adoptions: Mutex<BTreeMap<Uuid, Instant>>,
    /// The guests that were killed in order to restart them.
    killed: Mutex<BTreeSet<Uuid>>,
}

impl HungGuests {
    pub(super) fn begin_adoption(&self, id: Uuid) {
        self.adoptions.lock().entry(id).or_insert_with(Instant::now);
    }

    /// Records that an adoption has succeeded, or has failed for another reason than silence.
    pub(super) fn end_adoption(&self, id: Uuid) {
        self.adoptions.lock().remove(&id);
        self.killed.lock().remove(&id);
    }

    /// Adds the reason to the exit of a guest that was killed for its silence.
    pub(super) fn explain(&self, id: Uuid, exit: GuestExit) -> GuestExit {
        let was_killed = self.killed.lock().remove(&id);
        if was_killed && exit == GuestExit::Killed { GuestExit::Failed(KILLED.to_owned()) } else { exit }
    }
}

/// How long one command has been pending.
#[derive(Debug)]
struct Silence {
    /// Identifies the command.
    sent_at: Instant,
    total: Duration,
    /// The time since QEMU last used or waited for storage.
    idle: Duration,
    transferred_bytes: Option<u64>,
}

impl Silence {
    fn new(sent_at: Instant) -> Self {
        Self { sent_at, total: Duration::ZERO, idle: Duration::ZERO, transferred_bytes: None }
    }

    /// Counts one check. A restart would not help while storage hangs, and would interrupt a long operation
    /// such as the deletion of a snapshot.
    fn advance(&mut self, activity: StorageActivity, is_pool_unavailable: bool) {
        let previous_bytes = self.transferred_bytes.replace(activity.transferred_bytes);
        let has_transferred = previous_bytes.is_some_and(|bytes| bytes != activity.transferred_bytes);
        let is_busy = has_transferred || activity.is_waiting || is_pool_unavailable;
        self.total += CHECK_INTERVAL;
        self.idle = if is_busy { Duration::ZERO } else { self.idle + CHECK_INTERVAL };
    }

    /// Returns the status message, once the silence is long enough to report.
    fn reason(&self) -> Option<&'static str> {
        let reason = if self.idle < REPORT_AFTER { WAITS_FOR_STORAGE } else { HUNG };
        (self.total >= REPORT_AFTER).then_some(reason)
    }

    fn needs_restart(&self, record: &InstanceRecord) -> bool {
        record.recovers && self.idle >= RESTART_AFTER
    }

    /// Whether a user has asked to end the guest without a shutdown. `restarts` is the guest's restart count.
    fn blocks_forced_stop(&self, record: &InstanceRecord, restarts: Option<u64>) -> bool {
        let is_restarting = restarts.is_some_and(|restarts| restarts != record.restarts);
        // An instance that is off has a QEMU while its disks are moved.
        let is_stopping = record.power == Power::Off && record.destination.is_none();
        let is_forced = record.patience_s == 0 && (is_stopping || is_restarting);
        self.total >= REPORT_AFTER && (record.is_going || is_forced)
    }
}

impl Reconciler {
    /// Runs until cancelled.
    pub(super) async fn run_silence_checks(&self) {
        let mut silences: BTreeMap<Uuid, Silence> = BTreeMap::new();
        loop {
            let mut previous = std::mem::take(&mut silences);
            for instance in self.plan().instances.values() {
                let Some(sent_at) = self.pending_since(instance.id) else { continue };
                let mut continued =
                    previous.remove(&instance.id).filter(|silence| silence.sent_at == sent_at);
                if let Some(silence) = &mut continued {
                    self.check_silence(instance, silence).await;
                }
                silences.insert(instance.id, continued.unwrap_or_else(|| Silence::new(sent_at)));
            }
            let reasons = silences.iter().filter_map(|(id, silence)| Some((*id, silence.reason()?)));
            self.services.reports.set_unresponsive(reasons.collect());
            next_tick(CHECK_INTERVAL).await;
        }
    }

    /// Returns when a guest's QEMU was sent the command that it has not answered yet.
    fn pending_since(&self, id: Uuid) -> Option<Instant> {
        let adoption = self.services.hung_guests.adoptions.lock().get(&id).copied();
        adoption.or_else(|| self.guest(id).filter(|guest| !guest.has_exited())?.pending_since())
    }

    async fn check_silence(&self, instance: &Instance, silence: &mut Silence) {
        let id = instance.id;
        let hypervisor = self.services.hypervisor.clone();
        let Ok(Some(activity)) = spawn_blocking(move || hypervisor.storage_activity(id)).await else {
            return;
        };
        let available = self.services.volumes.pools().available();
        let mut pools = instance.volumes.values().map(|volume| &volume.pool);
        silence.advance(activity, pools.any(|pool| !pool.is_empty() && !available.contains(pool)));
        let record = instance.record();
        let restarts = self.guest(id).filter(|guest| !guest.has_exited()).map(|guest| guest.spec().restarts);
        let needs_restart = silence.needs_restart(record);
        let needs_kill = needs_restart || silence.blocks_forced_stop(record, restarts);
        if !needs_kill || self.pending_since(id) != Some(silence.sent_at) {
            return;
        }
        if needs_restart {
            self.services.hung_guests.killed.lock().insert(id);
        }
        match self.services.hypervisor.signal_kill(id) {
            Ok(()) => tracing::warn!(instance = %id, "QEMU does not answer, and is being killed"),
            Err(error) => tracing::warn!(instance = %id, %error, "cannot kill a QEMU that does not answer"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::examples;

    const IDLE: StorageActivity = StorageActivity { transferred_bytes: 0, is_waiting: false };

    fn idle_for(seconds: u32) -> Silence {
        let mut silence = Silence::new(Instant::now());
        (0..seconds).for_each(|_| silence.advance(IDLE, false));
        silence
    }

    fn recoverable() -> InstanceRecord {
        InstanceRecord { recovers: true, ..examples::instance(&[], &[]) }
    }

    #[test]
    fn silence_is_reported_after_ten_seconds_and_ended_after_two_minutes() {
        assert_eq!([idle_for(9).reason(), idle_for(10).reason()], [None, Some(HUNG)]);
        assert!(!idle_for(119).needs_restart(&recoverable()));
        assert!(idle_for(120).needs_restart(&recoverable()));
        assert!(!idle_for(600).needs_restart(&InstanceRecord { recovers: false, ..recoverable() }));
    }

    #[test]
    fn storage_that_hangs_or_works_postpones_the_restart() {
        let waiting = StorageActivity { is_waiting: true, ..IDLE };
        let working = StorageActivity { transferred_bytes: 512, ..IDLE };
        for (activity, is_pool_unavailable) in [(IDLE, true), (waiting, false), (working, false)] {
            let mut silence = idle_for(119);

            silence.advance(activity, is_pool_unavailable);
            assert_eq!(silence.reason(), Some(WAITS_FOR_STORAGE));

            // QEMU gets the full time to answer after its storage has recovered.
            let recovered = StorageActivity { is_waiting: false, ..activity };
            (0..119).for_each(|_| silence.advance(recovered, false));
            assert!(!silence.needs_restart(&recoverable()));
            silence.advance(recovered, false);
            assert!(silence.needs_restart(&recoverable()));
        }
    }

    #[test]
    fn only_a_pending_forced_stop_kills_an_unresponsive_guest() {
        let running = InstanceRecord { patience_s: 0, restarts: 1, ..examples::instance(&[], &[]) };
        let stopping = InstanceRecord { power: Power::Off, ..running.clone() };
        for (record, expected) in [
            (running.clone(), false),
            (InstanceRecord { restarts: 2, ..running.clone() }, true),
            (InstanceRecord { is_going: true, patience_s: 60, ..running }, true),
            (InstanceRecord { patience_s: 60, ..stopping.clone() }, false),
            (InstanceRecord { destination: Some("host-2".to_owned()), ..stopping.clone() }, false),
            (stopping, true),
        ] {
            assert_eq!(idle_for(10).blocks_forced_stop(&record, Some(1)), expected, "{record:?}");
            assert!(!idle_for(9).blocks_forced_stop(&record, Some(1)));
        }
    }
}
