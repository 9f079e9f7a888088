//! Dynamic update semantics (RFC 2136) and per-key grants.

use flashdns_core::{
    Name,
    message::{Message, Record},
    present, rtype,
    update::{Grant, evaluate},
};

use crate::helpers::zone;

fn name(text: &str) -> Name {
    Name::parse_in(text, &"example".parse().unwrap()).unwrap()
}

/// Records as `OWNER CLASS TYPE [DATA]`, separated by commas.
fn records(text: &str) -> Vec<Record> {
    let record = |text: &str| {
        let fields: Vec<&str> = text.splitn(4, ' ').collect();
        let class = match fields[1] {
            "IN" => rtype::CLASS_IN,
            "NONE" => rtype::CLASS_NONE,
            _ => rtype::CLASS_ANY,
        };
        let rtype = present::parse_type(fields[2]).unwrap_or(rtype::ANY);
        let data = fields.get(3).map(|data| present::parse_data(rtype, data, &name("@")).unwrap());
        Record { owner: name(fields[0]), rtype, class, ttl: 0, data: data.unwrap_or_default() }
    };
    text.split_terminator(", ").map(record).collect()
}

/// The response code, or the changed sets with their sizes.
fn update(grant: &Grant, prerequisites: &str, changes: &str) -> String {
    let zone =
        zone("example", "@ TXT x\nw MX 1 a\nw MX 2 b\nc CNAME w\n_acme.m TXT x\n_acme.m A 192.0.2.1\n");
    let mut message = Message::default();
    message.answers = records(prerequisites);
    message.authority = records(changes);
    match evaluate(zone.name(), zone.rrsets().collect(), &message, grant) {
        Ok(sets) => {
            sets.iter().map(|set| format!("{}={};", present::type_name(set.rtype), set.data.len())).collect()
        }
        Err(rcode) => format!("{rcode:?}"),
    }
}

#[test]
fn failed_prerequisite_rejects_update() {
    for (prerequisites, expected) in [
        ("W ANY ANY, w ANY MX, w NONE A, m NONE ANY, w IN MX 2 B, w IN MX 1 a", "TXT=1;"),
        ("m ANY ANY", "NxDomain"),
        ("w NONE ANY", "YxDomain"),
        ("w ANY A", "NxRrset"),
        ("w NONE MX", "YxRrset"),
        ("w IN MX 1 a", "NxRrset"),
        ("w ANY MX 1 a", "FormErr"),
        ("other. ANY ANY", "NotZone"),
    ] {
        assert_eq!(update(&Grant::default(), prerequisites, "n IN TXT x"), expected, "{prerequisites}");
    }
}

#[test]
fn changes_apply_in_order_and_keep_the_zone_valid() {
    for (changes, expected) in [
        ("w IN MX 3 c, w IN MX 1 A", "MX=3;"),
        ("w NONE MX 1 A", "MX=1;"),
        ("w ANY ANY, w IN CNAME x", "MX=0;CNAME=1;"),
        ("w IN CNAME x, c IN TXT x", ""),
        ("c IN CNAME x", "CNAME=1;"),
        ("@ ANY ANY", "TXT=0;"),
        ("@ ANY NS, @ ANY SOA, @ NONE NS ns", ""),
        ("@ IN SOA a b 1 1 1 1 1", ""),
        ("@ IN SOA a b 2 1 1 1 1", "SOA=1;"),
        ("n IN TXT x, n IN A", "FormErr"),
        ("@ ANY DNSKEY", "Refused"),
    ] {
        assert_eq!(update(&Grant::default(), "", changes), expected, "{changes}");
    }
}

#[test]
fn key_changes_only_its_names_and_types() {
    let grant = Grant { names: ["_acme.*", "*.dyn", "exact"].map(name).into(), types: vec![rtype::TXT] };
    for owner in ["_acme", "_ACME.a.b", "a.b.dyn", "Exact"] {
        assert_eq!(update(&grant, "", &format!("{owner} IN TXT x")), "TXT=1;", "{owner}");
    }
    for owner in ["@", "*", "a._acme", "_acmex", r"_acme\.a", "dyn", "a.exact"] {
        assert_eq!(update(&grant, "", &format!("_acme IN TXT x, {owner} IN TXT x")), "Refused", "{owner}");
    }
    for changes in ["_acme IN NS ns", "_acme.m ANY A", "_acme.m ANY ANY"] {
        assert_eq!(update(&grant, "", changes), "Refused", "{changes}");
    }
}
