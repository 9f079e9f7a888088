//! The state of a running guest, and its crash history. This module does no I/O.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::steps::Step;
use crate::{
    hypervisor::GuestSpec, io_limits::IoLimits, metadata::records::InstanceRecord, plan::Instance,
    platform::Platform,
};

/// The restart delay after the second consecutive crash. It doubles with each further crash.
const CRASH_BACKOFF_BASE: Duration = Duration::from_secs(1);

/// The observed state of a running guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) epoch: u64,
    pub(super) restarts: u64,
    pub(super) is_paused: bool,
    /// Whether the guest is killed when the node's lease expires.
    pub(super) is_leased: bool,
    /// Whether the guest was started paused and has not executed anything yet.
    pub(super) has_never_run: bool,
    /// Whether the guest has never run and its disks are identical to their replicas.
    pub(super) is_fresh: bool,
    pub(super) disks: BTreeSet<Uuid>,
    pub(super) nics: BTreeSet<Uuid>,
    pub(super) started_at: Instant,
    /// Set once a graceful shutdown has been requested.
    pub(super) stop: Option<Stop>,
    /// The image in the CD drive. The outer `None` means that the guest has no drive.
    pub(super) cdrom: Option<Option<Uuid>>,
    pub(super) driver_cdrom: Option<Option<Uuid>>,
    /// The limits that all disks have. `None` if that is unknown.
    pub(super) io_limits: Option<IoLimits>,
    /// The migration that must be committed before this incoming guest may run.
    pub(super) awaited_migration: Option<Uuid>,
    /// Whether another node may already have taken the guest over.
    pub(super) is_departing: bool,
    /// Whether the guest had an I/O error when it was last polled.
    pub(super) has_io_error: bool,
    pub(super) is_unbootable: bool,
    /// `None` if QEMU did not answer when the guest was started or adopted.
    pub(super) platform: Option<Platform>,
}

/// A graceful shutdown in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stop {
    /// The generation that requested the shutdown.
    pub(super) generation: u64,
    pub(super) requested_at: Instant,
    /// When the power button was last pressed.
    pub(super) last_pressed_at: Instant,
}

/// An unexpected guest exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Crash {
    /// The instance's generation at the time of the crash.
    pub(super) generation: u64,
    /// The number of consecutive crashes.
    pub(super) count: u32,
    pub(super) at: Instant,
    pub(super) reason: String,
}

impl Run {
    pub(super) fn new(spec: &GuestSpec, is_paused: bool, now: Instant) -> Self {
        let is_windows = spec.hardware.as_ref().is_some_and(|hardware| hardware.is_windows);
        Self {
            epoch: spec.epoch,
            restarts: spec.restarts,
            is_paused,
            is_leased: spec.is_leased,
            has_never_run: false,
            is_fresh: false,
            disks: spec.disks.iter().map(|disk| disk.id).collect(),
            nics: spec.nics.iter().map(|nic| nic.port).collect(),
            started_at: now,
            stop: None,
            cdrom: spec.hardware.as_ref().map(|_| spec.cdrom.as_ref().map(|(image, _)| *image)),
            driver_cdrom: is_windows.then(|| spec.driver_cdrom.as_ref().map(|(image, _)| *image)),
            io_limits: Some(IoLimits::default()),
            awaited_migration: None,
            is_departing: false,
            has_io_error: false,
            is_unbootable: false,
            platform: None,
        }
    }

    fn mark_resumed(&mut self) {
        self.is_paused = false;
        self.has_never_run = false;
        self.is_fresh = false;
    }

    /// Applies the effects of a completed step.
    pub(super) fn apply_step(&mut self, step: Step, instance: Option<&Instance>, now: Instant) {
        match step {
            Step::Pause => self.is_paused = true,
            Step::ChangeCdrom(image) => self.cdrom = Some(image),
            Step::ChangeDriverCdrom(image) => self.driver_cdrom = Some(image),
            Step::LimitIo => self.io_limits = instance.map(|instance| instance.io_limits),
            Step::Resume => self.mark_resumed(),
            Step::PressPowerButton => {
                // This step resumes a paused guest so that it can handle the button press.
                self.mark_resumed();
                let generation = instance.map_or(0, |instance| instance.record().generation);
                let previous = self.stop.filter(|stop| stop.generation == generation);
                let requested_at = previous.map_or(now, |stop| stop.requested_at);
                self.stop = Some(Stop { generation, requested_at, last_pressed_at: now });
            }
            Step::AddDisk(id) => {
                self.disks.insert(id);
                // A new device starts without limits.
                self.io_limits = self.io_limits.filter(IoLimits::is_unlimited);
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
    /// Returns the time left until the guest is powered off by force.
    pub(super) fn remaining(&self, record: &InstanceRecord, now: Instant) -> Duration {
        let timeout = Duration::from_secs(record.patience_s.into());
        timeout.saturating_sub(now.saturating_duration_since(self.requested_at))
    }
}

impl Crash {
    /// Returns the time left until the next start. Zero if the generation has changed since the crash.
    pub(super) fn remaining_backoff(&self, generation: u64, now: Instant) -> Duration {
        let Some(doublings) = self.count.checked_sub(2).filter(|_| self.generation == generation) else {
            return Duration::ZERO;
        };
        let delay = CRASH_BACKOFF_BASE.saturating_mul(2_u32.saturating_pow(doublings));
        delay.saturating_sub(now.saturating_duration_since(self.at))
    }
}
