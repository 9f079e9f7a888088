//! Evaluates a dynamic update (RFC 2136 §3): prerequisites, permissions, and the resulting record sets.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Name, RrSet, dnssec,
    message::{Message, Rcode, Record},
    present::data_is_valid,
    rdata::canonical,
    rtype::{self, CLASS_ANY, CLASS_IN, CLASS_NONE},
};

/// The names and types that a TSIG key may update. No key may change the records that a signer maintains.
#[derive(Debug, Clone, Default)]
pub struct Grant {
    /// Owners; empty allows all. A leading `*` label matches one or more labels, and an inner one zero or
    /// more.
    pub names: Vec<Name>,
    /// Types; empty allows all.
    pub types: Vec<u16>,
}

impl Grant {
    fn allows_name(&self, owner: &Name) -> bool {
        self.names.is_empty() || self.names.iter().any(|pattern| matches(pattern, owner))
    }

    fn allows_type(&self, rtype: u16) -> bool {
        !dnssec::is_generated(rtype)
            && !dnssec::is_key_type(rtype)
            && (self.types.is_empty() || self.types.contains(&rtype))
    }
}

fn matches(pattern: &Name, owner: &Name) -> bool {
    let pattern = pattern.to_lowercase();
    let owner = owner.to_lowercase();
    let pattern: Vec<_> = pattern.labels().collect();
    let owner: Vec<_> = owner.labels().collect();
    let Some(star) = pattern.iter().position(|label| *label == b"*") else { return pattern == owner };
    let middle =
        owner.strip_prefix(&pattern[..star]).and_then(|rest| rest.strip_suffix(&pattern[star + 1..]));
    middle.is_some_and(|middle| star > 0 || !middle.is_empty())
}

/// The sets of one owner by type.
type Sets = BTreeMap<u16, RrSet>;

/// Returns the sets that the update changes; a set without data is deleted. `current` must hold every set of
/// every owner that the message names.
///
/// # Errors
/// Returns the response code if a prerequisite fails, or a record is malformed, outside the zone or not
/// allowed by `grant`. The whole update is then rejected.
pub fn evaluate(
    zone: &Name,
    current: Vec<RrSet>,
    update: &Message,
    grant: &Grant,
) -> Result<Vec<RrSet>, Rcode> {
    if update.answers.iter().chain(&update.authority).any(|record| !record.owner.is_within(zone)) {
        return Err(Rcode::NotZone);
    }
    let mut before: BTreeMap<Name, Sets> = BTreeMap::new();
    for set in current {
        before.entry(set.owner.clone()).or_default().insert(set.rtype, set);
    }
    check_prerequisites(&before, &update.answers)?;
    let mut after = before.clone();
    for record in &update.authority {
        if !grant.allows_name(&record.owner)
            || (record.rtype != rtype::ANY && !grant.allows_type(record.rtype))
        {
            return Err(Rcode::Refused);
        }
        let sets = after.entry(record.owner.clone()).or_default();
        apply(sets, record, record.owner == *zone)?;
    }
    let deleted =
        before.values().flat_map(Sets::values).filter(|set| find(&after, &set.owner, set.rtype).is_none());
    let written =
        after.values().flat_map(Sets::values).filter(|set| find(&before, &set.owner, set.rtype) != Some(set));
    let changed: Vec<RrSet> =
        deleted.map(|set| RrSet { data: Vec::new(), ..set.clone() }).chain(written.cloned()).collect();
    // Deleting a whole name needs permission for each type that it has.
    if changed.iter().all(|set| grant.allows_type(set.rtype)) { Ok(changed) } else { Err(Rcode::Refused) }
}

fn find<'a>(owners: &'a BTreeMap<Name, Sets>, owner: &Name, rtype: u16) -> Option<&'a RrSet> {
    owners.get(owner)?.get(&rtype)
}

/// RFC 2136 §3.2.
fn check_prerequisites(owners: &BTreeMap<Name, Sets>, prerequisites: &[Record]) -> Result<(), Rcode> {
    let mut exact: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for Record { owner, rtype, class, ttl, data } in prerequisites {
        if *ttl != 0 || (*class != CLASS_IN && !data.is_empty()) {
            return Err(Rcode::FormErr);
        }
        let (exists, missing_rcode, present_rcode) = match *rtype {
            rtype::ANY => (owners.contains_key(owner), Rcode::NxDomain, Rcode::YxDomain),
            _ => (find(owners, owner, *rtype).is_some(), Rcode::NxRrset, Rcode::YxRrset),
        };
        match *class {
            CLASS_ANY if !exists => return Err(missing_rcode),
            CLASS_NONE if exists => return Err(present_rcode),
            CLASS_ANY | CLASS_NONE => (),
            CLASS_IN => drop(exact.entry((owner, *rtype)).or_default().insert(canonical(*rtype, data))),
            _ => return Err(Rcode::FormErr),
        }
    }
    for ((owner, rtype), expected) in exact {
        let set = find(owners, owner, rtype).ok_or(Rcode::NxRrset)?;
        if expected != set.data.iter().map(|data| canonical(rtype, data)).collect() {
            return Err(Rcode::NxRrset);
        }
    }
    Ok(())
}

/// RFC 2136 §3.4. Deletions that would leave the apex without SOA or NS are ignored.
fn apply(sets: &mut Sets, record: &Record, is_apex: bool) -> Result<(), Rcode> {
    let Record { rtype, class, ttl, ref data, .. } = *record;
    let is_required = |rtype| is_apex && matches!(rtype, rtype::SOA | rtype::NS);
    match class {
        CLASS_IN if rtype::is_data(rtype) && data_is_valid(rtype, data) => add(sets, record),
        CLASS_ANY if ttl == 0 && data.is_empty() && (rtype::is_data(rtype) || rtype == rtype::ANY) => {
            sets.retain(|&other, _| is_required(other) || (rtype != rtype::ANY && rtype != other));
        }
        CLASS_NONE if ttl == 0 && rtype::is_data(rtype) => {
            if let Some(set) = sets.get_mut(&rtype).filter(|set| !is_required(rtype) || set.data.len() > 1) {
                remove(set, data);
            }
            sets.retain(|_, set| !set.data.is_empty());
        }
        _ => return Err(Rcode::FormErr),
    }
    Ok(())
}

fn remove(set: &mut RrSet, data: &[u8]) {
    let data = canonical(set.rtype, data);
    set.data.retain(|other| canonical(set.rtype, other) != data);
}

/// A record that conflicts with a CNAME is ignored, and so is an SOA whose serial is not newer (RFC 2136
/// §3.4.2.2).
fn add(sets: &mut Sets, record: &Record) {
    let Record { rtype, ttl, .. } = *record;
    let conflicts = sets.keys().any(|&other| (other == rtype::CNAME) != (rtype == rtype::CNAME));
    let serials = record.serial().zip(sets.get(&rtype::SOA).and_then(RrSet::serial));
    let is_newer = serials.is_some_and(|(new, old)| new.wrapping_sub(old).cast_signed() > 0);
    if conflicts || (rtype == rtype::SOA && !is_newer) {
        return;
    }
    let set = sets.entry(rtype).or_insert_with(|| RrSet {
        owner: record.owner.clone(),
        rtype,
        ttl,
        data: Vec::new(),
    });
    match rtype {
        rtype::SOA | rtype::CNAME | rtype::DNAME => set.data.clear(),
        _ => remove(set, &record.data),
    }
    set.ttl = ttl;
    set.data.push(record.data.clone());
    set.data.sort_unstable();
}
