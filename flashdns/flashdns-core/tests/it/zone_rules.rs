//! Zone validation errors, warnings and compilation errors.

use flashdns_core::{Change, Name, RrSet, Zone, present, validate};

use crate::helpers::{ZONE_HEADER, zone};

fn apex() -> Name {
    "example".parse().unwrap()
}

fn sets(text: &str) -> Vec<RrSet> {
    present::parse_file(text, &apex()).unwrap().sets
}

/// Validates the zone made of [`ZONE_HEADER`] and `text`. Returns "accepted" or the error message.
fn validate_zone(text: &str) -> String {
    match validate::zone(&apex(), &sets(&format!("{ZONE_HEADER}{text}"))) {
        Ok(()) => "accepted".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn valid_zones_are_accepted() {
    for text in [
        "",
        "www A 192.0.2.1\n*.x TXT w\na.*.x TXT w\n",
        "a CNAME b\na RRSIG \\# 0\n".split_once("a RRSIG").unwrap().0,
        "sub NS ns.sub\nns.sub A 192.0.2.1\nsub DS 1 13 2 00\n",
        "d DNAME org.\nd A 192.0.2.1\nda A 192.0.2.1\n",
        "a 2147483647 A 192.0.2.1\nb 0 A 192.0.2.1\n",
    ] {
        assert_eq!(validate_zone(text), "accepted", "{text}");
    }
}

#[test]
fn rule_errors_explain_the_violation() {
    for (text, message) in [
        ("a CNAME b\na A 192.0.2.1\n", "a.example. CNAME: cannot coexist with A at the same name"),
        ("@ CNAME b\n", "example. CNAME: cannot coexist with NS at the zone apex"),
        ("a CNAME b\na CNAME c\n", "a.example. CNAME: 2 records; expected 1 to 1"),
        ("a DNAME b.\na DNAME c.\n", "a.example. DNAME: 2 records; expected 1 to 1"),
        ("@ SOA a b 1 2 3 4 5\n", "example. SOA: 2 records; expected 1 to 1"),
        ("a SOA a b 1 2 3 4 5\n", "a.example. SOA: only allowed at the zone apex, example."),
        ("a 2147483648 A 192.0.2.1\n", "a.example. A: TTL 2147483648; expected 0 to 2147483647 seconds"),
        ("*.a NS b\n", "*.a.example. NS: a wildcard cannot have this type"),
        ("*.a DNAME b.\n", "*.a.example. DNAME: a wildcard cannot have this type"),
        ("d DNAME org.\nx.y.d A 192.0.2.1\n", "x.y.d.example. A: is below the DNAME of d.example."),
    ] {
        assert!(validate_zone(text).starts_with(message), "{text}: {}", validate_zone(text));
    }
}

#[test]
fn zone_without_soa_or_ns_is_rejected() {
    let error_for = |text: &str| validate::zone(&apex(), &sets(text)).unwrap_err().to_string();
    assert_eq!(error_for("@ 1 NS ns\n"), "example.: no SOA record at the zone apex");
    let soa = "@ 1 SOA ns host 1 2 3 4 5\nsub NS ns\n";
    assert_eq!(error_for(soa), "example.: no NS record at the zone apex");
}

#[test]
fn single_record_set_is_validated() {
    let valid =
        RrSet { owner: "a.example".parse().unwrap(), rtype: 1, ttl: 1, data: vec![Box::new([1, 2, 3, 4])] };
    let error_for = |change: &dyn Fn(&mut RrSet)| {
        let mut set = valid.clone();
        change(&mut set);
        validate::record_set(&apex(), &set).unwrap_err().to_string()
    };
    assert!(validate::record_set(&apex(), &valid).is_ok());
    let duplicate_error = error_for(&|set| set.data.push(set.data[0].clone()));
    assert_eq!(duplicate_error, "a.example. A: 1.2.3.4 appears twice");
    assert!(error_for(&|set| set.data.clear()).contains("0 records; expected 1 to 4000"));
    assert!(error_for(&|set| set.data = vec![Box::new([1])]).contains(r"\# 1 01 is invalid for this type"));
    assert!(error_for(&|set| set.owner = "a.other".parse().unwrap()).contains("is not in zone example."));
    assert!(error_for(&|set| set.rtype = 255).contains("cannot be in a zone"));
}

#[test]
fn duplicate_detection_ignores_name_case() {
    let data = |text| present::parse_data(2, text, &apex()).unwrap();
    let set = RrSet { owner: apex(), rtype: 2, ttl: 1, data: vec![data("NS"), data("ns")] };
    assert!(
        validate::record_set(&apex(), &set).unwrap_err().to_string().contains("ns.example. appears twice")
    );
}

/// The warnings for the zone made of [`ZONE_HEADER`] and `text`.
fn notes(text: &str) -> Vec<String> {
    validate::notes(&zone("example", text)).iter().map(ToString::to_string).collect()
}

#[test]
fn likely_mistakes_get_notes() {
    assert_eq!(notes("sub NS ns.sub\nns.sub A 192.0.2.1\nsub DS 1 13 2 00\n@ MX 1 out.org.\n"), [""; 0]);
    assert_eq!(
        notes("a CNAME x.d\nd DNAME out.org.\nb CNAME x.w\n*.w A 192.0.2.1\nc CNAME x.s\ns NS out.org.\n"),
        [""; 0]
    );
    for (text, part) in [
        ("@ NS lame\n", "example. NS: lame.example. is inside the zone, but has no A or AAAA record"),
        ("sub NS ns.sub\n", "sub.example. NS: ns.sub.example. is inside the zone, but has no A or AAAA"),
        ("@ MX 1 al\nal CNAME ns\n", "example. MX: al.example. is an alias"),
        ("sub NS out.org.\nx.sub TXT no\n", "x.sub.example.: is below the delegation of sub.example."),
        ("sub NS out.org.\nsub TXT no\n", "sub.example.: is below the delegation of sub.example."),
        ("@ MX 1 lost\n", "example. MX: lost.example. is inside the zone, but has no A or AAAA record"),
        (
            "a CNAME b.example\n",
            "a.example. CNAME: b.example.example. has the zone's name twice; is a final dot missing, as in b.example.?",
        ),
        ("a RP h.example .\n", "a.example. RP: h.example.example. has the zone's name twice"),
        ("a.example A 192.0.2.1\n", "a.example.example. A: a.example.example. has the zone's name twice"),
        ("@ TXT v=spf1 -all\n", "example. TXT: \"v=spf1-all\" is not a valid SPF record"),
        ("@ TXT \"v=spf1 -all\"\n@ TXT \"v=spf1 mx\"\n", "example. TXT: 2 SPF records"),
        ("_dmarc TXT v=DMARC1; p=none\n", "_dmarc.example. TXT: \"v=DMARC1\" looks truncated"),
        (
            "@ TXT \"\u{201c}v=spf1 -all\u{201d}\"\n",
            "example. TXT: \"\u{201c}v=spf1 -all\u{201d}\": '\u{201c}' is not valid",
        ),
        ("@ TXT \"v=spf1 mx\u{a0}-all\"\n", "example. TXT: \"v=spf1 mx\\u{a0}-all\": '\\u{a0}' is not valid"),
        ("@ MX 1 b.example\n", "example. MX: b.example.example. has the zone's name twice"),
        (
            "@ MX 1 mx.out.test\n",
            "example. MX: mx.out.test.example. is inside the zone, but has no A or AAAA record; add one; is a final dot \
             missing, as in mx.out.test.?",
        ),
        (
            "a CNAME shops.out.test\n",
            "a.example. CNAME: shops.out.test.example. is inside the zone, but does not exist; is a final dot missing, as in \
             shops.out.test.?",
        ),
        ("a PTR b\n", "a.example. PTR: b.example. is inside the zone, but does not exist"),
        ("a NSEC b A\n", "a.example. NSEC: adding DNSSEC records does not sign a zone"),
    ] {
        let notes = notes(text);
        assert!(notes.len() == 1 && notes[0].starts_with(part), "{text}: {notes:?}");
    }
}

#[test]
fn notes_on_checks_only_given_sets() {
    let zone = zone("example", "@ MX 1 lost\nsub NS out.org.\nx.sub TXT no\nns2.sub A 192.0.2.1\n");
    let notes = |owner: &str, rtype| {
        validate::notes_on(&zone, [(&owner.parse().unwrap(), rtype)])
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    assert!(notes("example", 15)[0].contains("lost.example."));
    assert!(notes("x.sub.example", 16)[0].contains("is below the delegation"));
    assert_eq!(
        (notes("ns.example", 1), notes("ns2.sub.example", 1), notes("gone.example", 1)),
        Default::default()
    );
}

#[test]
fn ambiguous_relative_owner_gets_note() {
    let zone = zone("example", "www A 192.0.2.1\n");
    let note_for = |input: &str| {
        let owner = present::typed_owner(input, &apex()).unwrap();
        validate::relative_owner_note(&zone, input, &owner).map(|note| note.to_string())
    };
    assert_eq!(
        note_for("www.else.test").as_deref(),
        Some("www.else.test. was read as www.else.test.example., relative to the zone")
    );
    for unambiguous in ["a", "@", "a.example", "a.example.", "a.www", "_sip._tcp", "*"] {
        assert_eq!(note_for(unambiguous), None, "{unambiguous}");
    }
}

#[test]
fn changes_cannot_put_names_below_dname() {
    let zone = zone("example", "x.old A 192.0.2.1\nd DNAME out.org.\nb.was A 192.0.2.1\n");
    let put = |owner: &str, rtype: &str, data: &str| {
        let rtype = present::parse_type(rtype).unwrap();
        let data = vec![present::parse_data(rtype, data, &apex()).unwrap()];
        Change::Put(RrSet { owner: owner.parse().unwrap(), rtype, ttl: 1, data })
    };
    let check = |changes: &[Change]| {
        let after = zone.with_changes(changes).unwrap();
        validate::below_dname(&zone, &after, changes).map_err(|error| error.to_string())
    };
    assert!(
        check(&[put("old.example", "DNAME", "out.org.")])
            .unwrap_err()
            .contains("would hide the names below it")
    );
    assert!(
        check(&[put("a.b.d.example", "A", "192.0.2.1")])
            .unwrap_err()
            .contains("is below the DNAME of d.example.")
    );
    let delete = Change::Delete { owner: "x.old.example".parse().unwrap(), rtype: 1 };
    assert_eq!(check(&[delete, put("old.example", "DNAME", "out.org.")]), Ok(()));
    assert_eq!(
        check(&[put("d.example", "DNAME", "other.org."), put("dd.example", "A", "192.0.2.1")]),
        Ok(())
    );
}

#[test]
fn notes_are_bounded() {
    let many: String = (0..300).map(|i| format!("s{i} NS n.s{i}\n")).collect();
    assert_eq!(notes(&many).len(), validate::NOTES_MAX);
}

#[test]
fn lame_name_servers_are_found() {
    let zone = zone(
        "example",
        "@ NS lame\n@ NS out.org.\n@ NS ns.sub\nsub NS out.org.\n@ NS a.w\n*.w A 192.0.2.1\n",
    );
    let lame: Vec<String> = validate::lame_name_servers(&zone).iter().map(ToString::to_string).collect();
    assert_eq!(lame, ["lame.example."]);
}

#[test]
fn compilation_rejects_unservable_sets() {
    let error_for = |change: Change| zone("example", "").with_changes(&[change]).unwrap_err().to_string();
    let put = |owner: &str, rtype, data: Vec<Box<[u8]>>| {
        error_for(Change::Put(RrSet { owner: owner.parse().unwrap(), rtype, ttl: 1, data }))
    };
    assert!(put("a.org", 1, vec![Box::new([1; 4])]).contains("a.org. is not in zone example."));
    assert!(put("a.example", 1, vec![]).contains("is empty"));
    assert!(put("a.example", 1, vec![Box::new([1; 5])]).contains("malformed"));
    assert!(put("a.example", 255, vec![Box::new([])]).contains("cannot be in a zone"));
    assert!(put("a.example", 6, vec![Box::new([])]).contains("at its apex"));
    assert!(put("a.example", 16, vec![vec![0; 65_500].into()]).contains("larger than a message"));
    let delete = Change::Delete { owner: apex(), rtype: 6 };
    assert!(error_for(delete).contains("no SOA record at the apex"));
    let duplicate_sets = [sets(ZONE_HEADER), sets("ns 1 A 192.0.2.1\n")].concat();
    assert!(
        Zone::compile(apex(), duplicate_sets).unwrap_err().to_string().contains("two record sets of type 1")
    );
}
