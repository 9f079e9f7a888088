//! Zone warnings: they are reported to the owner, and the zone is served unchanged.

mod texts;

use std::collections::HashSet;

use crate::{
    Name, RrSet, Zone,
    name::wire_length,
    present::{has_names, names, type_name},
    rdata::{has_target, target_offset},
    rtype,
    zone::node::Node,
};

/// Notes of one zone.
pub const NOTES_MAX: usize = 100;

/// Something odd. Its text says what and why it matters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Note {
    /// Nobody can reach such a host (RFC 1034 §4.2.1 for name servers).
    #[error("{owner} {rtype}: {host} is inside the zone, but has no A or AAAA record; add one{}", hint(.meant.as_ref()))]
    NoAddress {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The host.
        host: Name,
        /// What it may have been meant to be.
        meant: Option<Name>,
    },
    /// An alias of nothing.
    #[error("{owner} {rtype}: {target} is inside the zone, but does not exist{}", hint(.meant.as_ref()))]
    Dangling {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// Where it leads to.
        target: Name,
        /// What it may have been meant to be.
        meant: Option<Name>,
    },
    /// RFC 2181 §10.3.
    #[error("{owner} {rtype}: {target} is an alias; use its canonical name")]
    Alias {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The alias.
        target: Name,
    },
    /// Only the servers that it is delegated to answer for it.
    #[error("{owner}: is below the delegation of {cut} and is not glue, so it is never served")]
    Hidden {
        /// The name.
        owner: Name,
        /// Where the zone ends.
        cut: Name,
    },
    /// What becomes of a name whose final dot was forgotten in a zone file.
    #[error("{owner} {rtype}: {name} has the zone's name twice; is a final dot missing, as in {meant}?")]
    Doubled {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The owner, or a name in the data.
        name: Name,
        /// The name with the zone's once.
        meant: Name,
    },
    /// A name with dots inside was typed for a record, and may have been meant whole.
    #[error("{typed} was read as {owner}, relative to the zone")]
    Completed {
        /// The name as it would be whole.
        typed: Name,
        /// Owner of the set.
        owner: Name,
    },
    /// Strings of a record are joined without a space (RFC 7208 §3.3).
    #[error(
        "{owner} {rtype}: {text:?} is not a valid SPF record; a space is missing after v=spf1, between two strings"
    )]
    Spf {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// What mail servers read.
        text: String,
    },
    /// RFC 7208 §4.5.
    #[error("{owner} TXT: {found} SPF records; mail servers accept one, so join them")]
    SpfTwice {
        /// Owner of the set.
        owner: Name,
        /// How many.
        found: usize,
    },
    /// A shell ends a word at a space and a command at `;`, and a zone file begins a comment there.
    #[error("{owner} {rtype}: {text:?} looks truncated; quote the whole text")]
    Cut {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// What is left.
        text: String,
    },
    /// Quotes of a word processor, no-break spaces of a web page, quotes that a shell did not take off.
    #[error("{owner} {rtype}: {text:?}: {found:?} is not valid in this kind of record")]
    Stray {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The text.
        text: String,
        /// What does not belong there.
        found: char,
    },
    /// This server does not sign.
    #[error("{owner} {rtype}: adding DNSSEC records does not sign a zone; use photon dns dnssec enable")]
    Unsigned {
        /// Owner of the set.
        owner: Name,
        /// The type's name.
        rtype: String,
    },
}

fn hint(meant: Option<&Name>) -> String {
    meant.map_or_else(String::new, |meant| format!("; is a final dot missing, as in {meant}?"))
}

/// The zone's own name servers that are inside it and have no address there. Costs as much as it has servers.
pub fn lame_name_servers(zone: &Zone) -> Vec<Name> {
    let servers = zone.rrset(zone.name(), rtype::NS);
    servers.iter().flat_map(targets).filter(|server| is_lame(zone, server)).collect()
}

fn is_lame(zone: &Zone, server: &Name) -> bool {
    // Below a delegation the address is not this zone's to know.
    server.is_within(zone.name()) && cut_above(zone, server).is_none() && !has_address(zone, server)
}

/// Whether there is an address of the name.
fn has_address(zone: &Zone, name: &Name) -> bool {
    answering(zone, name).is_some_and(|node| node.set(rtype::A).or_else(|| node.set(rtype::AAAA)).is_some())
}

/// What answers for the name: its own node, or that of the wildcard that stands for it.
fn answering<'a>(zone: &'a Zone, name: &Name) -> Option<Node<'a>> {
    if let Some(node) = zone.node(name.as_wire()) {
        return Some(node);
    }
    let encloser = ancestors(zone, name).find(|above| zone.node(above.as_wire()).is_some())?;
    zone.node(&[b"\x01*", encloser.as_wire()].concat())
}

/// The names above `name` that are in the zone, the nearest first.
fn ancestors(zone: &Zone, name: &Name) -> impl Iterator<Item = Name> {
    std::iter::successors(name.parent(), Name::parent).take_while(|above| above.is_within(zone.name()))
}

/// What a name would be without the zone's at its end, where it has dots inside and the zone has nothing else in that part:
/// somebody may have meant it whole.
fn whole_reading(zone: &Zone, name: &Name) -> Option<Name> {
    let part = ancestors(zone, name).find(|above| above.depth() == zone.name().depth() + 1)?;
    let is_new = zone.node(part.as_wire()).is_none();
    without_zone(zone, name).filter(|_| is_new)
}

/// The name relative to the zone, as if it were whole.
fn without_zone(zone: &Zone, name: &Name) -> Option<Name> {
    let length = name.as_wire().len().checked_sub(zone.name().as_wire().len())?;
    Name::from_wire(&[name.as_wire().get(..length)?, &[0]].concat()).ok()
}

/// Whether `typed`, which was completed to `owner`, could be meant whole: it has dots inside, and nothing in that part of the
/// zone as it was `before`.
pub fn completed(before: &Zone, typed: &str, owner: &Name) -> Option<Note> {
    let typed = Name::parse(typed).ok().filter(|typed| typed != owner)?;
    // As in `_sip._tcp`.
    let is_service = typed.labels().last().is_some_and(|label| label.starts_with(b"_"));
    whole_reading(before, owner).filter(|_| !is_service)?;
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

/// The delegation that is above `name`, or its own.
fn cut_above(zone: &Zone, name: &Name) -> Option<Name> {
    let mut cut = None;
    let mut at = Some(name.clone());
    while let Some(here) = at.filter(|here| here != zone.name() && here.is_within(zone.name())) {
        if zone.node(here.as_wire()).is_some_and(Node::is_cut) {
            cut = Some(here.clone());
        }
        at = here.parent();
    }
    cut
}

/// What is odd in `zone`, at most [`NOTES_MAX`]. Costs as much as the zone is large.
pub fn notes(zone: &Zone) -> Vec<Note> {
    let mut sets: Vec<RrSet> = zone.rrsets().collect();
    sets.sort_by_cached_key(|set| (set.owner.canonical_key(), set.rtype));
    let mut notes: Vec<Note> = sets.iter().flat_map(|set| of_set(zone, set)).take(NOTES_MAX).collect();
    if sets.iter().any(|set| set.rtype == rtype::NS && set.owner != *zone.name()) {
        let room = NOTES_MAX - notes.len();
        notes.extend(hidden(zone, &sets).into_iter().take(room));
    }
    notes
}

/// What is odd in some record sets of `zone`, by owner and type. Costs as much as they are.
pub fn notes_on<'a>(zone: &Zone, sets: impl IntoIterator<Item = (&'a Name, u16)>) -> Vec<Note> {
    let sets: Vec<RrSet> = sets.into_iter().filter_map(|(owner, rtype)| zone.rrset(owner, rtype)).collect();
    let mut notes: Vec<Note> = sets.iter().flat_map(|set| of_set(zone, set)).take(NOTES_MAX).collect();
    // An address below a delegation may be that of a name server; only a look at all of them would tell.
    let others = sets.into_iter().filter(|set| !matches!(set.rtype, rtype::A | rtype::AAAA));
    notes.extend(hidden(zone, &others.collect::<Vec<_>>()));
    notes
}

fn of_set(zone: &Zone, set: &RrSet) -> Vec<Note> {
    let mut notes = doubled(zone, set);
    // Nobody wants an address for a name that is a mistake.
    if notes.is_empty() {
        notes.extend(targets(set).into_iter().filter_map(|target| of_target(zone, set, target)));
        notes.extend(dangling(zone, set));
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

fn of_target(zone: &Zone, set: &RrSet, target: Name) -> Option<Note> {
    let (owner, rtype) = (set.owner.clone(), type_name(set.rtype));
    if !target.is_within(zone.name()) || set.rtype == rtype::NAPTR {
        return None;
    }
    let is_service = matches!(set.rtype, rtype::SVCB | rtype::HTTPS);
    if zone.rrset(&target, rtype::CNAME).is_some() {
        return (!is_service).then_some(Note::Alias { owner, rtype, target });
    }
    let is_ours = cut_above(zone, &target).is_none_or(|cut| cut == set.owner);
    let needs_address = set.rtype != rtype::NS || set.owner == *zone.name() || target.is_within(&set.owner);
    let is_missing = is_ours && needs_address && !has_address(zone, &target);
    // A service may go on to another one.
    let goes_on = is_service && zone.rrset(&target, set.rtype).is_some();
    if !is_missing || goes_on {
        return None;
    }
    Some(Note::NoAddress { owner, rtype, meant: whole_reading(zone, &target), host: target })
}

/// An alias, a pointer or a redirection to a name that the zone would have to have, and has not.
fn dangling(zone: &Zone, set: &RrSet) -> Option<Note> {
    if !matches!(set.rtype, rtype::CNAME | rtype::PTR | rtype::DNAME) {
        return None;
    }
    let targets = set.data.iter().filter_map(|data| Name::from_wire(data).ok());
    let is_redirected = |name: &Name| {
        ancestors(zone, name).any(|above| zone.node(above.as_wire()).is_some_and(Node::is_dname))
    };
    let mut ours =
        targets.filter(|target| target.is_within(zone.name()) && cut_above(zone, target).is_none());
    let target = ours.find(|target| answering(zone, target).is_none() && !is_redirected(target))?;
    let (owner, rtype) = (set.owner.clone(), type_name(set.rtype));
    Some(Note::Dangling { owner, rtype, meant: whole_reading(zone, &target), target })
}

/// Names of which the zone's own is there twice at the end.
fn doubled(zone: &Zone, set: &RrSet) -> Vec<Note> {
    let own = zone.name().as_wire();
    let labels = own.split_last().map(|(_, labels)| labels).unwrap_or_default();
    let is_doubled = |name: &Name| {
        // Most names are too short, which is all that is looked at.
        let twice = || Name::from_wire(&[labels, own].concat()).is_ok_and(|twice| name.is_within(&twice));
        !labels.is_empty() && name.as_wire().len() >= labels.len() + own.len() && twice()
    };
    let in_data = if has_names(set.rtype) { &set.data[..] } else { &[] };
    let all = in_data.iter().flat_map(|data| names(set.rtype, data)).chain([set.owner.clone()]);
    let note = |name: Name| {
        let meant = without_zone(zone, &name)?;
        Some(Note::Doubled { owner: set.owner.clone(), rtype: type_name(set.rtype), name, meant })
    };
    all.filter(is_doubled).filter_map(note).collect()
}

/// Names below a delegation that are no glue of any.
fn hidden(zone: &Zone, sets: &[RrSet]) -> Vec<Note> {
    let servers: HashSet<Name> = sets.iter().filter(|set| set.rtype == rtype::NS).flat_map(targets).collect();
    let mut notes: Vec<Note> = Vec::new();
    for set in sets {
        let Some(cut) = cut_above(zone, &set.owner) else { continue };
        let is_glue = matches!(set.rtype, rtype::A | rtype::AAAA) && servers.contains(&set.owner);
        let is_cut =
            set.owner == cut && matches!(set.rtype, rtype::NS | rtype::DS | rtype::RRSIG | rtype::NSEC);
        let is_told = matches!(notes.last(), Some(Note::Hidden { owner, .. }) if *owner == set.owner);
        if !is_glue && !is_cut && !is_told {
            notes.push(Note::Hidden { owner: set.owner.clone(), cut });
        }
    }
    notes
}
