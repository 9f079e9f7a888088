//! Computes the commit for a zone change. The module is pure: time and store contents are arguments.
//!
//! A plan is one atomic commit. It has compares on the records that were read, and writes the changed rows,
//! the zone record with its next serial, the change log entry and the response for idempotent retries. Every
//! change compares and writes the zone record, so two changes planned from the same state cannot both commit.
//! This keeps serials unique and upholds rules that span record sets, such as CNAME exclusivity.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use metadata_store::{Commit, Compare, Version, Write};

use crate::metadata::{
    encode, keys,
    records::{ChangeRecord, DoneRecord, RecordSetRecord, SoaRecord, ZoneRecord},
};

/// A log entry larger than this does not fit a value of the store together with its envelope.
const LOG_BYTES_MAX: usize = 900 << 10;

/// Maximum number of record sets per owner, far more than the number of types in use.
pub const OWNER_SETS_MAX: usize = 1000;

/// A condition that a record set must meet for a change to apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// No condition.
    None,
    /// The set must not exist.
    Absent,
    /// The set must exist, at this version unless it is 0.
    Present(Version),
}

/// A requested change to one record set, already validated in isolation.
#[derive(Debug, Clone)]
pub struct SetChange {
    /// Owner in wire form, lower case.
    pub owner: Vec<u8>,
    /// The new contents. Empty data deletes the set.
    pub set: RecordSetRecord,
    /// The condition on the current set.
    pub precondition: Precondition,
    /// Whether to keep the existing set's TTL instead of using the one in `set`.
    pub keeps_ttl: bool,
}

/// The actor, comment and time that the change log records.
#[derive(Debug, Clone)]
pub struct Author {
    /// The principal, as the log shows it.
    pub actor: String,
    /// The actor's comment.
    pub comment: String,
    /// The time of the change.
    pub at_unix_ms: i64,
}

/// A requested change to one zone.
#[derive(Debug, Clone)]
pub struct Request {
    /// Changed record sets, each at most once.
    pub changes: Vec<SetChange>,
    /// New SOA fields, if they change.
    pub soa: Option<SoaRecord>,
    /// The required version of the zone record, or 0 for any.
    pub expected: Version,
    /// The attribution for the change log.
    pub author: Author,
    /// The caller's idempotency id with the fingerprint of its request.
    pub repeat: Option<(String, u32)>,
}

/// A stored record set with its version.
#[derive(Debug, Clone)]
pub struct Row {
    /// The record set.
    pub set: RecordSetRecord,
    /// The revision that last wrote the row.
    pub version: Version,
}

/// The state that a change is planned against: the zone record and all rows of the owners that the request
/// touches.
#[derive(Debug, Clone)]
pub struct Basis {
    /// The zone.
    pub zone: ZoneRecord,
    /// The version of the zone record.
    pub version: Version,
    /// The zone's own name in wire form, lower case.
    pub apex: Vec<u8>,
    /// Rows by key.
    pub rows: BTreeMap<String, Row>,
}

/// The commit that implements a request.
#[derive(Debug, Clone)]
pub struct Planned {
    /// The commit's preconditions.
    pub compares: Vec<Compare>,
    /// The commit's writes.
    pub writes: Vec<Write>,
    /// The zone record after the commit.
    pub zone: ZoneRecord,
    /// The record sets that the request writes, in request order.
    pub record_sets: Vec<RecordSetRecord>,
}

/// The reason why a change request was rejected. Nothing was written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The zone's version differs from the expected one.
    #[error("zone {zone}: expected version {}, found {}", expected.0, found.0)]
    ZoneVersion {
        /// The zone's name.
        zone: String,
        /// The expected version.
        expected: Version,
        /// The current version.
        found: Version,
    },
    /// The record set's version differs from the expected one.
    #[error("{name} {rtype}: expected version {}, found {}", expected.0, found.0)]
    SetVersion {
        /// Owner.
        name: String,
        /// Type.
        rtype: String,
        /// The expected version.
        expected: Version,
        /// The current version.
        found: Version,
    },
    /// The record set exists, but the precondition requires it to be absent.
    #[error("{name} {rtype}: already exists, at version {}; update it instead", found.0)]
    Exists {
        /// Owner.
        name: String,
        /// Type.
        rtype: String,
        /// The current version.
        found: Version,
    },
    /// The record set does not exist, but the precondition requires it.
    #[error("{name} {rtype}: does not exist; create it instead")]
    Absent {
        /// Owner.
        name: String,
        /// Type.
        rtype: String,
    },
    /// A CNAME would share its owner with another type, or a DNAME with NS (RFC 2181 §10.1, RFC 6672).
    #[error("{name} {alone}: cannot coexist with {other} at the same name")]
    NotAlone {
        /// Owner.
        name: String,
        /// `CNAME` or `DNAME`.
        alone: String,
        /// The conflicting type.
        other: String,
    },
    /// A CNAME or DNAME set would have more than one record.
    #[error("{name} {rtype}: found {found} records, expected 1")]
    NotSingle {
        /// Owner.
        name: String,
        /// `CNAME` or `DNAME`.
        rtype: String,
        /// The resulting number of records.
        found: usize,
    },
    /// An owner would exceed [`OWNER_SETS_MAX`]. The limit exists because a change reads all sets of each
    /// owner that it touches.
    #[error("{name}: {found} types of records, expected at most {OWNER_SETS_MAX}")]
    OwnerFull {
        /// Owner.
        name: String,
        /// The resulting number of record sets.
        found: usize,
    },
    /// The change would remove the apex NS set.
    #[error("{zone} NS: the apex name servers cannot be removed; replace them instead")]
    NoNameServers {
        /// The zone's name.
        zone: String,
    },
    /// The change log entry would exceed the size limit.
    #[error("the change takes {found} bytes in the change log, and the limit is {LOG_BYTES_MAX}; split it")]
    TooLarge {
        /// The entry's size in bytes.
        found: usize,
    },
    /// A record cannot be serialized.
    #[error("record cannot be stored: {0}")]
    Unencodable(String),
}

/// The serial after `current` (RFC 1982). 0 is skipped: some secondaries take it for "none".
pub fn next_serial(current: u32) -> u32 {
    current.wrapping_add(1).max(1)
}

/// Whether `candidate` is newer than `current` (RFC 1982 §3.2).
pub fn is_newer(candidate: u32, current: u32) -> bool {
    let distance = candidate.wrapping_sub(current);
    distance != 0 && distance < 1 << 31
}

/// Returns the request with the stored TTL filled into each change that has `keeps_ttl`.
pub fn with_kept_ttls<'a>(basis: &Basis, request: &'a Request) -> Cow<'a, Request> {
    if !request.changes.iter().any(|change| change.keeps_ttl) {
        return Cow::Borrowed(request);
    }
    let mut request = request.clone();
    for change in request.changes.iter_mut().filter(|change| change.keeps_ttl) {
        if let Some(row) = basis.rows.get(&row_key(basis, change)) {
            change.set.ttl_s = row.set.ttl_s;
        }
    }
    Cow::Owned(request)
}

/// Plans the commit for `request`. Returns `None` if the request changes nothing.
///
/// # Errors
/// If a version or precondition does not match, the result would break a zone rule, or the log entry is too
/// large.
pub fn plan(basis: &Basis, request: &Request) -> Result<Option<Planned>, Refused> {
    check_zone_version(basis, request.expected)?;
    for change in &request.changes {
        check_precondition(basis, change)?;
    }
    let mut effect = differences(basis, request)?;
    if effect.removed.is_empty() && effect.added.is_empty() {
        return Ok(None);
    }
    check_owners(basis, request)?;
    let zone = next_zone_record(basis, request, &effect);
    let entry = ChangeRecord {
        serial: zone.serial,
        at_unix_ms: request.author.at_unix_ms,
        actor: request.author.actor.clone(),
        comment: request.author.comment.clone(),
        removed: std::mem::take(&mut effect.removed),
        added: std::mem::take(&mut effect.added),
        unlisted: false,
    };
    effect.compares.push(compare(keys::zone(&basis.apex), basis.version));
    effect.writes.push(put(keys::zone(&basis.apex), &zone)?);
    effect.writes.push(log_entry(&zone, &entry)?);
    store_response(&zone, request, &mut effect)?;
    Ok(Some(Planned {
        compares: effect.compares,
        writes: effect.writes,
        zone,
        record_sets: desired_sets(request),
    }))
}

/// Builds the write that stores `entry` as the zone's newest change.
///
/// # Errors
/// [`Refused::TooLarge`] if the entry exceeds the size limit.
pub fn log_entry(zone: &ZoneRecord, entry: &ChangeRecord) -> Result<Write, Refused> {
    let write = put(keys::change(zone.id, zone.change_seq), entry)?;
    match &write {
        Write::Put { value, .. } if value.len() > LOG_BYTES_MAX => {
            Err(Refused::TooLarge { found: value.len() })
        }
        _ => Ok(write),
    }
}

/// Builds the write of one record.
///
/// # Errors
/// [`Refused::Unencodable`] if serialization fails, which should not happen for this crate's records.
pub fn put<E: metadata_store::Entity>(key: String, record: &E) -> Result<Write, Refused> {
    let value = encode(record).map_err(|error| Refused::Unencodable(error.to_string()))?;
    Ok(Write::Put { key, value })
}

/// Adds the write of a record that was read at `version`.
pub(crate) fn replace<E: metadata_store::Entity>(
    commit: &mut Commit,
    key: String,
    version: Version,
    record: &E,
) -> Result<(), Refused> {
    commit.compares.push(compare(key.clone(), version));
    commit.writes.push(put(key, record)?);
    Ok(())
}

/// A compare of one key.
pub fn compare(key: String, version: Version) -> Compare {
    Compare { key, version }
}

/// The record sets that a request writes, in request order.
fn desired_sets(request: &Request) -> Vec<RecordSetRecord> {
    request.changes.iter().map(|change| &change.set).filter(|set| !set.data.is_empty()).cloned().collect()
}

fn check_zone_version(basis: &Basis, expected: Version) -> Result<(), Refused> {
    if expected == Version(0) || expected == basis.version {
        return Ok(());
    }
    Err(Refused::ZoneVersion { zone: basis.zone.name.clone(), expected, found: basis.version })
}

fn check_precondition(basis: &Basis, change: &SetChange) -> Result<(), Refused> {
    let name = change.set.name.clone();
    let rtype = change.set.rtype.clone();
    let found = basis.rows.get(&row_key(basis, change)).map(|row| row.version);
    match (change.precondition, found) {
        (Precondition::Absent, Some(found)) => Err(Refused::Exists { name, rtype, found }),
        (Precondition::Present(_), None) => Err(Refused::Absent { name, rtype }),
        (Precondition::Present(expected), Some(found)) if expected.0 != 0 && expected != found => {
            Err(Refused::SetVersion { name, rtype, expected, found })
        }
        _ => Ok(()),
    }
}

impl Basis {
    /// The sets at a name, which is in wire form.
    pub(crate) fn sets_at(&self, owner: &[u8]) -> Vec<&RecordSetRecord> {
        let prefix = keys::owner(self.zone.root, owner);
        let rows = self.rows.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        rows.map(|(_, row)| &row.set).collect()
    }
}

pub(crate) fn row_key(basis: &Basis, change: &SetChange) -> String {
    keys::record_set(basis.zone.root, &change.owner, &change.set.rtype)
}

/// The effective differences of a request, as log contents and as writes. No-op changes are omitted.
#[derive(Default)]
struct Effect {
    removed: Vec<RecordSetRecord>,
    added: Vec<RecordSetRecord>,
    compares: Vec<Compare>,
    writes: Vec<Write>,
    created: u64,
    deleted: u64,
}

fn differences(basis: &Basis, request: &Request) -> Result<Effect, Refused> {
    let mut effect = Effect::default();
    if let Some(soa) = request.soa.as_ref().filter(|soa| **soa != basis.zone.soa) {
        let serial = next_serial(basis.zone.serial);
        effect.removed.push(soa_set(&basis.zone));
        effect.added.push(soa_set(&ZoneRecord { soa: soa.clone(), serial, ..basis.zone.clone() }));
    }
    for change in &request.changes {
        effect.add_change(row_key(basis, change), basis, &change.set)?;
    }
    Ok(effect)
}

impl Effect {
    fn add_change(&mut self, key: String, basis: &Basis, desired: &RecordSetRecord) -> Result<(), Refused> {
        let before = basis.rows.get(&key);
        let after = (!desired.data.is_empty()).then_some(desired);
        if before.map(|row| &row.set) == after {
            return Ok(());
        }
        self.compares.push(compare(key.clone(), before.map_or(Version(0), |row| row.version)));
        self.created += u64::from(before.is_none());
        self.deleted += u64::from(after.is_none());
        self.removed.extend(before.map(|row| row.set.clone()));
        self.added.extend(after.cloned());
        self.writes.push(match after {
            Some(set) => put(key, set)?,
            None => Write::Delete { key },
        });
        Ok(())
    }
}

fn next_zone_record(basis: &Basis, request: &Request, effect: &Effect) -> ZoneRecord {
    let zone = basis.zone.clone();
    ZoneRecord {
        serial: next_serial(zone.serial),
        change_seq: zone.change_seq + 1,
        record_sets: (zone.record_sets + effect.created).saturating_sub(effect.deleted),
        soa: request.soa.clone().unwrap_or(zone.soa),
        ..zone
    }
}

fn store_response(zone: &ZoneRecord, request: &Request, effect: &mut Effect) -> Result<(), Refused> {
    let Some((id, fingerprint)) = &request.repeat else { return Ok(()) };
    let key = keys::answer(zone.id, id);
    let response = DoneRecord {
        serial: zone.serial,
        at_unix_ms: request.author.at_unix_ms,
        fingerprint: *fingerprint,
        record_sets: desired_sets(request),
    };
    effect.compares.push(compare(key.clone(), Version(0)));
    effect.writes.push(put(key, &response)?);
    Ok(())
}

/// The start of authority as a record set.
pub fn soa_set(zone: &ZoneRecord) -> RecordSetRecord {
    let SoaRecord { primary, mailbox, refresh_s, retry_s, expire_s, minimum_s, ttl_s } = &zone.soa;
    RecordSetRecord {
        name: zone.name.clone(),
        rtype: "SOA".to_owned(),
        ttl_s: *ttl_s,
        data: vec![format!(
            "{primary} {mailbox} {} {refresh_s} {retry_s} {expire_s} {minimum_s}",
            zone.serial
        )],
    }
}

/// Checks the record sets that each touched owner will have after the request.
fn check_owners(basis: &Basis, request: &Request) -> Result<(), Refused> {
    let owners: BTreeSet<&[u8]> = request.changes.iter().map(|change| change.owner.as_slice()).collect();
    for owner in owners {
        let sets = owner_after(basis, request, owner);
        check_owner(&sets.values().copied().collect::<Vec<_>>())?;
        let is_apex = owner == basis.apex;
        if is_apex && !sets.values().any(|set| set.rtype == "NS") {
            return Err(Refused::NoNameServers { zone: basis.zone.name.clone() });
        }
        if is_apex && let Some(cname) = sets.values().find(|set| set.rtype == "CNAME") {
            return Err(cname_conflict(cname, "SOA"));
        }
        // RFC 6672 §2.3. Knot rejects every transfer of such a zone.
        if !is_apex
            && sets.values().any(|set| set.rtype == "NS")
            && let Some(dname) = sets.values().find(|set| set.rtype == "DNAME")
        {
            return Err(cname_conflict(dname, "NS"));
        }
    }
    Ok(())
}

fn owner_after<'a>(
    basis: &'a Basis,
    request: &'a Request,
    owner: &[u8],
) -> BTreeMap<String, &'a RecordSetRecord> {
    let prefix = keys::owner(basis.zone.root, owner);
    let rows = basis.rows.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
    let mut sets: BTreeMap<String, &RecordSetRecord> =
        rows.map(|(key, row)| (key.clone(), &row.set)).collect();
    for change in request.changes.iter().filter(|change| change.owner == owner) {
        let key = row_key(basis, change);
        if change.set.data.is_empty() {
            sets.remove(&key);
        } else {
            sets.insert(key, &change.set);
        }
    }
    sets
}

/// Checks that the record sets of one owner can coexist.
///
/// # Errors
/// If there are more than [`OWNER_SETS_MAX`] sets, a CNAME or DNAME set has several records, or a CNAME
/// coexists with a type other than RRSIG and NSEC.
pub fn check_owner(sets: &[&RecordSetRecord]) -> Result<(), Refused> {
    if sets.len() > OWNER_SETS_MAX {
        let name = sets.first().map(|set| set.name.clone()).unwrap_or_default();
        return Err(Refused::OwnerFull { name, found: sets.len() });
    }
    for set in sets {
        if matches!(set.rtype.as_str(), "CNAME" | "DNAME") && set.data.len() > 1 {
            let name = set.name.clone();
            let rtype = set.rtype.clone();
            return Err(Refused::NotSingle { name, rtype, found: set.data.len() });
        }
    }
    let Some(cname) = sets.iter().find(|set| set.rtype == "CNAME") else { return Ok(()) };
    let other = sets.iter().find(|set| !matches!(set.rtype.as_str(), "CNAME" | "RRSIG" | "NSEC"));
    other.map_or(Ok(()), |other| Err(cname_conflict(cname, &other.rtype)))
}

fn cname_conflict(set: &RecordSetRecord, other: &str) -> Refused {
    Refused::NotAlone { name: set.name.clone(), alone: set.rtype.clone(), other: other.to_owned() }
}

#[cfg(test)]
mod tests;
