//! The served zones that have settings, for transfers, updates, NOTIFY and key rollover. Only the publisher
//! writes here.

use std::{collections::HashMap, sync::Arc};

use flashdns_core::{Name, Zone};
use metadata_store::Version;
use parking_lot::RwLock;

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

#[derive(Debug, Clone, Default)]
pub(crate) struct Directory(Arc<RwLock<HashMap<Name, Arc<ServedZone>>>>);

impl Directory {
    pub(crate) fn get(&self, zone: &Name) -> Option<Arc<ServedZone>> {
        self.0.read().get(zone).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<ServedZone>> {
        self.0.read().values().cloned().collect()
    }

    pub(crate) fn set(&self, name: Name, zone: Option<Arc<ServedZone>>) {
        let mut zones = self.0.write();
        match zone.filter(|zone| !zone.current.settings.is_empty()) {
            Some(zone) => zones.insert(name, zone),
            None => zones.remove(&name),
        };
    }
}
