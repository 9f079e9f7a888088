//! Textual DNS input: zone files, and names and record data as users type them.

use std::sync::Arc;

use flashdns_core::{
    Catalog, Name, RrSet, Transport, Zone, answer,
    message::{Message, opcode},
    present::{self, Included},
    validate,
};

use super::{ORIGIN, SETS, ZONE_FILE, check_data};

/// The quota for the parsed records. It is small, so that `$GENERATE` does not slow the fuzzer.
const QUOTA_BYTES: usize = 16 << 10;

/// The input is a zone file that can include itself, and also a type followed by its record data.
pub(crate) fn check(input: &[u8]) -> bool {
    let is_data = str::from_utf8(input).is_ok_and(check_user_input);
    let included =
        Included::from([("self".to_owned(), input.to_vec()), ("other".to_owned(), b"@ TXT x".into())]);
    let file = match present::parse_files_within(input, &included, &ORIGIN, QUOTA_BYTES) {
        Ok(file) => file,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            return is_data;
        }
    };
    assert!(file.notes.iter().all(|note| !note.to_string().is_empty()));
    assert_eq!(file.records, file.sets.iter().map(|set| set.data.len()).sum::<usize>());
    for set in &file.sets {
        assert!(set.data.iter().all(|data| check_data(set.rtype, data)), "{set:?}");
    }
    if validate::zone(&ORIGIN, &file.sets).is_ok() {
        check_zone(&file.sets);
    }
    true
}

fn check_user_input(text: &str) -> bool {
    let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
    if let Ok(name) = Name::parse_in(first, &ORIGIN) {
        assert_eq!(Name::parse(&name.to_string()).expect("a valid name").as_wire(), name.as_wire());
    }
    let Ok(rtype) = present::parse_type(first) else { return false };
    let Ok(data) = present::parse_data(rtype, rest, &ORIGIN) else { return false };
    assert!(check_data(rtype, &data), "{data:?}");
    true
}

/// A valid zone can be served, and importing its export yields the same zone.
fn check_zone(sets: &[RrSet]) {
    let zone = Arc::new(Zone::compile(ORIGIN.clone(), sets.to_vec()).expect("a valid zone compiles"));
    let mut exported = String::new();
    present::export(&zone, &mut exported).unwrap();
    let imported = present::parse_file(&exported, &ORIGIN).expect("a valid export");
    assert_eq!(sorted(&imported.sets), sorted(sets), "{exported}");
    let catalog = Catalog::from_iter([zone]);
    let mut reply = vec![0; u16::MAX.into()];
    for set in sets {
        let query = Message::request(7, opcode::QUERY, set.owner.clone(), set.rtype);
        let length = answer(&catalog, &query.encode(), Transport::Tcp, &mut reply).expect("a reply");
        assert!(Message::parse(&reply[..length]).is_some_and(|reply| reply.responds_to(&query)), "{set:?}");
    }
}

/// The order of records within a set has no meaning.
fn sorted(sets: &[RrSet]) -> Vec<RrSet> {
    let mut sets = sets.to_vec();
    sets.iter_mut().for_each(|set| set.data.sort());
    sets
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let apex = "@ SOA ns.other. host 1 2 3 4 5\n@ NS ns.other.\n";
    let directives = "$GENERATE 1-5/2 host${1,3,x} A 192.0.2.$\n$INCLUDE other sub\n";
    let signatures = "@ RRSIG A 13 1 60 20300101000000 1 1 example. AQID\n@ NSEC a A TYPE300\n\
                      @ NSEC3PARAM 1 0 0 -\na NSEC3 1 0 0 ab 00000000 A\n";
    let mut seeds = vec![ZONE_FILE.to_owned(), format!("{apex}{directives}"), format!("{apex}{signatures}")];
    for set in SETS.iter() {
        let data = present::data_text(set.rtype, &set.data[0]);
        seeds.push(format!("{} {data}", present::type_name(set.rtype)));
    }
    let mut seeds: Vec<_> = seeds.into_iter().map(String::into_bytes).collect();
    seeds.push(format!("\u{feff}{apex}").encode_utf16().flat_map(u16::to_le_bytes).collect());
    seeds
}
