//! The record sets that an import does not own: other services' names, maintained delegations, and the keys
//! of another provider that were added for a move.

use std::collections::{BTreeMap, BTreeSet};

use flashdns_core::Name;
use futures::{StreamExt as _, TryStreamExt as _};

use super::ZoneFile;
use crate::{
    editor::{EditError, Editor, ZoneName},
    metadata::{
        delegations::{MaintainedSet, has_same_data},
        keys,
        records::{OWNERS, OwnedNamesRecord, RecordSetRecord, ZoneRecord},
    },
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
}

/// Why a set may outlive an import.
#[derive(Debug)]
enum Claim {
    /// An address record of this service.
    Service(&'static str),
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
    for service in OWNERS {
        let (owned, _) = editor.read::<OwnedNamesRecord>(&keys::owned(service)).await?;
        let names = owned.names.iter().filter_map(|name| Name::parse(name).ok());
        for name in names.filter(|name| name.is_within(apex)) {
            claims
                .extend(["A", "AAAA"].map(|rtype| (name.clone(), rtype.to_owned(), Claim::Service(service))));
        }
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
        let owner = match claim {
            Claim::Service(service) if live.contains(name) => *service,
            Claim::Delegation(entry) if entry.is_adopted && file_set.is_some() => continue,
            Claim::Delegation(entry) if set.as_ref().is_some_and(|set| entry.covers(set)) => "flashdns",
            Claim::NoDs if set.is_none() => "flashdns",
            Claim::AddedKeys if file_set.is_none() => "flashdns",
            _ => continue,
        };
        let is_redirected = has(name, "CNAME")
            || (matches!(rtype.as_str(), "NS" | "DS") && has(name, "DNAME"))
            || std::iter::successors(name.parent(), Name::parent).any(|ancestor| has(&ancestor, "DNAME"));
        if is_redirected {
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
