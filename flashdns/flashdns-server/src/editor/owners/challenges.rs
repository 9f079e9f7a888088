//! The records of ACME DNS-01 challenges.
//!
//! A record at `_acme-challenge.nas` makes `nas` exist, so a wildcard above no longer matches that name or those
//! below it (RFC 4592 §2.2.2). While a challenge is pending, `nas` and `*.nas` get copies of the wildcard's sets.

use std::collections::BTreeMap;

use flashdns_core::Name;
use metadata_store::{MetadataStore as _, Scan};

use super::{Draft, OwnedChange};
use crate::{
    editor::{EditError, Editor},
    metadata::{
        decode, keys,
        records::{RecordSetRecord, ZoneRecord},
    },
    owners::{NameOwner, Purpose},
};

/// More copies would not fit in one commit with their owners.
const COPIES_MAX: usize = 100;

/// The owners of challenges and copies, by name.
type Temporary = BTreeMap<Name, NameOwner>;

/// Adds or removes challenge records, and leaves the set's other records as they are.
pub(super) fn draft(
    name: &Name,
    previous: Option<NameOwner>,
    current: &[RecordSetRecord],
    change: &OwnedChange<'_>,
) -> Draft {
    let records = |owner: &NameOwner| owner.sets.first().map(|set| set.data.clone()).unwrap_or_default();
    let previous = previous.filter(|owner| owner.purpose == Purpose::Challenge);
    let mut owned = previous.as_ref().map(records).unwrap_or_default();
    let existing = current.iter().find(|set| set.rtype == "TXT");
    let (owner, removed, added) = match change {
        OwnedChange::AddChallenge(owner) => (Some((*owner).clone()), records(owner), records(owner)),
        OwnedChange::RemoveChallenge(Some(record)) => (previous, vec![(*record).to_owned()], Vec::new()),
        _ => (previous, owned.clone(), Vec::new()),
    };
    let mut draft = Draft::default();
    let Some(mut set) = existing.or_else(|| owner.as_ref()?.sets.first()).cloned() else { return draft };
    let mut data = existing.map(|set| set.data.clone()).unwrap_or_default();
    for records in [&mut data, &mut owned] {
        records.retain(|record| !removed.contains(record));
        records.extend(added.iter().cloned());
        records.sort_unstable();
    }
    draft.put(name, RecordSetRecord { data, ..set.clone() });
    if let Some(mut owner) = owner {
        set.data = owned;
        owner.sets = if set.data.is_empty() { Vec::new() } else { vec![set] };
        draft.owners.insert(name.clone(), owner);
    }
    draft
}

fn is_temporary(temporary: &Temporary, set: &RecordSetRecord) -> bool {
    let owner = Name::parse(&set.name).ok().and_then(|name| temporary.get(&name.to_lowercase()));
    owner.is_some_and(|owner| owner.owned_records(set).len() == set.data.len())
}

fn wildcard(name: &Name) -> Option<Name> {
    Name::parse_in("*", name).ok()
}

impl Editor {
    /// Recomputes the copies near a challenge that `draft` changes. Challenges share copies only if their names
    /// have the same label below the apex.
    pub(super) async fn copy_wildcards(
        &self,
        zone: &ZoneRecord,
        challenge: &Name,
        draft: &mut Draft,
    ) -> Result<(), EditError> {
        let Ok(apex) = Name::parse(&zone.name) else { return Ok(()) };
        let mut lineage = std::iter::successors(Some(challenge.clone()), Name::parent);
        let Some(branch) = lineage.find(|name| name.depth() == apex.depth() + 1) else { return Ok(()) };
        let mut temporary = Temporary::new();
        for (_, owner) in self.name_owners(&keys::name_owners(zone.id)).await? {
            let name = Name::parse(&owner.name).ok().filter(|name| name.is_within(&branch));
            temporary.extend(name.filter(|_| owner.purpose != Purpose::Addresses).map(|name| (name, owner)));
        }
        let mut pending = temporary.clone();
        pending.extend(draft.owners.clone());
        pending.retain(|_, owner| owner.purpose == Purpose::Challenge && !owner.sets.is_empty());
        for (name, owner) in temporary.iter().filter(|(_, owner)| owner.purpose == Purpose::WildcardCopy) {
            draft.release(name, owner, &self.sets_at(zone, name).await?);
        }
        let mut copy_count = 0;
        for (name, owner) in &pending {
            let (uncovered, sets) = self.uncovered_names(zone, &apex, name, &temporary).await?;
            copy_count += uncovered.len() * sets.len();
            for name in uncovered.iter().filter(|_| !sets.is_empty() && copy_count <= COPIES_MAX) {
                let mut copy = owner.clone();
                copy.name = name.to_string();
                copy.purpose = Purpose::WildcardCopy;
                copy.sets = sets
                    .iter()
                    .map(|set| RecordSetRecord { name: name.to_string(), ..set.clone() })
                    .collect();
                draft.claim(name, copy);
            }
        }
        Ok(())
    }

    /// Returns the names at which a challenge keeps a wildcard from matching, and that wildcard's sets.
    async fn uncovered_names(
        &self,
        zone: &ZoneRecord,
        apex: &Name,
        challenge: &Name,
        temporary: &Temporary,
    ) -> Result<(Vec<Name>, Vec<RecordSetRecord>), EditError> {
        let mut uncovered = Vec::new();
        for name in std::iter::successors(challenge.parent(), Name::parent) {
            if name.depth() > apex.depth() && !self.exists_permanently(zone, &name, temporary).await? {
                uncovered.extend(wildcard(&name));
                uncovered.push(name);
                continue;
            }
            let Some(source) = wildcard(&name).filter(|_| !uncovered.is_empty()) else { break };
            let mut sets = self.sets_at(zone, &source).await?;
            sets.retain(|set| !is_temporary(temporary, set) && !matches!(&*set.rtype, "NS" | "DS" | "DNAME"));
            return Ok((uncovered, sets));
        }
        Ok(Default::default())
    }

    /// Whether a name would exist without the challenges and their copies.
    async fn exists_permanently(
        &self,
        zone: &ZoneRecord,
        name: &Name,
        temporary: &Temporary,
    ) -> Result<bool, EditError> {
        let limit = temporary.values().map(|owner| owner.sets.len()).sum::<usize>() + 1;
        let rows = self.rows_within(zone, name, limit).await?;
        Ok(rows.iter().any(|set| !is_temporary(temporary, set)))
    }

    /// Reads up to `limit` sets at a name, and as many below it.
    pub(crate) async fn rows_within(
        &self,
        zone: &ZoneRecord,
        name: &Name,
        limit: usize,
    ) -> Result<Vec<RecordSetRecord>, EditError> {
        let at_name = keys::owner(zone.root, name.as_wire());
        let path = at_name.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let rows = Scan::under(keys::rows(zone.root));
        let below = Scan { begins: format!("{path}."), limit, ..rows };
        let mut sets = Vec::new();
        for scan in [Scan { limit, ..Scan::under(at_name.as_str()) }, below] {
            for record in self.store.page(&scan, None).await?.records {
                sets.push(decode(&record)?);
            }
        }
        Ok(sets)
    }
}
