//! Validation rules for a record set, for all sets of one owner, and for a whole zone. Each error names the
//! owner, the value found and the accepted values.
//!
//! [`record_set`] and [`owner`] validate the sets that a change touches; [`zone`] validates a whole zone,
//! such as an import. The data plane does not rely on these rules: it can serve any zone that
//! [`Zone::compile`](crate::Zone::compile) accepts. Suspicious but working data is not an error; [`notes`]
//! and [`lame_name_servers`] report it.

mod note;

use std::collections::{BTreeMap, HashSet};

pub use self::note::{
    NOTES_MAX, Note, host_addresses, lame_name_servers, notes, notes_on, relative_owner_note,
};
#[allow(deprecated, reason = "released names stay available")]
pub use crate::deprecated::completed;
use crate::{
    Change, Name, RrSet, Zone,
    present::{data_is_valid, data_text, type_name},
    rdata, rtype,
};

/// The longest time to live (RFC 2181 §8).
pub const TTL_MAX: u32 = i32::MAX as u32;

/// Maximum number of records in a set.
pub const RECORDS_MAX: usize = 4000;

/// A violation of a zone validation rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// The owner is outside the zone.
    #[error("{owner}: is not in zone {zone}")]
    OutOfZone {
        /// Owner of the set.
        owner: Name,
        /// The zone.
        zone: Name,
    },
    /// The type is a query type or pseudo-record.
    #[error("{owner} {rtype}: this type cannot be in a zone")]
    NotData {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
    },
    /// The TTL exceeds [`TTL_MAX`] (RFC 2181 §8).
    #[error("{owner} {rtype}: TTL {found}; expected 0 to {TTL_MAX} seconds")]
    Ttl {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The TTL.
        found: u32,
    },
    /// The set is empty or has too many records. SOA, CNAME and DNAME allow only one (RFC 2181 §10.1, RFC
    /// 6672 §2.4).
    #[error("{owner} {rtype}: {found} records; expected 1 to {max}")]
    Count {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The number of records.
        found: usize,
        /// The maximum allowed.
        max: usize,
    },
    /// The set has a duplicate record (RFC 2181 §5).
    #[error("{owner} {rtype}: {data} appears twice")]
    Repeated {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The data in presentation form.
        data: String,
    },
    /// The RDATA is invalid for the type.
    #[error("{owner} {rtype}: {data} is invalid for this type")]
    Malformed {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The data in the generic form (RFC 3597).
        data: String,
    },
    /// An SOA record is below the apex.
    #[error("{owner} SOA: only allowed at the zone apex, {zone}")]
    SoaBelowApex {
        /// Owner of the set.
        owner: Name,
        /// The zone.
        zone: Name,
    },
    /// A wildcard has an NS record (undefined by RFC 4592 §4.2) or a DNAME (discouraged by RFC 6672 §3.3).
    #[error("{owner} {rtype}: a wildcard cannot have this type")]
    Wildcard {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
    },
    /// A CNAME shares its owner with another type (RFC 1034 §3.6.2, RFC 6672 §2.4).
    #[error("{owner} CNAME: cannot coexist with {other} at the same name")]
    NotAlone {
        /// Owner of the sets.
        owner: Name,
        /// The other type's name.
        other: String,
    },
    /// A CNAME is at the apex. Unlike with [`RuleError::NotAlone`], the conflicting records cannot be
    /// removed.
    #[error("{zone} CNAME: cannot coexist with NS at the zone apex; use A and AAAA records")]
    ApexAlias {
        /// The zone.
        zone: Name,
    },
    /// Two sets of one owner and type.
    #[error("{owner} {rtype}: two record sets; expected one")]
    TwoSets {
        /// Owner of the sets.
        owner: Name,
        /// The type's name.
        rtype: String,
    },
    /// The apex lacks the required SOA or NS set (RFC 1035 §5.2).
    #[error("{zone}: no {rtype} record at the zone apex")]
    Missing {
        /// The zone.
        zone: Name,
        /// `SOA` or `NS`.
        rtype: &'static str,
    },
    /// A record set is below a DNAME (RFC 6672 §2.4).
    #[error("{owner} {rtype}: is below the DNAME of {dname}; remove one of them")]
    BelowDname {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// Owner of the DNAME.
        dname: Name,
    },
    /// A new DNAME would hide existing names below it.
    #[error("{owner} DNAME: would hide the names below it; delete them first")]
    AboveNames {
        /// Owner of the DNAME.
        owner: Name,
    },
}

/// Validates one record set for `zone`, independently of the zone's other sets.
///
/// # Errors
/// If the owner, type, TTL, record count or RDATA is invalid.
pub fn record_set(zone: &Name, set: &RrSet) -> Result<(), RuleError> {
    let owner = || set.owner.clone();
    let rtype = || type_name(set.rtype);
    if !set.owner.is_within(zone) {
        return Err(RuleError::OutOfZone { owner: owner(), zone: zone.clone() });
    }
    if !rtype::is_data(set.rtype) {
        return Err(RuleError::NotData { owner: owner(), rtype: rtype() });
    }
    if set.ttl > TTL_MAX {
        return Err(RuleError::Ttl { owner: owner(), rtype: rtype(), found: set.ttl });
    }
    if set.rtype == rtype::SOA && set.owner != *zone {
        return Err(RuleError::SoaBelowApex { owner: owner(), zone: zone.clone() });
    }
    if set.owner.is_wildcard() && matches!(set.rtype, rtype::NS | rtype::DNAME) {
        return Err(RuleError::Wildcard { owner: owner(), rtype: rtype() });
    }
    check_count(set)?;
    check_rdata(set)
}

fn check_count(set: &RrSet) -> Result<(), RuleError> {
    let max = match set.rtype {
        rtype::SOA | rtype::CNAME | rtype::DNAME => 1,
        _ => RECORDS_MAX,
    };
    let found = set.data.len();
    if (1..=max).contains(&found) {
        return Ok(());
    }
    Err(RuleError::Count { owner: set.owner.clone(), rtype: type_name(set.rtype), found, max })
}

fn check_rdata(set: &RrSet) -> Result<(), RuleError> {
    let mut seen = HashSet::with_capacity(set.data.len());
    for data in &set.data {
        let error_fields = || (set.owner.clone(), type_name(set.rtype), data_text(set.rtype, data));
        if !data_is_valid(set.rtype, data) {
            let (owner, rtype, data) = error_fields();
            return Err(RuleError::Malformed { owner, rtype, data });
        }
        if set.data.len() > 1 && !seen.insert(rdata::canonical(set.rtype, data)) {
            let (owner, rtype, data) = error_fields();
            return Err(RuleError::Repeated { owner, rtype, data });
        }
    }
    Ok(())
}

/// Checks that the record sets of one owner can coexist.
///
/// # Errors
/// If a type occurs twice, or a CNAME coexists with a type other than RRSIG and NSEC.
pub fn owner<'a>(sets: impl IntoIterator<Item = &'a RrSet>) -> Result<(), RuleError> {
    let mut by_type = BTreeMap::new();
    for set in sets {
        if by_type.insert(set.rtype, set).is_some() {
            return Err(RuleError::TwoSets { owner: set.owner.clone(), rtype: type_name(set.rtype) });
        }
    }
    let cname = by_type.get(&rtype::CNAME);
    let other = by_type.keys().find(|rtype| !matches!(**rtype, rtype::CNAME | rtype::RRSIG | rtype::NSEC));
    match (cname, other) {
        (Some(cname), Some(other)) => {
            Err(RuleError::NotAlone { owner: cname.owner.clone(), other: type_name(*other) })
        }
        _ => Ok(()),
    }
}

/// Validates a whole zone. Besides the rules of [`record_set`] and [`owner`], the apex must have SOA and NS
/// sets, and no name may be below a DNAME.
///
/// # Errors
/// Returns the first violation, in canonical order of owners.
pub fn zone(zone: &Name, sets: &[RrSet]) -> Result<(), RuleError> {
    let mut ordered: Vec<&RrSet> = sets.iter().collect();
    ordered.sort_by_cached_key(|set| set.owner.canonical_key());
    let owners = || ordered.chunk_by(|set, next| set.owner == next.owner);
    let at_apex = owners().find(|sets| sets.iter().any(|set| set.owner == *zone)).unwrap_or_default();
    for (rtype, name) in [(rtype::SOA, "SOA"), (rtype::NS, "NS")] {
        if !at_apex.iter().any(|set| set.rtype == rtype) {
            return Err(RuleError::Missing { zone: zone.clone(), rtype: name });
        }
    }
    if at_apex.iter().any(|set| set.rtype == rtype::CNAME) {
        return Err(RuleError::ApexAlias { zone: zone.clone() });
    }
    // In canonical order a subtree directly follows its root, so only the most recent DNAME can be an
    // ancestor.
    let mut dname: Option<&Name> = None;
    for sets in owners() {
        sets.iter().try_for_each(|set| record_set(zone, set))?;
        if sets.len() > 1 {
            owner(sets.iter().copied())?;
        }
        if let Some(dname_owner) = dname
            && sets.iter().any(|set| set.owner.is_within(dname_owner))
        {
            return Err(below_dname_error(sets, dname_owner));
        }
        if let Some(set) = sets.iter().find(|set| set.rtype == rtype::DNAME) {
            dname = Some(&set.owner);
        }
    }
    Ok(())
}

/// Checks the sets that `changes` add between `before` and `after` for DNAME conflicts. Existing conflicts
/// are allowed. The cost is proportional to the changes.
///
/// # Errors
/// [`RuleError::BelowDname`] if a new set is below a DNAME, and [`RuleError::AboveNames`] if a new DNAME has
/// names below it.
pub fn below_dname(before: &Zone, after: &Zone, changes: &[Change]) -> Result<(), RuleError> {
    let is_new = |set: &RrSet| before.rrset(&set.owner, set.rtype).is_none();
    let added_sets = changes.iter().filter_map(|change| match change {
        Change::Put(set) if is_new(set) => Some(set),
        _ => None,
    });
    let has_dname = |name: &Name| after.rrset(name, rtype::DNAME).is_some();
    for set in added_sets {
        let mut ancestors = std::iter::successors(set.owner.parent(), Name::parent);
        if let Some(dname) = ancestors.find(|name| name.is_within(after.name()) && has_dname(name)) {
            let owner = set.owner.clone();
            let rtype = type_name(set.rtype);
            return Err(RuleError::BelowDname { owner, rtype, dname });
        }
        if set.rtype == rtype::DNAME && after.has_names_below(&set.owner) {
            return Err(RuleError::AboveNames { owner: set.owner.clone() });
        }
    }
    Ok(())
}

fn below_dname_error(sets: &[&RrSet], dname: &Name) -> RuleError {
    let (owner, rtype) = sets.first().map_or_else(|| (Name::root(), 0), |set| (set.owner.clone(), set.rtype));
    RuleError::BelowDname { owner, rtype: type_name(rtype), dname: dname.clone() }
}
