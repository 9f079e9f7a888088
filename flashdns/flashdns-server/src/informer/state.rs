//! The informer's state machine, which builds the catalog from records without I/O, clocks or locks.
//!
//! Rows may come before the zone that they belong to (an import writes them first) or after it was gone (the
//! sweeper deletes them): rows of a generation that no zone names are only kept, not served, so what is served
//! changes in the one revision that names them. A record that cannot be read changes nothing but the zone's
//! condition; the zone keeps what it had.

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
    directory::ZoneVersion,
    metadata::{
        decode_value, keys,
        records::{Id, RecordSetRecord, ZoneRecord},
        settings::Settings,
    },
    serving_status::ZoneStatus,
    text,
};

/// Events, or rows of a generation that becomes live, from which a revision is too long for a task that others
/// share a thread with.
const HEAVY_ROWS: usize = 2000;

/// Rows by key, as the data plane wants them.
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
    /// Rows of generations that no zone names.
    staged: BTreeMap<Id, Rows>,
    /// Why rows cannot be read, by key.
    unreadable: BTreeMap<Id, BTreeMap<String, String>>,
    /// Settings by key, or why they cannot be read.
    settings: BTreeMap<String, Result<Arc<Settings>, String>>,
}

/// A list that is not complete yet. Nothing is compiled before it is, since no half of it may be served.
#[derive(Debug, Default)]
pub(crate) struct Loading {
    state: State,
    zones: Vec<Record>,
}

/// A zone to be merged elsewhere: its overlay has grown.
#[derive(Debug)]
pub(crate) struct Merge {
    key: String,
    zone: Arc<Zone>,
}

/// A zone as it was merged, to be handed back with [`State::finish_merge`].
#[derive(Debug)]
pub(crate) struct Merged {
    key: String,
    from: Arc<Zone>,
    zone: Zone,
}

/// What became of the zones that a revision touched; `None`: gone.
pub(crate) type Touched = Vec<(String, Option<ZoneStatus>)>;

impl Merge {
    /// Does the work, which is as long as the zone is large.
    pub(crate) fn run(self) -> Merged {
        let zone = self.zone.merged();
        Merged { key: self.key, from: self.zone, zone }
    }
}

impl Loading {
    /// Takes one record of the list.
    pub(crate) fn add(&mut self, record: Record) {
        if record.key.starts_with(keys::ZONES) {
            self.zones.push(record);
        } else if record.key.starts_with(keys::SETTINGS) {
            self.state.put_settings(&record.key, Some(&record.value));
        } else if record.key.starts_with(keys::RECORD_SETS) {
            let change = self.state.row(&record.key, Some(&record.value));
            debug_assert!(change.is_none(), "no generation is live before the list is complete");
        }
    }

    /// The complete list, which is of `version`, as the state to go on from.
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
    /// What a checkpoint was made of.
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

    /// The revision that this is of.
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
    pub(crate) fn statuses(&self) -> Touched {
        self.statuses_of(self.zones.keys().cloned())
    }

    /// Whether applying this revision takes long.
    pub(crate) fn is_heavy(&self, revision: &Revision) -> bool {
        let adopted = |Event { key, value, .. }: &Event| {
            let value = value.as_ref().filter(|_| key.starts_with(keys::ZONES));
            let zone = value.and_then(|value| decode_value::<ZoneRecord>(key, value).ok());
            zone.and_then(|zone| self.staged.get(&zone.root)).map_or(0, BTreeMap::len)
        };
        revision.events.iter().map(|event| 1 + adopted(event)).sum::<usize>() >= HEAVY_ROWS
    }

    /// Takes over one revision, whole.
    pub(crate) fn apply(&mut self, revision: &Revision) -> Touched {
        let mut changes = Changes::new();
        let under = |prefix| revision.events.iter().filter(move |event| event.key.starts_with(prefix));
        for Event { key, value, .. } in under(keys::RECORD_SETS) {
            if let Some((zone, change)) = self.row(key, value.as_deref()) {
                changes.entry(zone).or_default().extend(change);
            }
        }
        for Event { key, value, .. } in under(keys::SETTINGS) {
            self.put_settings(key, value.as_deref());
        }
        let mut touched = BTreeSet::new();
        for Event { key, value, .. } in under(keys::ZONES) {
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

    /// Zones whose overlay has grown so much that they should be merged. Each is handed out once, until it is
    /// handed back.
    pub(crate) fn begin_merges(&mut self, touched: &Touched) -> Vec<Merge> {
        let mut merges = Vec::new();
        for (key, _) in touched {
            let zone = self.zones.get_mut(key).and_then(ZoneState::begin_merge);
            merges.extend(zone.map(|zone| Merge { key: key.clone(), zone }));
        }
        merges
    }

    /// Takes a merged zone back, with what changed meanwhile put over it.
    pub(crate) fn finish_merge(&mut self, merged: Merged) -> Touched {
        let Merged { key, from, zone } = merged;
        let is_current = self.zones.get_mut(&key).is_some_and(|state| state.finish_merge(&from, zone));
        self.statuses_of(is_current.then_some(key))
    }

    /// Notes one row; the change that it is for the zone which serves it, if one does.
    fn row(&mut self, key: &str, value: Option<&[u8]>) -> Option<(String, Option<Change>)> {
        let Some(keys::RowKey { root, owner, mnemonic }) = keys::parse_row(key) else {
            tracing::warn!(key, "skipping an invalid record set key");
            return None;
        };
        let change = change_of(key, &owner, mnemonic, value);
        let unreadable = self.unreadable.entry(root).or_default();
        match &change {
            Ok(_) => unreadable.remove(key),
            Err(why) => unreadable.insert(key.to_owned(), why.clone()),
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
            Err(why) => return self.unreadable_zone(key, &why),
        };
        if let Some(known) = self.zones.get_mut(key).filter(|known| known.root() == zone.root) {
            let soa = known.update(zone, version);
            changes.entry(key.to_owned()).or_default().extend(soa);
            return;
        }
        self.drop_zone(key, changes);
        let rows = self.staged.remove(&zone.root).unwrap_or_default();
        self.live.insert(zone.root, key.to_owned());
        self.zones.insert(key.to_owned(), ZoneState::compile(zone, version, rows.into_values().collect()));
    }

    fn unreadable_zone(&mut self, key: &str, why: &str) {
        tracing::warn!(key, why, "could not read the zone; serving its previous version");
        if let Some(zone) = self.zones.get_mut(key) {
            zone.fail(format!("the zone's record cannot be read: {why}"));
        }
    }

    fn drop_zone(&mut self, key: &str, changes: &mut Changes) {
        changes.remove(key);
        if let Some(zone) = self.zones.remove(key) {
            self.live.remove(&zone.root());
            self.unreadable.remove(&zone.root());
        }
    }

    fn statuses_of(&self, keys: impl IntoIterator<Item = String>) -> Touched {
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

/// The change that a row is, or why it cannot be served.
fn change_of(key: &str, owner: &[u8], mnemonic: &str, value: Option<&[u8]>) -> Result<Change, String> {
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
