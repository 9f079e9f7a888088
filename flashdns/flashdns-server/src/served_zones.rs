//! The served zones that have settings, for transfers, updates, NOTIFY and key rollover, and the names of
//! all zones that changed, for delegations. Only the publisher writes here.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use flashdns_core::{Name, Zone};
use metadata_store::Version;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::{
    editor::ZoneName,
    metadata::{records::ZoneRecord, settings::Settings},
};

/// Maximum number of earlier versions kept for IXFR.
const HISTORY_MAX: usize = 256;
/// A lower history limit for a project's zone, since its quota does not cover earlier versions.
const PROJECT_HISTORY_MAX: usize = 8;
/// A restore raises a serial by at least this much. No IXFR spans such a gap.
pub(crate) const RESTORE_SERIAL_GAP: u32 = 100_000;

/// One version of a zone.
#[derive(Debug, Clone)]
pub(crate) struct ZoneVersion {
    pub(crate) record: ZoneRecord,
    pub(crate) version: Version,
    pub(crate) zone: Arc<Zone>,
    pub(crate) settings: Arc<Settings>,
}

/// A zone as this node serves it.
#[derive(Debug, Clone)]
pub(crate) struct ServedZone {
    /// Signed with the keys in its settings, if there are any.
    pub(crate) current: ZoneVersion,
    /// The zone before signing. `None` for an unsigned zone, or one from the checkpoint.
    pub(crate) unsigned: Option<Arc<Zone>>,
    /// Earlier versions by serial, newest first. They share most of their memory.
    history: Vec<(u32, Arc<Zone>)>,
}

impl ServedZone {
    pub(crate) fn new(
        current: ZoneVersion,
        unsigned: Option<Arc<Zone>>,
        previous: Option<&ServedZone>,
    ) -> ServedZone {
        let mut history = Vec::new();
        if let Some(previous) = previous.filter(|_| current.settings.tsig_keys.iter().any(|key| key.transfer))
        {
            let last = (previous.current.record.serial, Arc::clone(&previous.current.zone));
            let versions = if current.settings.owner.is_some() { PROJECT_HISTORY_MAX } else { HISTORY_MAX };
            history.extend(std::iter::once(&last).chain(&previous.history).take(versions).cloned());
            history.retain(|(serial, _)| {
                (1..RESTORE_SERIAL_GAP).contains(&current.record.serial.wrapping_sub(*serial))
            });
            // At most one more full copy of the zone stays in memory.
            let older_base =
                history.iter().map(|(_, zone)| zone).find(|zone| !zone.shares_base(&current.zone)).cloned();
            history.retain(|(_, zone)| {
                older_base.iter().chain([&current.zone]).any(|base| zone.shares_base(base))
            });
        }
        ServedZone { current, unsigned, history }
    }

    pub(crate) fn at_serial(&self, serial: u32) -> Option<Arc<Zone>> {
        self.history
            .iter()
            .find(|(entry_serial, _)| *entry_serial == serial)
            .map(|(_, zone)| Arc::clone(zone))
    }

    pub(crate) fn project(&self) -> Option<&str> {
        self.current.settings.owner.as_ref().map(|owner| owner.project.as_str())
    }

    pub(crate) fn name(&self) -> ZoneName {
        ZoneName { text: self.current.record.name.clone(), wire: self.current.zone.name().as_wire().to_vec() }
    }
}

/// The zones that were published since the last [`Directory::take_changes`].
#[derive(Debug, Default)]
pub(crate) struct ZoneChanges {
    /// Each name, and whether its zone was removed in between.
    pub(crate) names: BTreeMap<Name, bool>,
    /// All zones were loaded from the store again.
    pub(crate) is_relisted: bool,
    /// The number of changes since the process started.
    pub(crate) count: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Directory {
    zones: Arc<RwLock<HashMap<Name, Arc<ServedZone>>>>,
    changes: watch::Sender<ZoneChanges>,
}

impl Directory {
    pub(crate) fn get(&self, zone: &Name) -> Option<Arc<ServedZone>> {
        self.zones.read().get(zone).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<ServedZone>> {
        self.zones.read().values().cloned().collect()
    }

    pub(crate) fn set(&self, name: Name, zone: Option<Arc<ServedZone>>) {
        let is_removed = zone.is_none();
        match zone.filter(|zone| !zone.current.settings.is_empty()) {
            Some(zone) => self.zones.write().insert(name.clone(), zone),
            None => self.zones.write().remove(&name),
        };
        self.changes.send_modify(|changes| {
            *changes.names.entry(name).or_default() |= is_removed;
            changes.count += 1;
        });
    }

    pub(crate) fn record_relisting(&self) {
        self.changes.send_modify(|changes| {
            changes.is_relisted = true;
            changes.count += 1;
        });
    }

    pub(crate) fn change_count(&self) -> u64 {
        self.changes.borrow().count
    }

    /// Waits until there have been more than `count` changes.
    pub(crate) async fn changed_since(&self, count: u64) {
        // This directory holds a sender, so the channel cannot close.
        self.changes.subscribe().wait_for(|changes| changes.count > count).await.ok();
    }

    pub(crate) fn take_changes(&self) -> ZoneChanges {
        let mut taken = ZoneChanges::default();
        self.changes.send_if_modified(|changes| {
            taken.count = changes.count;
            std::mem::swap(changes, &mut taken);
            false
        });
        taken
    }
}
