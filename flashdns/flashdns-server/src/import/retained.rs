//! The record sets that an import does not own: other services' names and challenges, maintained delegations,
//! and the keys of another provider that were added for a move.

use std::collections::{BTreeMap, BTreeSet};

use flashdns_core::Name;
use futures::{StreamExt as _, TryStreamExt as _};

use super::ZoneFile;
use crate::{
    editor::{EditError, Editor, InheritedName, ZoneName},
    metadata::{
        delegations::{MaintainedSet, has_same_data},
        keys,
        records::{OWNERS, OwnedNamesRecord, RecordSetRecord, ZoneRecord},
    },
    owners::{NameOwner, Purpose},
};

const READ_CONCURRENCY: usize = 16;
const NOTES_MAX: usize = 20;

/// An owner in lowercase wire form, and a type.
pub(super) type SetKey = (Vec<u8>, String);

/// How the zone after an import differs from the file.
#[derive(Debug, Default)]
pub(super) struct Retained {
    /// The sets that replace the file's. `None` leaves the file's set out.
    pub(super) overrides: BTreeMap<SetKey, Option<RecordSetRecord>>,
    pub(super) notes: Vec<String>,
    /// The managed names that a new zone takes over from its parent. Their sets are among `overrides`.
    pub(super) inherited: Vec<InheritedName>,
}

impl Retained {
    /// Adds the owned records of the zone's `set` to the file's.
    fn keep_records(
        &mut self,
        name: &Name,
        owner: &NameOwner,
        mut set: RecordSetRecord,
        file_set: Option<&RecordSetRecord>,
    ) {
        let owned = owner.owned_records(&set);
        if owned.is_empty() {
            return;
        }
        let records: BTreeSet<&String> = file_set.iter().flat_map(|set| &set.data).chain(owned).collect();
        set.data = records.into_iter().cloned().collect();
        self.overrides.insert((name.as_wire().to_vec(), set.rtype.clone()), Some(set));
    }
}

/// Why a set may outlive an import.
#[derive(Debug)]
enum Claim {
    /// An address record of this owner.
    Addresses(String),
    /// The records of a challenge, or a wildcard's copy for one.
    Temporary(Box<NameOwner>),
    Delegation(MaintainedSet),
    /// The absent DS of a maintained delegation. An old file must not bring one back.
    NoDs,
    /// Kept unless the file has such a set.
    AddedKeys,
}

type Claims = Vec<(Name, String, Claim)>;

async fn claims(editor: &Editor, apex: &Name, zone: &ZoneRecord) -> Result<Claims, EditError> {
    let mut claims = Claims::new();
    for rtype in ["DNSKEY", "CDS", "CDNSKEY"] {
        claims.push((apex.clone(), rtype.to_owned(), Claim::AddedKeys));
    }
    // A node of an earlier release lists a name without storing its owner.
    let mut addresses = BTreeMap::new();
    for service in OWNERS {
        let (owned, _) = editor.read::<OwnedNamesRecord>(&keys::owned(service)).await?;
        let names = owned.names.iter().filter_map(|name| Name::parse(name).ok());
        addresses.extend(names.filter(|name| name.is_within(apex)).map(|name| (name, service.to_owned())));
    }
    for (_, owner) in editor.name_owners(&keys::name_owners(zone.id)).await? {
        let Ok(name) = Name::parse(&owner.name) else { continue };
        // An alias cannot stand beside the file's records, so it yields to them as a wildcard's copy does.
        if owner.purpose == Purpose::Addresses && owner.sets.iter().all(|set| set.rtype != "CNAME") {
            addresses.insert(name, owner.holder.to_string());
            continue;
        }
        let claim = || Claim::Temporary(Box::new(owner.clone()));
        claims.extend(owner.sets.iter().map(|set| (name.clone(), set.rtype.clone(), claim())));
    }
    for (name, owner) in addresses {
        let claim = || Claim::Addresses(owner.clone());
        claims.extend(["A", "AAAA"].map(|rtype| (name.clone(), rtype.to_owned(), claim())));
    }
    for delegation in editor.delegations(&keys::delegations(zone.id)).await? {
        let has = |rtype| delegation.sets.iter().any(|entry| entry.set.rtype == rtype);
        if has("NS") && !has("DS") {
            claims.extend(Name::parse(&delegation.child).map(|name| (name, "DS".to_owned(), Claim::NoDs)));
        }
        for entry in delegation.sets {
            if let Ok(name) = Name::parse(&entry.set.name) {
                claims.push((name.to_lowercase(), entry.set.rtype.clone(), Claim::Delegation(entry)));
            }
        }
    }
    Ok(claims)
}

/// Reads the sets to retain. The cutover compares the zone's record, which detects later changes of them.
pub(super) async fn read(
    editor: &Editor,
    name: &ZoneName,
    zone: &ZoneRecord,
    file: &ZoneFile,
) -> Result<Retained, EditError> {
    let Ok(apex) = Name::from_wire(&name.wire) else { return Ok(Retained::default()) };
    let claims = claims(editor, &apex, zone).await?;
    let read = |index: usize| editor.record_set(zone.root, claims[index].0.as_wire(), &claims[index].1);
    let current: Vec<_> =
        futures::stream::iter(0..claims.len()).map(read).buffered(READ_CONCURRENCY).try_collect().await?;
    Ok(merge(file, &claims, current))
}

/// Reads the parent's managed names for a new zone. A name that the file redirects is left to the file.
pub(super) async fn inherit(
    editor: &Editor,
    name: &ZoneName,
    file: &ZoneFile,
) -> Result<Retained, EditError> {
    let mut inherited = editor.inherited_names(name).await?;
    inherited.retain(|entry| {
        let is_alias = entry.owner.sets.iter().any(|set| set.rtype == "CNAME");
        !file.sets.iter().any(|(owner, set)| match set.rtype.as_str() {
            "DNAME" => entry.name.as_wire().ends_with(owner),
            "A" | "AAAA" | "CNAME" => owner == entry.name.as_wire(),
            _ => is_alias && owner == entry.name.as_wire(),
        })
    });
    let mut overrides = BTreeMap::new();
    for entry in &inherited {
        for set in &entry.owner.sets {
            overrides.insert((entry.name.as_wire().to_vec(), set.rtype.clone()), Some(set.clone()));
        }
    }
    Ok(Retained { overrides, notes: Vec::new(), inherited })
}

/// `current` holds the zone's set for each claim.
fn merge(file: &ZoneFile, claims: &Claims, current: Vec<Option<RecordSetRecord>>) -> Retained {
    let owners: BTreeSet<&[u8]> = claims.iter().map(|(name, ..)| name.as_wire()).collect();
    let relevant =
        file.sets.iter().filter(|(owner, set)| set.rtype == "DNAME" || owners.contains(&owner[..]));
    let in_file: BTreeMap<_, _> = relevant.map(|(owner, set)| ((&owner[..], &set.rtype[..]), set)).collect();
    let has = |name: &Name, rtype: &str| in_file.contains_key(&(name.as_wire(), rtype));
    let live: BTreeSet<&Name> =
        claims.iter().zip(&current).filter(|(_, set)| set.is_some()).map(|((name, ..), _)| name).collect();
    let mut retained = Retained::default();
    for ((name, rtype, claim), set) in claims.iter().zip(current) {
        let file_set = in_file.get(&(name.as_wire(), rtype.as_str())).copied();
        let aliases = || {
            let dnames =
                std::iter::successors(name.parent(), Name::parent).map(|ancestor| (ancestor, "DNAME"));
            dnames.chain([(name.clone(), "CNAME")]).filter(|(name, rtype)| has(name, rtype))
        };
        let owner = match claim {
            Claim::Temporary(owner) => {
                let is_replaced = match owner.purpose {
                    Purpose::Challenge => false,
                    _ => in_file.keys().any(|(owner, _)| *owner == name.as_wire()),
                };
                if let Some(set) = set.filter(|_| !is_replaced && aliases().next().is_none()) {
                    retained.keep_records(name, owner, set, file_set);
                }
                continue;
            }
            Claim::Addresses(owner) if live.contains(name) => {
                for (alias, rtype) in aliases() {
                    if retained.overrides.insert((alias.as_wire().to_vec(), rtype.to_owned()), None).is_none()
                    {
                        retained
                            .notes
                            .push(format!("{alias} {rtype}: was skipped, as {name} is managed by {owner}"));
                    }
                }
                owner.as_str()
            }
            Claim::Delegation(entry) if entry.is_adopted && file_set.is_some() => continue,
            Claim::Delegation(entry) if set.as_ref().is_some_and(|set| entry.covers(set)) => "flashdns",
            Claim::NoDs if set.is_none() => "flashdns",
            Claim::AddedKeys if file_set.is_none() => "flashdns",
            _ => continue,
        };
        let is_redirected =
            aliases().next().is_some() || (matches!(rtype.as_str(), "NS" | "DS") && has(name, "DNAME"));
        if is_redirected && !matches!(claim, Claim::Addresses(_)) {
            let note = format!("{name} {rtype}: is managed by {owner}, but the file's alias replaces it");
            retained.notes.extend(set.map(|_| note));
            continue;
        }
        if file_set.is_some_and(|file_set| set.as_ref().is_none_or(|set| !has_same_data(set, file_set))) {
            retained
                .notes
                .push(format!("{name} {rtype}: is managed by {owner}; the file's records were skipped"));
        }
        if set.as_ref() != file_set {
            retained.overrides.insert((name.as_wire().to_vec(), rtype.clone()), set);
        }
    }
    retained.notes.truncate(NOTES_MAX);
    retained
}
