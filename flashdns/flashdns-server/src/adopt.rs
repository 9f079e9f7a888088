//! Decides what of a zone file becomes the zone's. Pure: what the zone has comes in as an argument.
//!
//! Files come from other providers. Their start of authority and name servers are the provider's, who will not answer
//! for the zone any more; their signatures are void once a record changes, and this server makes none. What is left
//! out is told, each kind in one sentence.

use std::collections::BTreeSet;

use flashdns_core::{Name, RrSet, present, rtype};

/// RRSIG, NSEC, NSEC3, NSEC3PARAM and their forerunners: a zone with one of them is signed.
const SIGNING: [u16; 6] = [rtype::RRSIG, rtype::NSEC, 50, 51, 24, 30];
/// Of no use at the zone's own name without signatures: DNSKEY, CDS, CDNSKEY, ZONEMD.
const SIGNING_AT_APEX: [u16; 4] = [rtype::DNSKEY, 59, 60, 63];

/// Whose start of authority and name servers the zone has afterwards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Apex {
    /// The file's, unless another provider wrote them into it.
    #[default]
    Auto,
    /// The zone's.
    Zone,
    /// The file's.
    File,
}

/// What the zone has at its own name.
#[derive(Debug, Clone)]
pub(crate) struct ApexRecords {
    pub(crate) soa: RrSet,
    pub(crate) servers: RrSet,
}

/// What the zone will have.
#[derive(Debug)]
pub(crate) struct Adopted {
    /// All record sets, those that it keeps among them.
    pub(crate) sets: Vec<RrSet>,
    /// Whether it keeps its start of authority and its name servers.
    pub(crate) keeps_apex: bool,
    /// What the person has to know.
    pub(crate) notes: Vec<String>,
}

/// Why a file is no zone, whatever is in it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdoptError {
    /// What a failed export leaves behind would empty the zone.
    #[error("the file has no records of {zone}")]
    Empty {
        /// The zone.
        zone: Name,
    },
    /// An import replaces a zone; with some records only, all others would go.
    #[error(
        "the file has no SOA and no NS record of {zone}, so it looks incomplete, and an import replaces all records; use \
         --keep-apex to replace all but the SOA and NS records, or add records with photon dns record create"
    )]
    Part {
        /// The zone.
        zone: Name,
    },
    /// There is nothing that could be kept.
    #[error(
        "zone {zone} does not exist, so it has no SOA and NS records to keep; create it first: photon dns zone create"
    )]
    NothingToKeep {
        /// The zone.
        zone: Name,
    },
    /// There is no zone without them.
    #[error(
        "the file has no {missing} record of {zone}; add it, or create the zone first and import with --keep-apex"
    )]
    Missing {
        /// `SOA` or `NS`.
        missing: &'static str,
        /// The zone.
        zone: Name,
    },
}

/// Decides what of `file` becomes the zone's, of which `standing` is what it has now, if it is there.
///
/// # Errors
/// [`AdoptError`].
pub(crate) fn adopt(
    zone: &Name,
    file: present::ZoneFile,
    apex: Apex,
    standing: Option<&ApexRecords>,
) -> Result<Adopted, AdoptError> {
    if file.sets.is_empty() {
        return Err(AdoptError::Empty { zone: zone.clone() });
    }
    let mut notes: Vec<String> = file.notes.iter().map(ToString::to_string).collect();
    let mut sets = file.sets;
    notes.extend(without_signatures(zone, &mut sets));
    notes.extend(without_redirected(&mut sets));
    let of_apex = |rtype| sets.iter().find(|set| set.rtype == rtype && set.owner == *zone);
    let (soa, servers) = (of_apex(rtype::SOA), of_apex(rtype::NS));
    let keeps = keeps_apex(zone, (soa, servers), apex, standing)?;
    let Some(standing) = standing.filter(|_| keeps) else {
        notes.extend(standing.is_none().then(|| foreign(zone, servers)).flatten());
        return Ok(Adopted { sets, keeps_apex: false, notes });
    };
    if apex == Apex::Auto {
        notes.extend(left_out(soa, servers, standing));
    }
    sets.retain(|set| set.owner != *zone || !matches!(set.rtype, rtype::SOA | rtype::NS));
    sets.extend([standing.soa.clone(), standing.servers.clone()]);
    Ok(Adopted { sets, keeps_apex: true, notes })
}

/// What becomes of the file's start of authority and name servers where the zone keeps its own.
fn left_out(soa: Option<&RrSet>, servers: Option<&RrSet>, standing: &ApexRecords) -> Option<String> {
    let ours = names(&standing.servers);
    if let Some(theirs) = servers.map(names) {
        return Some(format!(
            "the file's SOA and NS records ({theirs}) are another provider's and were skipped; the zone keeps its own \
             ({ours}). To take the file's: --replace-apex"
        ));
    }
    soa.map(|_| {
        format!("the file has an SOA but no NS records of the zone, which therefore keeps its own ({ours})")
    })
}

/// Whether the zone keeps its start of authority and its name servers.
fn keeps_apex(
    zone: &Name,
    (soa, servers): (Option<&RrSet>, Option<&RrSet>),
    apex: Apex,
    standing: Option<&ApexRecords>,
) -> Result<bool, AdoptError> {
    let zone = || zone.clone();
    match (apex, standing) {
        (Apex::Zone, None) => return Err(AdoptError::NothingToKeep { zone: zone() }),
        (Apex::Zone, Some(_)) => return Ok(true),
        (Apex::Auto, Some(_)) if soa.is_none() && servers.is_none() => {
            return Err(AdoptError::Part { zone: zone() });
        }
        (Apex::Auto, Some(standing)) => {
            let ours = hosts(&standing.servers);
            let is_ours = servers.is_some_and(|servers| !hosts(servers).is_disjoint(&ours));
            return Ok(soa.is_none() || !is_ours);
        }
        _ => (),
    }
    match (soa, servers) {
        (None, _) => Err(AdoptError::Missing { missing: "SOA", zone: zone() }),
        (_, None) => Err(AdoptError::Missing { missing: "NS", zone: zone() }),
        _ => Ok(false),
    }
}

fn hosts(servers: &RrSet) -> BTreeSet<Name> {
    servers.data.iter().filter_map(|data| Name::from_wire(data).ok()).collect()
}

fn names(servers: &RrSet) -> String {
    let names: Vec<String> = hosts(servers).iter().map(ToString::to_string).collect();
    names.join(", ")
}

/// A new zone whose name servers are all elsewhere may have been copied with those of its last provider.
fn foreign(zone: &Name, servers: Option<&RrSet>) -> Option<String> {
    let servers = servers.filter(|servers| hosts(servers).iter().all(|host| !host.is_within(zone)))?;
    Some(format!(
        "the zone is new and its name servers are the file's: {}; if they are your last provider's, replace them: photon \
         dns record update {zone} @ NS NAME...",
        names(servers)
    ))
}

/// Takes out what only a signed zone needs.
fn without_signatures(zone: &Name, sets: &mut Vec<RrSet>) -> Option<String> {
    if !sets.iter().any(|set| SIGNING.contains(&set.rtype)) {
        return None;
    }
    let count = |sets: &[RrSet]| sets.iter().map(|set| set.data.len()).sum::<usize>();
    let before = count(sets);
    sets.retain(|set| {
        !SIGNING.contains(&set.rtype) && (set.owner != *zone || !SIGNING_AT_APEX.contains(&set.rtype))
    });
    Some(format!(
        "the zone was signed with other keys: {} DNSSEC records were skipped. If the parent has a DS record for those \
         keys, remove it and wait for its TTL before delegating {zone} here, or validating resolvers will fail. To sign \
         the zone here: photon dns dnssec enable",
        before - count(sets)
    ))
}

/// Takes out what is below a DNAME, which no server ever answers (RFC 6672 §2.4). Sets are in canonical order.
fn without_redirected(sets: &mut Vec<RrSet>) -> Option<String> {
    let mut dname: Option<Name> = None;
    let (mut first, mut count) = (None, 0);
    let dnames: BTreeSet<Name> =
        sets.iter().filter(|set| set.rtype == rtype::DNAME).map(|set| set.owner.clone()).collect();
    if dnames.is_empty() {
        return None;
    }
    sets.retain(|set| {
        let is_below = dname.as_ref().is_some_and(|dname| set.owner != *dname && set.owner.is_within(dname));
        if is_below {
            count += 1;
            first.get_or_insert_with(|| set.owner.clone());
        } else if dnames.contains(&set.owner) {
            dname = Some(set.owner.clone());
        }
        !is_below
    });
    first.map(|first| {
        format!(
            "names below a DNAME are never served and were skipped; record sets: {count}, starting at {first}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone() -> Name {
        "example.org".parse().unwrap()
    }

    fn sets(text: &str) -> present::ZoneFile {
        present::parse_file(text, &zone()).unwrap()
    }

    const OURS: &str = "@ 60 SOA ns1 h 1 2 3 4 5\n@ 60 NS ns1\n";
    const THEIRS: &str = "@ 60 SOA a.ns.example. h.ns.example. 1 2 3 4 5\n@ 60 NS a.ns.example.\n";

    fn standing() -> ApexRecords {
        let [servers, soa] = <[RrSet; 2]>::try_from(sets(OURS).sets).unwrap();
        ApexRecords { soa, servers }
    }

    /// The adopted sets as lines, or why there are none, with the notes.
    fn adopted(file: &str, apex: Apex, standing: Option<&ApexRecords>) -> (String, String) {
        match adopt(&zone(), sets(file), apex, standing) {
            Ok(adopted) => {
                let lines: String = adopted.sets.iter().map(present::set_lines).collect();
                (lines.replace('\t', " "), adopted.notes.join("\n"))
            }
            Err(error) => (String::new(), error.to_string()),
        }
    }

    #[test]
    fn provider_keeps_its_own_soa_and_name_servers_when_the_zone_moves() {
        let now = standing();
        let (lines, notes) = adopted(&format!("{THEIRS}www 60 A 192.0.2.1\n"), Apex::Auto, Some(&now));
        assert!(lines.contains("NS ns1.example.org.") && !lines.contains("ns.example."), "{lines}");
        assert!(notes.contains("another provider's") && notes.contains("a.ns.example."), "{notes}");
        let (_, notes) = adopted(THEIRS.split_once('\n').unwrap().0, Apex::Auto, Some(&now));
        assert!(notes.contains("has an SOA but no NS records"), "{notes}");
        let (lines, _) = adopted(THEIRS, Apex::File, Some(&now));
        assert!(lines.contains("NS a.ns.example."), "{lines}");
        let (lines, notes) = adopted(THEIRS, Apex::Auto, None);
        assert!(lines.contains("NS a.ns.example.") && notes.contains("the zone is new"), "{lines}{notes}");
    }

    #[test]
    fn file_of_the_zone_itself_changes_its_name_servers() {
        let file = "@ 60 SOA ns1 other 1 2 3 4 5\n@ 60 NS ns1\n@ 60 NS ns2\n";
        let (lines, notes) = adopted(file, Apex::Auto, Some(&standing()));
        assert!(
            lines.contains("NS ns2") && lines.contains("other.example.org.") && notes.is_empty(),
            "{notes}"
        );
        let (lines, _) = adopted(file, Apex::Zone, Some(&standing()));
        assert!(!lines.contains("NS ns2") && lines.contains("SOA"), "{lines}");
    }

    #[test]
    fn part_of_a_zone_is_refused_unless_it_is_meant() {
        let now = standing();
        let part = "www 60 A 192.0.2.1\n";
        assert!(adopted(part, Apex::Auto, Some(&now)).1.contains("an import replaces all records"));
        assert!(adopted(part, Apex::Zone, Some(&now)).0.contains("SOA"));
        for empty in ["", "; nothing\n", "www.other.example. 60 A 192.0.2.1\n"] {
            assert!(adopted(empty, Apex::Zone, Some(&now)).1.contains("has no records of"), "{empty}");
        }
        assert!(adopted(part, Apex::Auto, None).1.contains("no SOA record"));
        assert!(adopted(part, Apex::Zone, None).1.contains("does not exist"));
        assert!(adopted("@ 60 SOA ns1 h 1 2 3 4 5\n", Apex::Auto, None).1.contains("no NS record"));
    }

    #[test]
    fn signed_zone_comes_without_its_signatures_and_the_person_is_told_of_the_ds() {
        let signed = "@ 60 DNSKEY 257 3 13 AAAA\n@ 60 RRSIG NS 13 2 60 20360101000000 20261218015757 1 @ AAAA\n\
                      @ 60 NSEC @ NS\nsub 60 NS ns.sub\nsub 60 DS 1 13 2 00\n";
        let (lines, notes) = adopted(&format!("{OURS}{signed}"), Apex::Auto, None);
        assert!(!["DNSKEY", "RRSIG", "NSEC"].iter().any(|gone| lines.contains(gone)), "{lines}");
        assert!(lines.contains("DS 1 13 2 00"), "that of a delegation stays: {lines}");
        assert!(notes.contains("3 DNSSEC records were skipped") && notes.contains("DS record"), "{notes}");
    }

    #[test]
    fn names_below_a_dname_are_left_out() {
        let (lines, notes) = adopted(
            &format!("{OURS}d 60 DNAME x.\nd 60 A 192.0.2.1\na.d 60 A 192.0.2.1\ndd 60 A 192.0.2.1\n"),
            Apex::Auto,
            None,
        );
        assert!(!lines.contains("a.d.") && lines.contains("\nd.") && lines.contains("\ndd."), "{lines}");
        assert!(notes.contains("record sets: 1, starting at a.d.example.org."), "{notes}");
    }
}
