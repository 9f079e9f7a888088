//! Reads the owners of names, and writes record sets for them.

mod challenges;
mod subzones;

use std::collections::{BTreeMap, BTreeSet};

use flashdns_core::Name;
use futures::future::try_join_all;
use metadata_store::{Entity, MetadataStore as _, Record, Scan, StoreError, Version, Write};
use photon_records::scan_all;

pub(crate) use self::subzones::InheritedName;
use super::{ATTEMPTS_MAX, EditError, Editor, Stored, ZoneName, back_off, new_commit};
use crate::{
    metadata::{
        decode, keys,
        records::{Id, RecordSetRecord, ZoneRecord},
    },
    owners::{NameOwner, Owners},
    plan::{self, Author, Precondition, Request, SetChange},
};

/// For more names, all owners of the zone are read in one scan.
const LOOKUPS_MAX: usize = 16;

/// A change that a service makes at one name.
#[derive(Debug)]
pub(crate) enum OwnedChange<'a> {
    /// Replaces the name's addresses by the owner's sets, which may be none.
    Addresses(&'a NameOwner),
    /// Like [`Self::Addresses`], and also replaces a user's CNAME record.
    Takeover(&'a NameOwner),
    /// Adds the owner's TXT records.
    AddChallenge(&'a NameOwner),
    /// Removes a challenge's TXT record, or all of them.
    RemoveChallenge(Option<&'a str>),
    /// Deletes the owned sets.
    Release,
}

/// The writes of one attempt.
#[derive(Debug, Default)]
struct Draft {
    /// By lowercase name and type. A set without data is deleted.
    sets: BTreeMap<(Name, String), RecordSetRecord>,
    /// The names whose owner changes. One without sets is deleted.
    owners: BTreeMap<Name, NameOwner>,
}

impl Draft {
    fn put(&mut self, name: &Name, set: RecordSetRecord) {
        self.sets.insert((name.clone(), set.rtype.clone()), set);
    }

    /// Deletes the sets among `current` that `owner` still owns, and the owner.
    fn release(&mut self, name: &Name, owner: &NameOwner, current: &[RecordSetRecord]) {
        for set in current {
            let owned = owner.owned_records(set);
            if !owned.is_empty() {
                let data = set.data.iter().filter(|record| !owned.contains(record)).cloned().collect();
                self.put(name, RecordSetRecord { data, ..set.clone() });
            }
        }
        self.owners.insert(name.clone(), NameOwner::default());
    }

    fn claim(&mut self, name: &Name, owner: NameOwner) {
        owner.sets.iter().for_each(|set| self.put(name, set.clone()));
        self.owners.insert(name.clone(), owner);
    }
}

impl Editor {
    /// The owners of the names under a key prefix, each with its key.
    pub(crate) async fn name_owners(&self, prefix: &str) -> Result<Vec<(String, NameOwner)>, EditError> {
        let entry = |record: &Record| Ok((record.key.clone(), decode(record)?));
        Ok(scan_all(&self.store, &Scan::under(prefix), entry).await?)
    }

    pub(crate) async fn name_owner(&self, zone: Id, name: &[u8]) -> Result<Option<NameOwner>, EditError> {
        let (owner, version) = self.read(&keys::name_owner(zone, name)).await?;
        Ok((version != Version::ABSENT).then_some(owner))
    }

    pub(crate) async fn all_owners(&self, zone: Id) -> Result<Owners, EditError> {
        let names = self.name_owners(&keys::name_owners(zone)).await?;
        let delegations = self.delegations(&keys::delegations(zone)).await?;
        Ok(Owners::new(names.into_iter().map(|(_, owner)| owner).collect(), delegations))
    }

    /// Reads the owners that concern the given names of the zone at `apex`.
    pub(crate) async fn owners_of(
        &self,
        zone: Id,
        apex: &[u8],
        names: Vec<Name>,
    ) -> Result<Owners, EditError> {
        if names.len() > LOOKUPS_MAX {
            return self.all_owners(zone).await;
        }
        let lineages = names.iter().flat_map(|name| std::iter::successors(Some(name.clone()), Name::parent));
        let subzones = lineages.filter(|name| name.as_wire().len() > apex.len());
        let subzones = subzones.map(|name| keys::delegation(zone, name.as_wire())).collect();
        let names = names.iter().map(|name| keys::name_owner(zone, name.as_wire())).collect();
        let (names, delegations) =
            futures::try_join!(self.read_existing(names), self.read_existing(subzones))?;
        Ok(Owners::new(names, delegations))
    }

    async fn read_existing<E: Entity>(&self, keys: BTreeSet<String>) -> Result<Vec<E>, StoreError> {
        let reads: Vec<_> = keys.iter().map(|key| self.store.get(key, Version::ABSENT)).collect();
        try_join_all(reads).await?.iter().flatten().map(decode).collect()
    }

    /// All sets at one name.
    async fn sets_at(&self, zone: &ZoneRecord, name: &Name) -> Result<Vec<RecordSetRecord>, EditError> {
        let rows = self.read_rows(keys::owner(zone.root, name.as_wire())).await?;
        Ok(rows.into_iter().map(|(_, row)| row.set).collect())
    }

    /// Changes the sets at a lowercase name and their owner in one commit. Returns the zone's version.
    pub(crate) async fn change_owned(
        &self,
        zone: &ZoneName,
        name: &Name,
        change: &OwnedChange<'_>,
        author: &Author,
    ) -> Result<Version, EditError> {
        let _guard = self.lock_zone(zone).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let stored = self.zone(zone).await?;
            let draft = self.draft(&stored.zone, name, change).await?;
            match self.commit_draft(zone, stored, draft, author).await {
                Err(EditError::Store(StoreError::Conflict(_))) => back_off(attempt).await,
                result => return result,
            }
        }
        Err(EditError::Contended { zone: zone.text.clone() })
    }

    async fn draft(
        &self,
        zone: &ZoneRecord,
        name: &Name,
        change: &OwnedChange<'_>,
    ) -> Result<Draft, EditError> {
        let previous = self.name_owner(zone.id, name.as_wire()).await?;
        let current = self.sets_at(zone, name).await?;
        let mut draft = Draft::default();
        if let Some(previous) = &previous {
            draft.release(name, previous, &current);
        }
        match change {
            OwnedChange::Release => {}
            OwnedChange::Addresses(owner) | OwnedChange::Takeover(owner) => {
                // An earlier release wrote addresses without an owner.
                let is_replaced = |set: &RecordSetRecord| match set.rtype.as_str() {
                    "A" | "AAAA" => true,
                    "CNAME" => matches!(change, OwnedChange::Takeover(_)),
                    _ => false,
                };
                for set in current.into_iter().filter(is_replaced) {
                    draft.put(name, RecordSetRecord { data: Vec::new(), ..set });
                }
                let mut owner = (*owner).clone();
                owner.is_confirmed |= previous.as_ref().is_some_and(|previous| previous.is_confirmed);
                let is_unchanged =
                    previous.as_ref().map_or(owner.sets.is_empty(), |previous| *previous == owner);
                draft.claim(name, owner);
                if is_unchanged {
                    draft.owners.clear();
                }
            }
            OwnedChange::AddChallenge(_) | OwnedChange::RemoveChallenge(_) => {
                draft = challenges::draft(name, previous, &current, change);
                self.copy_wildcards(zone, name, &mut draft).await?;
            }
        }
        Ok(draft)
    }

    async fn commit_draft(
        &self,
        name: &ZoneName,
        stored: Stored,
        draft: Draft,
        author: &Author,
    ) -> Result<Version, EditError> {
        let mut writes = Vec::new();
        for (name, owner) in &draft.owners {
            let key = keys::name_owner(stored.zone.id, name.as_wire());
            writes.push(if owner.sets.is_empty() { Write::Delete { key } } else { plan::put(key, owner)? });
        }
        let changes = draft.sets.into_iter().map(|((name, _), set)| SetChange {
            owner: name.as_wire().to_vec(),
            set,
            precondition: Precondition::None,
            keeps_ttl: false,
        });
        let changes = changes.collect();
        let request =
            Request { changes, soa: None, expected: Version::ABSENT, author: author.clone(), repeat: None };
        let names = request.changes.iter().map(|change| change.owner.as_slice()).collect();
        let basis = self.read_basis(name, stored, names).await?;
        if let Some(mut planned) = plan::plan(&basis, &request)? {
            planned.writes.extend(writes);
            return self.commit_plan(&basis, &request, planned).await;
        }
        if !writes.is_empty() {
            self.commit(new_commit(vec![plan::compare(name.key(), basis.version)], writes)).await?;
        }
        Ok(basis.version)
    }
}
