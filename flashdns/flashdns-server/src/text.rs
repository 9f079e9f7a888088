//! Converts names, types, RDATA and zone files between user input, stored records and the data plane's types.
//!
//! Stored data is parsed, sorted and reformatted, so equal record sets have equal text. Each set is validated
//! against the zone rules and test-compiled, so that nothing is committed that the name servers would then
//! skip.

use bytes::Bytes;
use flashdns_core::{
    Name, NameError, RrSet, Zone, ZoneError,
    present::{self, DataError, FileError, Included, TypeError},
    rtype,
    validate::{self, Note, RuleError, TTL_MAX},
};

use crate::{
    editor::ZoneName,
    import::ZoneFile,
    import_filter::{AdoptError, Apex, ApexRecords, adopt},
    metadata::records::{RecordSetRecord, SoaRecord},
};

/// An error from parsing or validating user input.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TextError {
    /// An invalid domain name.
    #[error(transparent)]
    Name(#[from] NameError),
    /// An invalid record type.
    #[error(transparent)]
    Type(#[from] TypeError),
    /// Invalid RDATA.
    #[error(transparent)]
    Data(#[from] DataError),
    /// A violation of a zone rule.
    #[error(transparent)]
    Rule(#[from] RuleError),
    /// An invalid zone file.
    #[error(transparent)]
    File(#[from] FileError),
    /// A zone file that does not hold a complete zone.
    #[error(transparent)]
    Adopt(#[from] AdoptError),
    /// Data that the data plane cannot compile.
    #[error(transparent)]
    Zone(#[from] ZoneError),
    /// A name that is not allowed for a zone.
    #[error("{found} is not a valid zone name; the root and wildcards are not allowed")]
    InvalidZoneName {
        /// The name.
        found: Name,
    },
    /// A name that cannot have managed addresses.
    #[error("{found} is not a host name; only its first label may be `*`")]
    InvalidHostName {
        /// The name.
        found: Name,
    },
    /// A DS record at the apex, for which secondaries reject the zone (RFC 4035 §2.4).
    #[error("{zone} DS: belongs in the parent zone, not at the zone's own name")]
    ApexDs {
        /// The zone.
        zone: Name,
    },
    /// An SOA timer that is out of range.
    #[error("{field}: found {found}, expected 0 to {TTL_MAX} seconds")]
    TimerOutOfRange {
        /// The timer's name.
        field: &'static str,
        /// The rejected value.
        found: u32,
    },
}

/// Parses a zone name. The trailing dot is optional.
pub(crate) fn zone_name(text: &str) -> Result<ZoneName, TextError> {
    let name = Name::parse(text)?.to_lowercase();
    if name.is_root() || name.labels().any(|label| label == b"*") {
        return Err(TextError::InvalidZoneName { found: name });
    }
    Ok(ZoneName { text: name.to_string(), wire: name.as_wire().to_vec() })
}

/// Parses a fully qualified host name or wildcard.
pub(crate) fn host_name(text: &str) -> Result<ZoneName, TextError> {
    let name = Name::parse(text)?.to_lowercase();
    if name.is_root() || name.labels().skip(1).any(|label| label == b"*") {
        return Err(TextError::InvalidHostName { found: name });
    }
    Ok(ZoneName { text: name.to_string(), wire: name.as_wire().to_vec() })
}

fn apex(zone: &ZoneName) -> Result<Name, TextError> {
    Ok(Name::from_wire(&zone.wire)?)
}

/// Parses an owner name from user input. Returns it in lowercase wire format, and as text in its original
/// case.
pub(crate) fn owner(zone: &ZoneName, text: &str) -> Result<(Vec<u8>, String), TextError> {
    let zone = apex(zone)?;
    let owner = present::typed_owner(text, &zone)?;
    if !owner.is_within(&zone) {
        return Err(RuleError::OutOfZone { owner, zone }.into());
    }
    Ok((owner.to_lowercase().as_wire().to_vec(), owner.to_string()))
}

/// Parses a record type and returns its stored spelling.
pub(crate) fn mnemonic(text: &str) -> Result<String, TextError> {
    Ok(present::type_name(type_number(text)?))
}

/// Parses a record type.
pub(crate) fn type_number(text: &str) -> Result<u16, TextError> {
    Ok(present::parse_type(text)?)
}

/// Parses and validates a record set. Returns its owner in lowercase wire format, and the record to store.
pub(crate) fn record_set(
    zone: &ZoneName,
    name: &str,
    rtype: &str,
    ttl_s: u32,
    data: &[String],
) -> Result<(Vec<u8>, RecordSetRecord), TextError> {
    let (key, owner) = owner(zone, name)?;
    let zone = apex(zone)?;
    let rtype = type_number(rtype)?;
    let data = data.iter().map(|text| present::parse_data(rtype, text, &zone));
    let data = data.collect::<Result<Vec<_>, DataError>>()?;
    let mut set = RrSet { owner: Name::parse(&owner)?, rtype, ttl: ttl_s, data };
    set.data.sort_unstable();
    check_servable(&zone, &set)?;
    Ok((key, to_stored(&set)))
}

/// Checks that a set follows the zone rules and compiles.
pub(crate) fn check_servable(zone: &Name, set: &RrSet) -> Result<(), TextError> {
    validate::record_set(zone, set)?;
    if set.rtype == rtype::DS && set.owner == *zone {
        return Err(TextError::ApexDs { zone: zone.clone() });
    }
    let soa = (set.rtype != rtype::SOA).then(|| placeholder_soa(zone));
    Zone::compile(zone.clone(), soa.into_iter().chain([set.clone()]))?;
    Ok(())
}

/// A dummy SOA, which `Zone::compile` requires.
fn placeholder_soa(zone: &Name) -> RrSet {
    let mut data = zone.as_wire().repeat(2);
    data.extend_from_slice(&[0; 20]);
    RrSet { owner: zone.clone(), rtype: rtype::SOA, ttl: 0, data: vec![data.into()] }
}

pub(crate) fn to_stored(set: &RrSet) -> RecordSetRecord {
    RecordSetRecord {
        name: set.owner.to_string(),
        rtype: present::type_name(set.rtype),
        ttl_s: set.ttl,
        data: set.data.iter().map(|data| present::stored_text(set.rtype, data)).collect(),
    }
}

/// Converts a stored set for display. RDATA that is stored in the generic form for the sake of older releases
/// is reformatted in its type's own syntax.
pub(crate) fn for_display(mut record: RecordSetRecord) -> RecordSetRecord {
    if record.data.iter().any(|data| data.starts_with("\\#"))
        && let Ok(set) = rrset(&record)
    {
        record.data = set.data.iter().map(|data| present::data_text(set.rtype, data)).collect();
    }
    record
}

/// Parses a stored set into the data plane's representation.
pub(crate) fn rrset(record: &RecordSetRecord) -> Result<RrSet, TextError> {
    let owner = Name::parse(&record.name)?;
    let rtype = type_number(&record.rtype)?;
    let data = record.data.iter().map(|text| present::parse_stored(rtype, text));
    let data = data.collect::<Result<Vec<_>, DataError>>()?;
    Ok(RrSet { owner, rtype, ttl: record.ttl_s, data })
}

/// Validates the SOA timers and makes its names absolute.
pub(crate) fn soa(zone: &ZoneName, soa: SoaRecord) -> Result<SoaRecord, TextError> {
    let zone = apex(zone)?;
    let seconds = [
        ("refresh_s", soa.refresh_s),
        ("retry_s", soa.retry_s),
        ("expire_s", soa.expire_s),
        ("minimum_s", soa.minimum_s),
        ("ttl_s", soa.ttl_s),
    ];
    if let Some(&(field, found)) = seconds.iter().find(|(_, found)| *found > TTL_MAX) {
        return Err(TextError::TimerOutOfRange { field, found });
    }
    let primary = present::typed_name(&soa.primary, &zone)?.to_string();
    let mailbox = present::typed_mailbox(&soa.mailbox, &zone)?.to_string();
    Ok(SoaRecord { primary, mailbox, ..soa })
}

/// A zone file that is to be imported.
#[derive(Debug, Default)]
pub(crate) struct ImportInput {
    /// The raw file contents.
    pub(crate) file: Bytes,
    /// The files that it includes.
    pub(crate) included: Included,
    /// Whether the SOA and apex NS records come from the file or from the zone.
    pub(crate) apex: Apex,
    /// The zone's current apex records, or `None` for a new zone.
    pub(crate) current_apex: Option<ApexRecords>,
    /// The size that the file may expand to.
    pub(crate) bytes_max: Option<usize>,
}

/// Parses and validates a complete zone file. Also returns the warnings for the user.
pub(crate) fn zone_file(zone: &ZoneName, input: &ImportInput) -> Result<(ZoneFile, Vec<String>), TextError> {
    let apex = apex(zone)?;
    let file = present::parse_files_within(
        &input.file,
        &input.included,
        &apex,
        input.bytes_max.unwrap_or(usize::MAX),
    )?;
    // Secondaries may have the file's serial, even if the zone keeps its own SOA.
    let file_serial = file.sets.iter().filter(|set| set.owner == apex).find_map(RrSet::serial);
    let mut adopted = adopt(&apex, file, input.apex, input.current_apex.as_ref())?;
    for set in &mut adopted.sets {
        set.data.sort_unstable();
    }
    let sets = adopted.sets;
    let keeps_apex = adopted.keeps_apex;
    validate::zone(&apex, &sets)?;
    let compiled = Zone::compile(apex.clone(), sets.iter().cloned())?;
    adopted.notes.extend(notes(&apex, validate::notes(&compiled)));
    drop(compiled);
    let missing = || RuleError::Missing { zone: apex.clone(), rtype: "SOA" };
    let soa_set = sets.iter().find(|set| set.rtype == rtype::SOA).ok_or_else(missing)?;
    let (record, serial) = decode_soa(soa_set).ok_or_else(missing)?;
    let is_retained = |set: &RrSet| keeps_apex && set.rtype == rtype::NS && set.owner == apex;
    let rows = sets.iter().filter(|set| set.rtype != rtype::SOA && !is_retained(set));
    let file = ZoneFile {
        soa: soa(zone, record)?,
        serial: file_serial.unwrap_or(serial),
        sets: rows.map(|set| (set.owner.to_lowercase().as_wire().to_vec(), to_stored(set))).collect(),
        records: sets.iter().map(|set| set.data.len() as u64).sum(),
        keeps_apex,
    };
    Ok((file, adopted.notes))
}

/// Formats warnings. Omits those for apex name servers without an address, which the zone's condition already
/// reports.
pub(crate) fn notes(zone: &Name, notes: Vec<Note>) -> impl Iterator<Item = String> {
    let is_in_condition = move |note: &Note| matches!(note, Note::NoAddress { owner, rtype, .. } if owner == zone && rtype == "NS");
    notes.into_iter().filter(move |note| !is_in_condition(note)).map(|note| note.to_string())
}

/// Decodes an SOA set into its fields and its serial.
pub(crate) fn decode_soa(set: &RrSet) -> Option<(SoaRecord, u32)> {
    let data = set.data.first()?;
    let (names, numbers) = data.split_last_chunk::<20>()?;
    let (primary, mailbox) = (1..names.len()).find_map(|index| {
        let (primary, mailbox) = names.split_at(index);
        Some((Name::from_wire(primary).ok()?, Name::from_wire(mailbox).ok()?))
    })?;
    let mut numbers = numbers.as_chunks::<4>().0.iter().map(|number| u32::from_be_bytes(*number));
    let serial = numbers.next()?;
    let soa = SoaRecord {
        primary: primary.to_string(),
        mailbox: mailbox.to_string(),
        refresh_s: numbers.next()?,
        retry_s: numbers.next()?,
        expire_s: numbers.next()?,
        minimum_s: numbers.next()?,
        ttl_s: set.ttl,
    };
    Some((soa, serial))
}

/// The lines of a stored set in a zone file.
pub(crate) fn zone_file_lines(set: RecordSetRecord) -> String {
    let RecordSetRecord { name, rtype, ttl_s, data } = for_display(set);
    // Other servers expect IANA's spelling of this type.
    let rtype = if rtype == "NSAPPTR" { "NSAP-PTR" } else { &rtype };
    data.iter().map(|data| format!("{name} {ttl_s} IN {rtype} {data}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone() -> ZoneName {
        zone_name("Example.NET").unwrap()
    }

    fn set(name: &str, rtype: &str, data: &[&str]) -> Result<RecordSetRecord, String> {
        let data: Vec<String> = data.iter().map(|text| (*text).to_owned()).collect();
        record_set(&zone(), name, rtype, 60, &data).map(|(_, set)| set).map_err(|error| error.to_string())
    }

    fn read(text: &str) -> Result<ZoneFile, TextError> {
        let file = ImportInput { file: text.to_owned().into(), ..ImportInput::default() };
        zone_file(&zone(), &file).map(|(file, _notes)| file)
    }

    #[test]
    fn zone_name_is_lowercased_and_validated() {
        assert_eq!(zone().text, "example.net.");
        for invalid in [".", "*.example.net", "", "a..b"] {
            zone_name(invalid).unwrap_err();
        }
    }

    #[test]
    fn equal_record_sets_are_equal_text() {
        let record = set("WWW", "a", &["192.0.2.2", "192.0.2.1"]).unwrap();
        assert_eq!(record, set("WWW.example.net.", "A", &["192.0.2.1", "192.0.2.2"]).unwrap());
        assert_eq!((record.name.as_str(), record.rtype.as_str()), ("WWW.example.net.", "A"));
    }

    #[test]
    fn stored_set_round_trips() {
        for (rtype, data) in [("MX", "10 mail"), ("TXT", "\"a b\" c"), ("TYPE65280", "\\# 2 abcd")] {
            let stored = set("@", rtype, &[data]).unwrap();
            let served = rrset(&stored).unwrap();
            assert_eq!(to_stored(&served), stored);
        }
    }

    #[test]
    fn unservable_set_is_rejected() {
        for (name, rtype, data) in [
            ("www.example.org.", "A", "192.0.2.1"),
            ("www", "A", "192.0.2"),
            ("www", "SOA", "a. b. 1 2 3 4 5"),
            ("www", "AXFR", "x"),
            ("*", "NS", "ns1"),
            ("@", "DS", "1 13 9 00"),
        ] {
            set(name, rtype, &[data]).unwrap_err();
        }
        let texts: Vec<String> = (0..400).map(|number| format!("\"{number:0>250}\"")).collect();
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        let error = set("big", "TXT", &texts).unwrap_err();
        assert!(error.contains("larger than a message"), "{error}");
    }

    #[test]
    fn zone_file_must_be_a_complete_valid_zone() {
        let soa = "@ 60 IN SOA ns1 hostmaster 7 1 2 3 4\n";
        let file = read(&format!("{soa}@ NS ns1\nns1 A 192.0.2.1\n")).unwrap();
        assert_eq!((file.serial, file.records, file.sets.len()), (7, 3, 2));
        assert_eq!(
            (file.soa.primary.as_str(), file.soa.minimum_s, file.soa.ttl_s),
            ("ns1.example.net.", 4, 60)
        );
        for invalid in ["", soa, "@ 60 IN NS ns1\n", &format!("{soa}@ NS ns1\nw CNAME a\nw A 192.0.2.1\n")] {
            read(invalid).unwrap_err();
        }
    }

    #[test]
    fn exported_lines_round_trip() {
        let soa = "@ 60 IN SOA ns1 hostmaster 7 1 2 3 4\n@ NS ns1\n";
        let file = read(&format!("{soa}a\\.b TXT \"x;y\" \"\\\"\"\n* CAA 0 issue \"ca\"\n")).unwrap();
        let lines: String = file.sets.iter().map(|(_, set)| zone_file_lines(set.clone())).collect();
        let reparsed = read(&format!("{soa}{lines}")).unwrap();
        assert_eq!(reparsed.sets, file.sets);
    }
}
