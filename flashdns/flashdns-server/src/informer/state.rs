//! The informer's state machine, which builds the catalog from records without I/O, clocks or locks.
//!
//! Rows can exist before their zone (an import writes them first) and after it (the sweeper deletes them
//! later). Rows of a generation that no zone references are staged but not served, so they all go live in the
//! revision that references them. An undecodable record only changes the zone's condition; the zone keeps its
//! previous data.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use flashdns_core::{Change, Name, RrSet, Zone};
use metadata_store::{Event, Record, Revision, Version};
use photon_runtime::errors::chain;

use super::serving::{self, ZoneState};
use crate::{
    checkpoint::{Checkpoint, SavedZone},
    metadata::{
        decode_value, keys,
        records::{Id, RecordSetRecord, ZoneRecord},
        settings::Settings,
    },
    served_zones::ZoneVersion,
    serving_status::ZoneStatus,
    text,
};

/// A revision with at least this many events and newly live rows takes too long to apply on an async worker
/// thread.
const HEAVY_ROWS: usize = 2000;

/// Parsed record sets by row key.
type Rows = BTreeMap<String, RrSet>;

/// Changes of record sets by the key of the zone that serves them.
type Changes = BTreeMap<String, Vec<Change>>;

/// Everything that the catalog is computed from.
#[derive(Debug, Default)]
pub(crate) struct State {
    version: Version,
    zones: BTreeMap<String, ZoneState>,
    /// Zone key by the generation that it serves.
    live: BTreeMap<Id, String>,
    /// Rows of generations that no zone references.
    staged: BTreeMap<Id, Rows>,
    /// Decoding errors by generation and row key.
    unreadable: BTreeMap<Id, BTreeMap<String, String>>,
    /// Settings, or their decoding error, by key.
    settings: BTreeMap<String, Result<Arc<Settings>, String>>,
}

/// An incomplete listing. Zones are compiled only when it is complete, since a partial listing must not be
/// served.
#[derive(Debug, Default)]
pub(crate) struct Loading {
    state: State,
    zones: Vec<Record>,
}

/// A background job that merges a zone's overlay into its base.
#[derive(Debug)]
pub(crate) struct Merge {
    key: String,
    zone: Arc<Zone>,
}

/// The result of a [`Merge`], to be passed to [`State::finish_merge`].
#[derive(Debug)]
pub(crate) struct Merged {
    key: String,
    source: Arc<Zone>,
    zone: Zone,
}

/// The new status of each zone that a revision changed, by key. `None` means that the zone was deleted.
pub(crate) type ZoneUpdates = Vec<(String, Option<ZoneStatus>)>;

impl Merge {
    /// Merges the zone. The cost is proportional to its size.
    pub(crate) fn run(self) -> Merged {
        let zone = self.zone.merged();
        Merged { key: self.key, source: self.zone, zone }
    }
}

impl Loading {
    /// Adds one record of the listing.
    pub(crate) fn add(&mut self, record: Record) {
        if record.key.starts_with(keys::ZONES) {
            self.zones.push(record);
        } else if record.key.starts_with(keys::SETTINGS) {
            self.state.put_settings(&record.key, Some(&record.value));
        } else if record.key.starts_with(keys::RECORD_SETS) {
            let change = self.state.apply_row(&record.key, Some(&record.value));
            debug_assert!(change.is_none(), "no generation is live before the list is complete");
        }
    }

    /// Compiles the completed listing into the state at `version`.
    pub(crate) fn finish(self, version: Version) -> State {
        let Loading { mut state, zones } = self;
        for record in zones {
            state.put_zone(&record.key, &record.value, record.version, &mut Changes::new());
        }
        state.version = version;

        state
    }
}

impl State {
    /// Rebuilds the state from a checkpoint.
    pub(crate) fn restore(checkpoint: Checkpoint) -> State {
        let mut state = State { version: checkpoint.revision, ..State::default() };
        for SavedZone { record, version, sets, settings } in checkpoint.zones {
            state.settings.insert(keys::settings(record.id), Ok(Arc::new(settings)));
            let rows = sets.into_iter().filter_map(|set| set.into_rrset().ok()).collect();
            let zone = ZoneState::compile(record, version, rows);
            state.zones.insert(zone.key(), zone);
        }

        state
    }

    /// The store revision that the state reflects.
    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// A compiled zone. `None` also if its settings cannot be read, because it might have to be signed.
    pub(crate) fn zone(&self, key: &str) -> Option<ZoneVersion> {
        let zone = self.zones.get(key)?;
        let settings = self.settings.get(&keys::settings(zone.id())).cloned().transpose().ok()?;
        zone.snapshot(settings.unwrap_or_default())
    }

    /// Settings change only together with their zone's record, which is what marks the zone as touched.
    fn put_settings(&mut self, key: &str, value: Option<&[u8]>) {
        let decode =
            |value| decode_value(key, value).map(Arc::new).map_err(|error| chain(&error).to_string());
        match value {
            Some(value) => self.settings.insert(key.to_owned(), decode(value)),
            None => self.settings.remove(key),
        };
    }

    /// The status of every zone.
    pub(crate) fn statuses(&self) -> ZoneUpdates {
        self.statuses_of(self.zones.keys().cloned())
    }

    /// Whether applying this revision takes long.
    pub(crate) fn is_heavy(&self, revision: &Revision) -> bool {
        let activated_rows = |Event { key, value, .. }: &Event| {
            let value = value.as_ref().filter(|_| key.starts_with(keys::ZONES));
            let zone = value.and_then(|value| decode_value::<ZoneRecord>(key, value).ok());
            zone.and_then(|zone| self.staged.get(&zone.root)).map_or(0, BTreeMap::len)
        };
        revision.events.iter().map(|event| 1 + activated_rows(event)).sum::<usize>() >= HEAVY_ROWS
    }

    /// Applies one revision atomically.
    pub(crate) fn apply(&mut self, revision: &Revision) -> ZoneUpdates {
        let mut changes = Changes::new();
        let events_under = |prefix| revision.events.iter().filter(move |event| event.key.starts_with(prefix));
        for Event { key, value, .. } in events_under(keys::RECORD_SETS) {
            if let Some((zone, change)) = self.apply_row(key, value.as_deref()) {
                changes.entry(zone).or_default().extend(change);
            }
        }
        for Event { key, value, .. } in events_under(keys::SETTINGS) {
            self.put_settings(key, value.as_deref());
        }
        let mut touched = BTreeSet::new();
        for Event { key, value, .. } in events_under(keys::ZONES) {
            touched.insert(key.clone());
            match value {
                Some(value) => self.put_zone(key, value, revision.version, &mut changes),
                None => self.drop_zone(key, &mut changes),
            }
        }
        for (key, changes) in changes {
            if let Some(zone) = self.zones.get_mut(&key) {
                zone.change(changes);
            }
            touched.insert(key);
        }
        self.version = revision.version;
        self.statuses_of(touched)
    }

    /// Returns merge jobs for the touched zones whose overlay is large. A zone has at most one job at a time.
    pub(crate) fn begin_merges(&mut self, touched: &ZoneUpdates) -> Vec<Merge> {
        let mut merges = Vec::new();
        for (key, _) in touched {
            let zone = self.zones.get_mut(key).and_then(ZoneState::begin_merge);
            merges.extend(zone.map(|zone| Merge { key: key.clone(), zone }));
        }
        merges
    }

    /// Installs a merged zone, replaying the changes made during the merge.
    pub(crate) fn finish_merge(&mut self, merged: Merged) -> ZoneUpdates {
        let Merged { key, source, zone } = merged;
        let is_current = self.zones.get_mut(&key).is_some_and(|state| state.finish_merge(&source, zone));
        self.statuses_of(is_current.then_some(key))
    }

    /// Processes a row event. For a live generation, returns the zone's key and the change; otherwise stages
    /// the row.
    fn apply_row(&mut self, key: &str, value: Option<&[u8]>) -> Option<(String, Option<Change>)> {
        let Some(keys::RowKey { root, owner, mnemonic }) = keys::parse_row(key) else {
            tracing::warn!(key, "skipping an invalid record set key");
            return None;
        };
        let change = row_to_change(key, &owner, mnemonic, value);
        let unreadable = self.unreadable.entry(root).or_default();
        match &change {
            Ok(_) => unreadable.remove(key),
            Err(reason) => unreadable.insert(key.to_owned(), reason.clone()),
        };
        if unreadable.is_empty() {
            self.unreadable.remove(&root);
        }
        if let Some(zone) = self.live.get(&root) {
            return Some((zone.clone(), change.ok()));
        }
        self.stage(root, key, change.ok());
        None
    }

    fn stage(&mut self, root: Id, key: &str, change: Option<Change>) {
        let rows = self.staged.entry(root).or_default();
        match change {
            Some(Change::Put(set)) => drop(rows.insert(key.to_owned(), set)),
            Some(Change::Delete { .. }) => drop(rows.remove(key)),
            None => (),
        }
        if rows.is_empty() {
            self.staged.remove(&root);
        }
    }

    fn put_zone(&mut self, key: &str, value: &[u8], version: Version, changes: &mut Changes) {
        let zone = match read_zone(key, value) {
            Ok(zone) => zone,
            Err(reason) => return self.unreadable_zone(key, &reason),
        };
        if let Some(existing) = self.zones.get_mut(key).filter(|existing| existing.root() == zone.root) {
            let soa = existing.update(zone, version);
            changes.entry(key.to_owned()).or_default().extend(soa);
            return;
        }
        self.drop_zone(key, changes);
        let rows = self.staged.remove(&zone.root).unwrap_or_default();
        self.live.insert(zone.root, key.to_owned());
        self.zones.insert(key.to_owned(), ZoneState::compile(zone, version, rows.into_values().collect()));
    }

    fn unreadable_zone(&mut self, key: &str, reason: &str) {
        tracing::warn!(key, why = reason, "could not read the zone; serving its previous version");
        if let Some(zone) = self.zones.get_mut(key) {
            zone.fail(format!("the zone's record cannot be read: {reason}"));
        }
    }

    fn drop_zone(&mut self, key: &str, changes: &mut Changes) {
        changes.remove(key);
        if let Some(zone) = self.zones.remove(key) {
            self.live.remove(&zone.root());
            self.unreadable.remove(&zone.root());
        }
    }

    fn statuses_of(&self, keys: impl IntoIterator<Item = String>) -> ZoneUpdates {
        keys.into_iter().map(|key| (key.clone(), self.status(&key))).collect()
    }

    fn status(&self, key: &str) -> Option<ZoneStatus> {
        let zone = self.zones.get(key)?;
        let unreadable = self.unreadable.get(&zone.root());
        let mut status = serving::status(zone, unreadable);
        if let Some(Err(error)) = self.settings.get(&keys::settings(zone.id())) {
            status.problem = Some(format!("could not read the zone's settings: {error}"));
        }
        Some(status)
    }
}

fn read_zone(key: &str, value: &[u8]) -> Result<ZoneRecord, String> {
    let zone: ZoneRecord = decode_value(key, value).map_err(|error| chain(&error).to_string())?;
    let name = Name::parse(&zone.name).map_err(|error| error.to_string())?;
    if keys::zone(name.as_wire()) != key {
        return Err(format!("holds zone {}, which belongs under another key", zone.name));
    }
    Ok(zone)
}

/// Converts a row event to a zone change, or returns why the row cannot be served.
fn row_to_change(key: &str, owner: &[u8], mnemonic: &str, value: Option<&[u8]>) -> Result<Change, String> {
    let Some(value) = value else {
        let owner = Name::from_wire(owner).map_err(|error| error.to_string())?;
        let rtype = text::type_number(mnemonic).map_err(|error| error.to_string())?;
        return Ok(Change::Delete { owner, rtype });
    };
    let record: RecordSetRecord = decode_value(key, value).map_err(|error| chain(&error).to_string())?;
    let set = text::rrset(&record).map_err(|error| error.to_string())?;
    if !set.owner.as_wire().eq_ignore_ascii_case(owner) || record.rtype != mnemonic {
        return Err(format!("holds {} {}, which belongs under another key", record.name, record.rtype));
    }
    Ok(Change::Put(set))
}

#[cfg(test)]
mod tests;
