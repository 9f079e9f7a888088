//! A guest that runs, and how it has ended before. Pure.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::steps::Step;
use crate::{hypervisor::GuestSpec, metadata::records::InstanceRecord, plan::Instance};

/// Between the second crash in a row and the next start. After each further one, it is twice as long.
const CRASH_PAUSE: Duration = Duration::from_secs(1);

/// A guest that runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) epoch: u64,
    pub(super) restarts: u64,
    pub(super) is_paused: bool,
    /// It ends with the machine's lease.
    pub(super) is_leased: bool,
    /// It has done nothing yet.
    pub(super) stands: bool,
    /// Nor is there anything on its disks that their copies do not have.
    pub(super) is_fresh: bool,
    pub(super) disks: BTreeSet<Uuid>,
    pub(super) nics: BTreeSet<Uuid>,
    pub(super) since: Instant,
    /// It was asked to switch itself off.
    pub(super) stop: Option<Stop>,
    /// The image in its CD drive, if it has a drive.
    pub(super) cdrom: Option<Option<Uuid>>,
    /// The migration whose commit it waits for.
    pub(super) awaited_migration: Option<Uuid>,
    /// Another node may have taken it over.
    pub(super) is_departing: bool,
    /// As of the last look.
    pub(super) has_io_error: bool,
    pub(super) is_unbootable: bool,
}

/// When a guest was asked to switch itself off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stop {
    /// What was wanted then.
    pub(super) generation: u64,
    pub(super) since: Instant,
    /// The last time.
    pub(super) pressed: Instant,
}

/// A guest that has ended and should not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Crash {
    /// What was wanted then.
    pub(super) generation: u64,
    /// How often in a row.
    pub(super) count: u32,
    pub(super) at: Instant,
    pub(super) why: String,
}

impl Run {
    pub(super) fn new(order: &GuestSpec, is_paused: bool, now: Instant) -> Self {
        Self {
            epoch: order.epoch,
            restarts: order.restarts,
            is_paused,
            is_leased: order.is_leased,
            stands: false,
            is_fresh: false,
            disks: order.disks.iter().map(|disk| disk.id).collect(),
            nics: order.nics.iter().map(|nic| nic.port).collect(),
            since: now,
            stop: None,
            cdrom: order.hardware.as_ref().map(|_| order.cdrom.as_ref().map(|(image, _)| *image)),
            awaited_migration: None,
            is_departing: false,
            has_io_error: false,
            is_unbootable: false,
        }
    }

    fn go_on(&mut self) {
        (self.is_paused, self.stands, self.is_fresh) = (false, false, false);
    }

    /// A step was done.
    pub(super) fn after(&mut self, step: Step, instance: Option<&Instance>, now: Instant) {
        match step {
            Step::Pause => self.is_paused = true,
            Step::ChangeCdrom(image) => self.cdrom = Some(image),
            Step::Resume => self.go_on(),
            Step::PressPowerButton => {
                // It has to run to hear that.
                self.go_on();
                let generation = instance.map_or(0, |instance| instance.record().generation);
                let before = self.stop.filter(|stop| stop.generation == generation);
                let since = before.map_or(now, |stop| stop.since);
                self.stop = Some(Stop { generation, since, pressed: now });
            }
            Step::AddDisk(id) => {
                self.disks.insert(id);
            }
            Step::RemoveDisk(id) => {
                self.disks.remove(&id);
            }
            Step::AddNic(id) => {
                self.nics.insert(id);
            }
            Step::RemoveNic(id) => {
                self.nics.remove(&id);
            }
            _ => {}
        }
    }
}

impl Stop {
    /// How long the guest may still take.
    pub(super) fn left(&self, record: &InstanceRecord, now: Instant) -> Duration {
        let patience = Duration::from_secs(record.patience_s.into());
        patience.saturating_sub(now.saturating_duration_since(self.since))
    }
}

impl Crash {
    /// How long it still is until the next start, unless something else is wanted by now.
    pub(super) fn left(&self, generation: u64, now: Instant) -> Duration {
        let Some(doublings) = self.count.checked_sub(2).filter(|_| self.generation == generation) else {
            return Duration::ZERO;
        };
        let pause = CRASH_PAUSE.saturating_mul(2_u32.saturating_pow(doublings));
        pause.saturating_sub(now.saturating_duration_since(self.at))
    }
}
