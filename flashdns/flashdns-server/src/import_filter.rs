//! Selects which records of an imported zone file go into the zone. The module is pure: the zone's current
//! apex records are an argument.
//!
//! Files often come from other providers. Their SOA and NS records name servers that will no longer serve the
//! zone, and their signatures become invalid as soon as a record changes. Each kind of skipped record is
//! reported in one note.

use std::collections::BTreeSet;

use flashdns_core::{Name, RrSet, present, rtype};

/// RRSIG, NSEC, NSEC3, NSEC3PARAM and the obsolete SIG and NXT. A zone with any of them is signed.
const DNSSEC_TYPES: [u16; 6] = [rtype::RRSIG, rtype::NSEC, 50, 51, 24, 30];
/// Apex types that are useless without their signatures: DNSKEY, CDS, CDNSKEY and ZONEMD.
const DNSSEC_APEX_TYPES: [u16; 4] = [rtype::DNSKEY, 59, 60, 63];

/// The source of the zone's SOA and apex NS records after an import.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Apex {
    /// Use the file's records, unless they belong to another provider.
    #[default]
    Auto,
    /// Keep the zone's current records.
    Zone,
    /// Use the file's records.
    File,
}

/// A zone's current SOA and apex NS sets.
#[derive(Debug, Clone)]
pub(crate) struct ApexRecords {
    pub(crate) soa: RrSet,
    pub(crate) servers: RrSet,
}

/// The zone's contents after the import.
#[derive(Debug)]
pub(crate) struct AdoptedZone {
    /// All record sets, including any retained apex records.
    pub(crate) sets: Vec<RrSet>,
    /// Whether the zone keeps its current SOA and NS records.
    pub(crate) keeps_apex: bool,
    /// Warnings for the user.
    pub(crate) notes: Vec<String>,
}

/// The reason why a file that parses cannot be imported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdoptError {
    /// The file has no records for the zone. Importing it, for example after a failed export, would empty the
    /// zone.
    #[error("the file has no records of {zone}")]
    Empty {
        /// The zone.
        zone: Name,
    },
    /// The file looks like a fragment. An import replaces the zone, so it would delete all other records.
    #[error(
        "the file has no SOA and no NS record of {zone}, so it looks incomplete, and an import replaces all records; use \
         `photon dns zone import --keep-apex` to replace all but the SOA and NS records, or add records with \
         photon dns record create"
    )]
    Incomplete {
        /// The zone.
        zone: Name,
    },
    /// The caller wants to keep the apex records, but the zone does not exist.
    #[error(
        "zone {zone} does not exist, so it has no SOA and NS records to keep; create it first: photon dns zone create"
    )]
    NothingToKeep {
        /// The zone.
        zone: Name,
    },
    /// The file lacks the required SOA or NS record.
    #[error(
        "the file has no {missing} record of {zone}; add it, or create the zone first and use `photon dns zone import --keep-apex`"
    )]
    Missing {
        /// `SOA` or `NS`.
        missing: &'static str,
        /// The zone.
        zone: Name,
    },
}

/// Selects the record sets to import from `file`. `current` holds the zone's apex records, or is `None` for a
/// new zone.
pub(crate) fn adopt(
    zone: &Name,
    file: present::ZoneFile,
    apex: Apex,
    current: Option<&ApexRecords>,
) -> Result<AdoptedZone, AdoptError> {
    if file.sets.is_empty() {
        return Err(AdoptError::Empty { zone: zone.clone() });
    }
    let mut notes: Vec<String> = file.notes.iter().map(ToString::to_string).collect();
    let mut sets = file.sets;
    notes.extend(strip_dnssec(zone, &mut sets));
    notes.extend(strip_misplaced(zone, &mut sets));
    notes.extend(strip_below_dname(&mut sets));
    let apex_set = |rtype| sets.iter().find(|set| set.rtype == rtype && set.owner == *zone);
    let soa = apex_set(rtype::SOA);
    let servers = apex_set(rtype::NS);
    let keep_current = keeps_apex(zone, (soa, servers), apex, current)?;
    let Some(current) = current.filter(|_| keep_current) else {
        notes.extend(current.is_none().then(|| foreign_servers_note(zone, servers)).flatten());
        return Ok(AdoptedZone { sets, keeps_apex: false, notes });
    };
    if apex == Apex::Auto {
        notes.extend(skipped_apex_note(soa, servers, current));
    }
    sets.retain(|set| set.owner != *zone || !matches!(set.rtype, rtype::SOA | rtype::NS));
    sets.extend([current.soa.clone(), current.servers.clone()]);
    Ok(AdoptedZone { sets, keeps_apex: true, notes })
}

/// Returns a note that the file's SOA and NS records were skipped in favour of the zone's own.
fn skipped_apex_note(soa: Option<&RrSet>, servers: Option<&RrSet>, current: &ApexRecords) -> Option<String> {
    let zone_servers = format_hosts(&current.servers);
    if let Some(file_servers) = servers.map(format_hosts) {
        return Some(format!(
            "the file's SOA and NS records ({file_servers}) are another provider's and were skipped; the zone keeps its own \
             ({zone_servers}). To take the file's: photon dns zone import --replace-apex"
        ));
    }
    soa.map(|_| {
        format!("the file has an SOA but no NS records of the zone, which therefore keeps its own ({zone_servers})")
    })
}

/// Whether the zone keeps its current SOA and NS records.
fn keeps_apex(
    zone: &Name,
    (soa, servers): (Option<&RrSet>, Option<&RrSet>),
    apex: Apex,
    current: Option<&ApexRecords>,
) -> Result<bool, AdoptError> {
    let zone = || zone.clone();
    match (apex, current) {
        (Apex::Zone, None) => return Err(AdoptError::NothingToKeep { zone: zone() }),
        (Apex::Zone, Some(_)) => return Ok(true),
        (Apex::Auto, Some(_)) if soa.is_none() && servers.is_none() => {
            return Err(AdoptError::Incomplete { zone: zone() });
        }
        (Apex::Auto, Some(current)) => {
            let zone_servers = hosts(&current.servers);
            let shares_server = servers.is_some_and(|servers| !hosts(servers).is_disjoint(&zone_servers));
            return Ok(soa.is_none() || !shares_server);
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

fn format_hosts(servers: &RrSet) -> String {
    let names: Vec<String> = hosts(servers).iter().map(ToString::to_string).collect();
    names.join(", ")
}

/// Warns if all name servers of a new zone are outside it, since they may be the previous provider's.
fn foreign_servers_note(zone: &Name, servers: Option<&RrSet>) -> Option<String> {
    let servers = servers.filter(|servers| hosts(servers).iter().all(|host| !host.is_within(zone)))?;
    Some(format!(
        "the zone is new and its name servers are the file's: {}; if they are your last provider's, replace them: photon \
         dns record update {zone} @ NS NAME...",
        format_hosts(servers)
    ))
}

/// Removes the DNSSEC records of a signed zone, and returns a note about them.
fn strip_dnssec(zone: &Name, sets: &mut Vec<RrSet>) -> Option<String> {
    if !sets.iter().any(|set| DNSSEC_TYPES.contains(&set.rtype)) {
        return None;
    }
    let count = |sets: &[RrSet]| sets.iter().map(|set| set.data.len()).sum::<usize>();
    let count_before = count(sets);
    let has_nsec3 = sets.iter().any(|set| set.rtype == rtype::NSEC3PARAM);
    let nsec3 =
        if has_nsec3 { ". FlashDNS replaces NSEC3 with NSEC, which reveals the zone's names" } else { "" };
    sets.retain(|set| {
        !DNSSEC_TYPES.contains(&set.rtype) && (set.owner != *zone || !DNSSEC_APEX_TYPES.contains(&set.rtype))
    });
    Some(format!(
        "the file is signed, and {} DNSSEC records were skipped. If the parent has a DS record, {zone} must be signed \
         here before it is delegated here, or validating resolvers will fail; see: photon dns dnssec import --help{nsec3}",
        count_before - count(sets)
    ))
}

/// Removes the sets for which secondaries reject a zone: a DS at the apex, and a DNAME at a delegation.
fn strip_misplaced(zone: &Name, sets: &mut Vec<RrSet>) -> Option<String> {
    let cuts = sets.iter().filter(|set| set.rtype == rtype::NS && set.owner != *zone);
    let cuts: BTreeSet<Name> = cuts.map(|set| set.owner.clone()).collect();
    let is_misplaced = |set: &mut RrSet| match set.rtype {
        rtype::DS => set.owner == *zone,
        rtype::DNAME => cuts.contains(&set.owner),
        _ => false,
    };
    let removed: Vec<RrSet> = sets.extract_if(.., is_misplaced).collect();
    let first = removed.first()?;
    Some(format!(
        "a DS at the apex and a DNAME beside NS records are invalid and were skipped; record sets: {}, starting at {}",
        removed.len(),
        first.owner
    ))
}

/// Removes the sets below a DNAME, which are never served (RFC 6672 §2.4), and returns a note about them.
/// `sets` must be in canonical order.
fn strip_below_dname(sets: &mut Vec<RrSet>) -> Option<String> {
    let mut dname: Option<Name> = None;
    let mut first = None;
    let mut count = 0;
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

    fn parse_zone_file(text: &str) -> present::ZoneFile {
        present::parse_file(text, &zone()).unwrap()
    }

    const OWN_APEX: &str = "@ 60 SOA ns1 h 1 2 3 4 5\n@ 60 NS ns1\n";
    const FOREIGN_APEX: &str = "@ 60 SOA a.ns.example. h.ns.example. 1 2 3 4 5\n@ 60 NS a.ns.example.\n";

    fn current_apex() -> ApexRecords {
        let [servers, soa] = <[RrSet; 2]>::try_from(parse_zone_file(OWN_APEX).sets).unwrap();
        ApexRecords { soa, servers }
    }

    /// Returns the selected sets as zone file lines, and the notes or the error message.
    fn run_adopt(file: &str, apex: Apex, current: Option<&ApexRecords>) -> (String, String) {
        match adopt(&zone(), parse_zone_file(file), apex, current) {
            Ok(adopted) => {
                let lines: String = adopted.sets.iter().map(present::set_lines).collect();
                (lines.replace('\t', " "), adopted.notes.join("\n"))
            }
            Err(error) => (String::new(), error.to_string()),
        }
    }

    #[test]
    fn foreign_apex_is_skipped_for_existing_zone() {
        let current = current_apex();
        let (lines, notes) =
            run_adopt(&format!("{FOREIGN_APEX}www 60 A 192.0.2.1\n"), Apex::Auto, Some(&current));
        assert!(lines.contains("NS ns1.example.org.") && !lines.contains("ns.example."), "{lines}");
        assert!(notes.contains("another provider's") && notes.contains("a.ns.example."), "{notes}");
        let (_, notes) = run_adopt(FOREIGN_APEX.split_once('\n').unwrap().0, Apex::Auto, Some(&current));
        assert!(notes.contains("has an SOA but no NS records"), "{notes}");
        let (lines, _) = run_adopt(FOREIGN_APEX, Apex::File, Some(&current));
        assert!(lines.contains("NS a.ns.example."), "{lines}");
        let (lines, notes) = run_adopt(FOREIGN_APEX, Apex::Auto, None);
        assert!(lines.contains("NS a.ns.example.") && notes.contains("the zone is new"), "{lines}{notes}");
    }

    #[test]
    fn file_sharing_a_name_server_replaces_apex() {
        let file = "@ 60 SOA ns1 other 1 2 3 4 5\n@ 60 NS ns1\n@ 60 NS ns2\n";
        let (lines, notes) = run_adopt(file, Apex::Auto, Some(&current_apex()));
        assert!(
            lines.contains("NS ns2") && lines.contains("other.example.org.") && notes.is_empty(),
            "{notes}"
        );
        let (lines, _) = run_adopt(file, Apex::Zone, Some(&current_apex()));
        assert!(!lines.contains("NS ns2") && lines.contains("SOA"), "{lines}");
    }

    #[test]
    fn partial_file_requires_keep_apex() {
        let current = current_apex();
        let fragment = "www 60 A 192.0.2.1\n";
        assert!(run_adopt(fragment, Apex::Auto, Some(&current)).1.contains("an import replaces all records"));
        assert!(run_adopt(fragment, Apex::Zone, Some(&current)).0.contains("SOA"));
        for empty in ["", "; nothing\n", "www.other.example. 60 A 192.0.2.1\n"] {
            assert!(run_adopt(empty, Apex::Zone, Some(&current)).1.contains("has no records of"), "{empty}");
        }
        assert!(run_adopt(fragment, Apex::Auto, None).1.contains("no SOA record"));
        assert!(run_adopt(fragment, Apex::Zone, None).1.contains("does not exist"));
        assert!(run_adopt("@ 60 SOA ns1 h 1 2 3 4 5\n", Apex::Auto, None).1.contains("no NS record"));
    }

    #[test]
    fn dnssec_records_are_stripped_with_ds_warning() {
        let signed = "@ 60 DNSKEY 257 3 13 AAAA\n@ 60 RRSIG NS 13 2 60 20360101000000 20261218015757 1 @ AAAA\n\
                      @ 60 NSEC @ NS\nsub 60 NS ns.sub\nsub 60 DS 1 13 2 00\n";
        let (lines, notes) = run_adopt(&format!("{OWN_APEX}{signed}"), Apex::Auto, None);
        assert!(!["DNSKEY", "RRSIG", "NSEC"].iter().any(|mnemonic| lines.contains(mnemonic)), "{lines}");
        assert!(lines.contains("DS 1 13 2 00"), "a delegation's DS is kept: {lines}");
        assert!(notes.contains("3 DNSSEC records were skipped") && notes.contains("DS record"), "{notes}");
    }

    #[test]
    fn records_that_stop_secondaries_are_skipped() {
        let file = format!("{OWN_APEX}@ 60 DS 1 13 9 00\nd 60 DNAME x.\nd 60 NS ns.d\nns.d 60 A 192.0.2.1\n");
        let (lines, notes) = run_adopt(&file, Apex::Auto, None);
        assert!(!lines.contains("DS") && !lines.contains("DNAME") && lines.contains("192.0.2.1"), "{lines}");
        assert!(notes.contains("record sets: 2"), "{notes}");
    }

    #[test]
    fn names_below_dname_are_skipped() {
        let (lines, notes) = run_adopt(
            &format!("{OWN_APEX}d 60 DNAME x.\nd 60 A 192.0.2.1\na.d 60 A 192.0.2.1\ndd 60 A 192.0.2.1\n"),
            Apex::Auto,
            None,
        );
        assert!(!lines.contains("a.d.") && lines.contains("\nd.") && lines.contains("\ndd."), "{lines}");
        assert!(notes.contains("record sets: 1, starting at a.d.example.org."), "{notes}");
    }
}
