//! Zone warnings: they are reported to the owner, and the zone is served unchanged.

mod texts;

use std::{collections::HashSet, net::IpAddr};

use crate::{
    Name, RrSet, Zone,
    name::wire_length,
    present::{has_names, names, type_name},
    rdata::{has_target, target_offset},
    rtype,
    zone::node::Node,
};

/// Maximum number of warnings per zone.
pub const NOTES_MAX: usize = 100;

/// A warning about a likely mistake in a zone. Its message explains the problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Note {
    /// An in-zone target host has no address, so it is unreachable (RFC 1034 §4.2.1 for name servers).
    #[error("{owner} {rtype}: {host} is inside the zone, but has no A or AAAA record; add one{}", hint(.meant.as_ref()))]
    NoAddress {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The host.
        host: Name,
        /// The name that was probably intended, if a trailing dot is missing.
        meant: Option<Name>,
    },
    /// A CNAME, PTR or DNAME points to an in-zone name that does not exist.
    #[error("{owner} {rtype}: {target} is inside the zone, but does not exist{}", hint(.meant.as_ref()))]
    Dangling {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The nonexistent target.
        target: Name,
        /// The name that was probably intended, if a trailing dot is missing.
        meant: Option<Name>,
    },
    /// A target host is a CNAME (RFC 2181 §10.3).
    #[error("{owner} {rtype}: {target} is an alias; use its canonical name")]
    Alias {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The alias.
        target: Name,
    },
    /// A name is occluded by a delegation, so only the child zone's servers answer for it.
    #[error("{owner}: is below the delegation of {cut} and is not glue, so it is never served")]
    Hidden {
        /// The name.
        owner: Name,
        /// The delegation point.
        cut: Name,
    },
    /// A name ends with the zone name twice, typically because a zone file omitted a trailing dot.
    #[error("{owner} {rtype}: {name} has the zone's name twice; is a final dot missing, as in {meant}?")]
    Doubled {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The owner, or a name in the data.
        name: Name,
        /// The name without the repeated zone name.
        meant: Name,
    },
    /// A multi-label owner was read as relative, but the user may have intended an absolute name.
    #[error("{typed} was read as {owner}, relative to the zone")]
    Completed {
        /// The input, read as an absolute name.
        typed: Name,
        /// Owner of the set.
        owner: Name,
    },
    /// `v=spf1` is not followed by a space. A record's strings are joined without one (RFC 7208 §3.3).
    #[error(
        "{owner} {rtype}: {text:?} is not a valid SPF record; a space is missing after v=spf1, between two strings"
    )]
    Spf {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The joined text that mail servers see.
        text: String,
    },
    /// An owner has several SPF records (RFC 7208 §4.5).
    #[error("{owner} TXT: {found} SPF records; mail servers accept one, so join them")]
    SpfTwice {
        /// Owner of the set.
        owner: Name,
        /// The number of SPF records.
        found: usize,
    },
    /// The text has only its version tag. Unquoted text is cut off at a space or `;` by a shell, and at `;`
    /// in a zone file.
    #[error("{owner} {rtype}: {text:?} looks truncated; quote the whole text")]
    Cut {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The truncated text.
        text: String,
    },
    /// The text has a stray character, such as a typographic quote, a no-break space or a leftover shell
    /// quote.
    #[error("{owner} {rtype}: {text:?}: {found:?} is not valid in this kind of record")]
    Stray {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The text.
        text: String,
        /// The stray character.
        found: char,
    },
    /// The zone stores DNSSEC records, which does not make it a signed zone.
    #[error("{owner} {rtype}: adding DNSSEC records does not sign a zone; use photon dns dnssec enable")]
    Unsigned {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
    },
}

fn hint(suggestion: Option<&Name>) -> String {
    suggestion.map_or_else(String::new, |suggestion| format!("; is a final dot missing, as in {suggestion}?"))
}

/// Returns the apex name servers that are inside the zone but have no address record. The cost is
/// proportional to the number of servers.
pub fn lame_name_servers(zone: &Zone) -> Vec<Name> {
    let servers = zone.rrset(zone.name(), rtype::NS);
    servers.iter().flat_map(targets).filter(|server| is_lame(zone, server)).collect()
}

fn is_lame(zone: &Zone, server: &Name) -> bool {
    // Below a delegation, the address belongs to the child zone.
    server.is_within(zone.name()) && cut_above(zone, server).is_none() && !has_address(zone, server)
}

/// Returns the addresses that a zone has for a host, directly or through a wildcard.
pub fn host_addresses(zone: &Zone, host: &Name) -> Vec<IpAddr> {
    let owner = answering_node(zone, host).and_then(|node| Name::from_wire(node.name()).ok());
    let Some(owner) = owner else { return Vec::new() };
    let sets = [rtype::A, rtype::AAAA].into_iter().filter_map(|rtype| zone.rrset(&owner, rtype));
    let address = |data: Box<[u8]>| match <[u8; 4]>::try_from(&*data) {
        Ok(octets) => Some(IpAddr::from(octets)),
        Err(_) => <[u8; 16]>::try_from(&*data).ok().map(IpAddr::from),
    };
    sets.flat_map(|set| set.data).filter_map(address).collect()
}

fn has_address(zone: &Zone, name: &Name) -> bool {
    answering_node(zone, name)
        .is_some_and(|node| node.set(rtype::A).or_else(|| node.set(rtype::AAAA)).is_some())
}

/// Returns the node that answers for `name`: the exact match, or else the matching wildcard.
fn answering_node<'a>(zone: &'a Zone, name: &Name) -> Option<Node<'a>> {
    if let Some(node) = zone.node(name.as_wire()) {
        return Some(node);
    }
    let encloser = ancestors(zone, name).find(|ancestor| zone.node(ancestor.as_wire()).is_some())?;
    zone.node(&[b"\x01*", encloser.as_wire()].concat())
}

/// The names above `name` that are in the zone, the nearest first.
fn ancestors(zone: &Zone, name: &Name) -> impl Iterator<Item = Name> {
    std::iter::successors(name.parent(), Name::parent).take_while(|ancestor| ancestor.is_within(zone.name()))
}

/// Returns `name` without the zone suffix if the user may have intended an absolute name: the relative part
/// has several labels, and the zone has nothing under the last of them.
fn absolute_suggestion(zone: &Zone, name: &Name) -> Option<Name> {
    let subtree_root = ancestors(zone, name).find(|ancestor| ancestor.depth() == zone.name().depth() + 1)?;
    let is_new = zone.node(subtree_root.as_wire()).is_none();
    without_zone(zone, name).filter(|_| is_new)
}

/// Strips the zone suffix from `name` and returns the rest as an absolute name.
fn without_zone(zone: &Zone, name: &Name) -> Option<Name> {
    let length = name.as_wire().len().checked_sub(zone.name().as_wire().len())?;
    Name::from_wire(&[name.as_wire().get(..length)?, &[0]].concat()).ok()
}

/// Returns a warning if the input `typed`, which was expanded to `owner`, may have been intended as an
/// absolute name: it has several labels, and `before`, the zone before the change, has nothing under the last
/// of them.
pub fn relative_owner_note(before: &Zone, typed: &str, owner: &Name) -> Option<Note> {
    let typed = Name::parse(typed).ok().filter(|typed| typed != owner)?;
    // Service names such as `_sip._tcp` are relative on purpose.
    let is_service = typed.labels().last().is_some_and(|label| label.starts_with(b"_"));
    absolute_suggestion(before, owner).filter(|_| !is_service)?;
    Some(Note::Completed { typed, owner: owner.clone() })
}

/// The hosts that the data of `set` refers clients to.
fn targets(set: &RrSet) -> Vec<Name> {
    if !has_target(set.rtype) {
        return Vec::new();
    }
    let target = |data: &[u8]| {
        let name = data.get(target_offset(set.rtype, data)?..)?;
        Name::from_wire(name.get(..wire_length(name)?)?).ok().filter(|name| !name.is_root())
    };
    set.data.iter().filter_map(|data| target(data)).collect()
}

/// Returns the topmost delegation at or above `name`.
fn cut_above(zone: &Zone, name: &Name) -> Option<Name> {
    let mut cut = None;
    let mut cursor = Some(name.clone());
    while let Some(ancestor) =
        cursor.filter(|ancestor| ancestor != zone.name() && ancestor.is_within(zone.name()))
    {
        if zone.node(ancestor.as_wire()).is_some_and(Node::is_cut) {
            cut = Some(ancestor.clone());
        }
        cursor = ancestor.parent();
    }
    cut
}

/// Returns up to [`NOTES_MAX`] warnings for `zone`. Scans the whole zone.
pub fn notes(zone: &Zone) -> Vec<Note> {
    let mut sets: Vec<RrSet> = zone.rrsets().collect();
    sets.sort_by_cached_key(|set| (set.owner.canonical_key(), set.rtype));
    let mut notes: Vec<Note> = sets.iter().flat_map(|set| set_notes(zone, set)).take(NOTES_MAX).collect();
    if sets.iter().any(|set| set.rtype == rtype::NS && set.owner != *zone.name()) {
        let remaining = NOTES_MAX - notes.len();
        notes.extend(occluded_notes(zone, &sets).into_iter().take(remaining));
    }
    notes
}

/// Returns the warnings for the record sets with the given owners and types. The cost is proportional to
/// those sets.
pub fn notes_on<'a>(zone: &Zone, sets: impl IntoIterator<Item = (&'a Name, u16)>) -> Vec<Note> {
    let sets: Vec<RrSet> = sets.into_iter().filter_map(|(owner, rtype)| zone.rrset(owner, rtype)).collect();
    let mut notes: Vec<Note> = sets.iter().flat_map(|set| set_notes(zone, set)).take(NOTES_MAX).collect();
    // Skip address records: one below a delegation may be glue, and ruling that out needs a scan of all NS
    // sets.
    let non_address_sets = sets.into_iter().filter(|set| !matches!(set.rtype, rtype::A | rtype::AAAA));
    notes.extend(occluded_notes(zone, &non_address_sets.collect::<Vec<_>>()));
    notes
}

fn set_notes(zone: &Zone, set: &RrSet) -> Vec<Note> {
    let mut notes = doubled_suffix_notes(zone, set);
    // If a name is mistyped, further warnings about its target would only mislead.
    if notes.is_empty() {
        notes.extend(targets(set).into_iter().filter_map(|target| target_note(zone, set, target)));
        notes.extend(dangling_note(zone, set));
    }
    if matches!(set.rtype, rtype::TXT | rtype::SPF) {
        notes.extend(texts::notes(set));
    }
    // RRSIG, NSEC, NSEC3, NSEC3PARAM.
    if matches!(set.rtype, rtype::RRSIG | rtype::NSEC | 50 | 51) {
        notes.push(Note::Unsigned { owner: set.owner.clone(), rtype: type_name(set.rtype) });
    }
    notes
}

fn target_note(zone: &Zone, set: &RrSet, target: Name) -> Option<Note> {
    let owner = set.owner.clone();
    let rtype = type_name(set.rtype);
    if !target.is_within(zone.name()) || set.rtype == rtype::NAPTR {
        return None;
    }
    let is_service = matches!(set.rtype, rtype::SVCB | rtype::HTTPS);
    if zone.rrset(&target, rtype::CNAME).is_some() {
        return (!is_service).then_some(Note::Alias { owner, rtype, target });
    }
    let is_in_scope = cut_above(zone, &target).is_none_or(|cut| cut == set.owner);
    let needs_address = set.rtype != rtype::NS || set.owner == *zone.name() || target.is_within(&set.owner);
    let is_missing = is_in_scope && needs_address && !has_address(zone, &target);
    // An SVCB or HTTPS target may have another such record instead of an address.
    let chains_to_service = is_service && zone.rrset(&target, set.rtype).is_some();
    if !is_missing || chains_to_service {
        return None;
    }
    Some(Note::NoAddress { owner, rtype, meant: absolute_suggestion(zone, &target), host: target })
}

/// Warns about a CNAME, PTR or DNAME whose target belongs to this zone but does not exist.
fn dangling_note(zone: &Zone, set: &RrSet) -> Option<Note> {
    if !matches!(set.rtype, rtype::CNAME | rtype::PTR | rtype::DNAME) {
        return None;
    }
    let targets = set.data.iter().filter_map(|data| Name::from_wire(data).ok());
    let is_redirected = |name: &Name| {
        ancestors(zone, name).any(|ancestor| zone.node(ancestor.as_wire()).is_some_and(Node::is_dname))
    };
    let mut in_zone_targets =
        targets.filter(|target| target.is_within(zone.name()) && cut_above(zone, target).is_none());
    let target =
        in_zone_targets.find(|target| answering_node(zone, target).is_none() && !is_redirected(target))?;
    let owner = set.owner.clone();
    let rtype = type_name(set.rtype);
    Some(Note::Dangling { owner, rtype, meant: absolute_suggestion(zone, &target), target })
}

/// Warns about names that end with the zone name twice.
fn doubled_suffix_notes(zone: &Zone, set: &RrSet) -> Vec<Note> {
    let zone_wire = zone.name().as_wire();
    let labels = zone_wire.split_last().map(|(_, labels)| labels).unwrap_or_default();
    let is_doubled = |name: &Name| {
        // The cheap length check comes first and rules out most names.
        let twice =
            || Name::from_wire(&[labels, zone_wire].concat()).is_ok_and(|twice| name.is_within(&twice));
        !labels.is_empty() && name.as_wire().len() >= labels.len() + zone_wire.len() && twice()
    };
    let in_data = if has_names(set.rtype) { &set.data[..] } else { &[] };
    let candidates = in_data.iter().flat_map(|data| names(set.rtype, data)).chain([set.owner.clone()]);
    let note = |name: Name| {
        let suggestion = without_zone(zone, &name)?;
        Some(Note::Doubled { owner: set.owner.clone(), rtype: type_name(set.rtype), name, meant: suggestion })
    };
    candidates.filter(is_doubled).filter_map(note).collect()
}

/// Warns about records that a delegation occludes and that are not glue.
fn occluded_notes(zone: &Zone, sets: &[RrSet]) -> Vec<Note> {
    let servers: HashSet<Name> = sets.iter().filter(|set| set.rtype == rtype::NS).flat_map(targets).collect();
    let mut notes: Vec<Note> = Vec::new();
    for set in sets {
        let Some(cut) = cut_above(zone, &set.owner) else { continue };
        let is_glue = matches!(set.rtype, rtype::A | rtype::AAAA) && servers.contains(&set.owner);
        let is_cut =
            set.owner == cut && matches!(set.rtype, rtype::NS | rtype::DS | rtype::RRSIG | rtype::NSEC);
        let is_reported = matches!(notes.last(), Some(Note::Hidden { owner, .. }) if *owner == set.owner);
        if !is_glue && !is_cut && !is_reported {
            notes.push(Note::Hidden { owner: set.owner.clone(), cut });
        }
    }
    notes
}
