//! The state of one served zone: its record, its compiled form, and the record sets that failed to compile.
//!
//! A record set that the data plane rejects is skipped and named in the zone's condition. All others are
//! served, so one bad row never blocks the rest of a zone.

use std::{collections::BTreeMap, sync::Arc};

use flashdns_core::{Change, Name, RrSet, Zone, rtype, validate};
use metadata_store::Version;

use crate::{
    metadata::{
        keys,
        records::{Id, ZoneRecord},
        settings::Settings,
    },
    plan,
    served_zones::ZoneVersion,
    serving_status::ZoneStatus,
    text,
};

/// A zone record and its compiled form.
#[derive(Debug)]
pub(super) struct ZoneState {
    record: ZoneRecord,
    version: Version,
    /// `None` if the zone's name or SOA cannot be compiled.
    zone: Option<Arc<Zone>>,
    /// The reason why the latest zone record cannot be served.
    problem: Option<String>,
    /// Record sets that the data plane rejected, with the reason.
    rejected: BTreeMap<(Vec<u8>, u16), String>,
    merging: Option<PendingMerge>,
}

/// A merge that is running in the background.
#[derive(Debug)]
struct PendingMerge {
    /// The zone version being merged.
    source: Arc<Zone>,
    /// Changes applied since the merge started.
    later_changes: Vec<Change>,
}

impl ZoneState {
    /// Compiles the zone from its record and rows.
    pub(super) fn compile(record: ZoneRecord, version: Version, rows: Vec<RrSet>) -> ZoneState {
        let mut state = ZoneState {
            record,
            version,
            zone: None,
            problem: None,
            rejected: BTreeMap::new(),
            merging: None,
        };
        let rows: Vec<RrSet> = rows.into_iter().filter(|row| row.rtype != rtype::SOA).collect();
        if let Err(problem) = state.try_compile(rows) {
            state.fail(problem);
        }
        state
    }

    fn try_compile(&mut self, rows: Vec<RrSet>) -> Result<(), String> {
        let name = Name::parse(&self.record.name).map_err(|error| error.to_string())?;
        let soa = soa(&self.record)?;
        let sets = rows.iter().chain([&soa]).cloned();
        if let Ok(zone) = Zone::compile(name.clone(), sets) {
            self.zone = Some(Arc::new(zone));
            return Ok(());
        }
        let zone = Zone::compile(name, [soa]).map_err(|error| error.to_string())?;
        self.zone = Some(Arc::new(zone));
        self.change(rows.into_iter().map(Change::Put).collect());
        self.zone = self.zone.take().map(|zone| Arc::new(zone.merged()));
        Ok(())
    }

    /// Stores a new zone record of the same generation, and returns the SOA change to apply.
    pub(super) fn update(&mut self, record: ZoneRecord, version: Version) -> Option<Change> {
        let soa = soa(&record);
        self.record = record;
        self.version = version;
        self.problem = None;
        match soa {
            Ok(set) => Some(Change::Put(set)),
            Err(problem) => {
                self.fail(problem);
                None
            }
        }
    }

    /// Records why the latest zone record cannot be served.
    pub(super) fn fail(&mut self, problem: String) {
        self.problem = Some(problem);
    }

    /// Applies `changes`. Readers see them all at once.
    pub(super) fn change(&mut self, changes: Vec<Change>) {
        for change in &changes {
            self.rejected.remove(&(change.owner().to_lowercase().as_wire().to_vec(), change.rtype()));
        }
        if let Some(zone) = &self.zone {
            let next = apply(Arc::clone(zone), &changes, &mut self.rejected);
            self.zone = Some(next);
        }
        if let Some(merging) = &mut self.merging {
            merging.later_changes.extend(changes);
        }
    }

    /// Returns the zone to merge, if its overlay has grown large enough.
    pub(super) fn begin_merge(&mut self) -> Option<Arc<Zone>> {
        let zone = self.zone.as_ref()?;
        if zone.needs_merge() { self.force_merge() } else { None }
    }

    /// Returns the zone to merge, unless a merge is already running.
    pub(super) fn force_merge(&mut self) -> Option<Arc<Zone>> {
        let zone = self.zone.as_ref().filter(|_| self.merging.is_none())?;
        self.merging = Some(PendingMerge { source: Arc::clone(zone), later_changes: Vec::new() });
        Some(Arc::clone(zone))
    }

    /// Installs the result of merging `source`. Returns false if that merge is obsolete.
    pub(super) fn finish_merge(&mut self, source: &Arc<Zone>, merged: Zone) -> bool {
        let Some(merging) = self.merging.take_if(|merging| Arc::ptr_eq(&merging.source, source)) else {
            return false;
        };
        // Ignore rejections during the replay: they were recorded the first time, and some have been fixed
        // since.
        self.zone = Some(apply(Arc::new(merged), &merging.later_changes, &mut BTreeMap::new()));
        true
    }

    pub(super) fn root(&self) -> Id {
        self.record.root
    }

    pub(super) fn id(&self) -> Id {
        self.record.id
    }

    /// The key of the zone's record.
    pub(super) fn key(&self) -> String {
        Name::parse(&self.record.name).map(|name| keys::zone(name.as_wire())).unwrap_or_default()
    }

    /// The compiled zone with its settings.
    pub(super) fn snapshot(&self, settings: Arc<Settings>) -> Option<ZoneVersion> {
        Some(ZoneVersion {
            record: self.record.clone(),
            version: self.version,
            zone: self.zone.clone()?,
            settings,
        })
    }
}

/// Applies `changes` to `zone`. Invalid ones are found by bisection, skipped and added to `rejected`.
fn apply(zone: Arc<Zone>, changes: &[Change], rejected: &mut BTreeMap<(Vec<u8>, u16), String>) -> Arc<Zone> {
    match (zone.with_changes(changes), changes) {
        (Ok(zone), _) => Arc::new(zone),
        (Err(_), []) => zone,
        // If the delete is invalid, the set cannot have been added either.
        (Err(_), [Change::Delete { .. }]) => zone,
        (Err(error), [Change::Put(set)]) => {
            let key = (set.owner.to_lowercase().as_wire().to_vec(), set.rtype);
            rejected.insert(key, error.to_string());
            zone
        }
        (Err(_), changes) => {
            let (first, second) = changes.split_at(changes.len() / 2);
            apply(apply(zone, first, rejected), second, rejected)
        }
    }
}

/// Builds the SOA record set for the data plane.
fn soa(record: &ZoneRecord) -> Result<RrSet, String> {
    text::rrset(&plan::soa_set(record)).map_err(|error| error.to_string())
}

/// Builds a zone's status. `unreadable` holds the errors of its undecodable rows.
pub(super) fn status(state: &ZoneState, unreadable: Option<&BTreeMap<String, String>>) -> ZoneStatus {
    ZoneStatus {
        serial: state.zone.as_ref().map_or(0, |zone| zone.serial()),
        version: state.version,
        awaits_first_signing: false,
        signatures_expire_s: None,
        problem: problem(state, unreadable),
        lame: state.zone.as_ref().map(|zone| lame_servers(zone)).unwrap_or_default(),
    }
}

/// Describes the zone's first problem, with the number of affected record sets.
fn problem(state: &ZoneState, unreadable: Option<&BTreeMap<String, String>>) -> Option<String> {
    if let Some(problem) = &state.problem {
        return Some(problem.clone());
    }
    let unreadable = unreadable.into_iter().flatten().map(|(key, reason)| format!("{key}: {reason}"));
    let mut problems = unreadable.chain(state.rejected.values().cloned());
    let first = problems.next()?;
    Some(match problems.count() {
        0 => format!("a record set is not served: {first}"),
        more => format!("{} record sets are not served, the first: {first}", more + 1),
    })
}

/// Returns the in-zone name servers that have no address record, and so cannot be reached.
fn lame_servers(zone: &Zone) -> Vec<String> {
    validate::lame_name_servers(zone).iter().map(Name::to_string).collect()
}
