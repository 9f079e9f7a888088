//! Signed zones: the proofs in answers, and incremental signing. Scenarios check the cryptography with
//! Unbound and BIND.

use std::sync::Arc;

use flashdns_core::{
    Catalog, Change, Name, RrSet, Transport, Zone,
    dnssec::{Key, Signer},
    rtype,
};
use proptest::prelude::*;

use crate::helpers::{query, render, reply, with_edns, zone};

fn signer() -> Signer {
    let ksk = Key::new(&[1; 32], true).unwrap();
    let zsk = Key::new(&[2; 32], false).unwrap();
    let dnskeys = vec![ksk.dnskey().into(), zsk.dnskey().into()];
    let cdnskey = Some(ksk.dnskey().into());
    Signer { ksks: vec![ksk], zsks: vec![zsk], dnskeys, cdnskey, dnskey_ttl: 60, inception: 1, expiration: 2 }
}

fn query_with_dnssec(zone: &Zone, question: &str) -> String {
    let mut packet = with_edns(query(question), 1232, 0);
    *packet.iter_mut().nth_back(3).unwrap() = 0x80;
    let catalog = Catalog::from_iter([Arc::new(zone.clone())]);
    render(&reply(&catalog, &packet, Transport::Tcp).unwrap())
}

/// Section, owner and type of each record, with a `+` for each signature.
fn outline(reply: &str) -> String {
    let record = |line: &str| match line.replace("example.", "@").split(' ').collect::<Vec<_>>()[..] {
        [_, _, _, "RRSIG", ..] => "+".to_owned(),
        [section, owner, _, rtype, ..] => format!(", {section} {owner} {rtype}"),
        _ => line.to_owned(),
    };
    reply.lines().map(record).collect()
}

fn sorted(zone: &Zone) -> Vec<RrSet> {
    let mut sets: Vec<RrSet> = zone.rrsets().collect();
    sets.sort_by_key(|set| (set.owner.clone(), set.rtype));
    sets
}

#[test]
fn answers_carry_the_proofs_of_rfc_4035() {
    let text = "*.c CNAME x.w\nd DNAME w\na.ent TXT x\nsec NS ns\nsec DS 1 13 9 00\nsub NS a.sub\na.sub A 192.0.2.1\n*.w MX 1 ns\nm.w TXT x\n";
    let unsigned = zone("example", text);
    let signed = signer().sign(&unsigned, None).unwrap();
    let restored = Zone::compile(signed.name().clone(), signed.rrsets()).unwrap().presigned();
    for (question, expected) in [
        ("ns.example A", "NOERROR aa, ans ns.@ A+"),
        ("ns.example TXT", "NOERROR aa, aut @ SOA+, aut ns.@ NSEC+"),
        ("ent.example A", "NOERROR aa, aut @ SOA+, aut d.@ NSEC+"),
        ("a.example A", "NXDOMAIN aa, aut @ SOA+, aut @ NSEC+"),
        ("t.example A", "NXDOMAIN aa, aut @ SOA+, aut sub.@ NSEC+, aut @ NSEC+"),
        ("x.w.example A", "NOERROR aa, aut @ SOA+, aut m.w.@ NSEC+, aut *.w.@ NSEC+"),
        (
            "x.c.example MX",
            "NOERROR aa, ans x.c.@ CNAME+, ans x.w.@ MX+, aut *.c.@ NSEC+, aut m.w.@ NSEC+, add ns.@ A+",
        ),
        ("m.d.example TXT", "NOERROR aa, ans d.@ DNAME+, ans m.d.@ CNAME, ans m.w.@ TXT+"),
        ("x.sec.example A", "NOERROR, aut sec.@ NS, aut sec.@ DS+, add ns.@ A+"),
        ("x.sub.example A", "NOERROR, aut sub.@ NS, aut sub.@ NSEC+, add a.sub.@ A"),
        ("sub.example DS", "NOERROR aa, aut @ SOA+, aut sub.@ NSEC+"),
    ] {
        assert_eq!(outline(&query_with_dnssec(&signed, question)), expected, "{question}");
        assert_eq!(query_with_dnssec(&restored, question), query_with_dnssec(&signed, question));
        let without_do = |zone: &Zone| {
            reply(&Catalog::from_iter([Arc::new(zone.clone())]), &query(question), Transport::Tcp)
        };
        assert_eq!(without_do(&signed), without_do(&unsigned), "{question}");
    }
}

#[test]
fn nsec_chain_survives_growing_and_shrinking() {
    let signer = signer();
    let mut before = zone("example", "");
    let mut signed = signer.sign(&before, None).unwrap();
    for range in ["1-600", "400-450"] {
        let after = zone("example", &format!("$GENERATE {range} long-prefix-$ NS ns\n"));
        signed = signer.sign_changes(&after, &before, &signed).unwrap();
        assert_eq!(sorted(&signed), sorted(&signer.sign(&after, Some(&signed)).unwrap()));
        assert!(
            query_with_dnssec(&signed, "long-prefix-420x.example A")
                .contains("long-prefix-420.example. 60 NSEC long-prefix-421")
        );
        before = after;
    }
}

fn change() -> impl Strategy<Value = Change> {
    let types = prop::sample::select(vec![rtype::PTR, rtype::PTR, rtype::NS, rtype::DNAME]);
    (r"((a|B|\*|\\000)\.){1,3}example", types, 0..3_u32).prop_map(|(owner, rtype, ttl)| {
        let owner = Name::parse(&owner).unwrap();
        if ttl == 0 {
            Change::Delete { owner, rtype }
        } else {
            Change::Put(RrSet { owner, rtype, ttl, data: vec![[0].into()] })
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn incremental_signing_equals_signing_from_scratch(steps in prop::collection::vec(prop::collection::vec(change(), 1..5), 1..25)) {
        let signer = signer();
        let mut before = zone("example", "");
        let mut signed = signer.sign(&before, None).unwrap();
        for changes in steps {
            let after = before.with_changes(&changes).unwrap();
            signed = signer.sign_changes(&after, &before, &signed).unwrap();
            prop_assert_eq!(sorted(&signed), sorted(&signer.sign(&after, Some(&signed)).unwrap()));
            before = after;
        }
        prop_assert_eq!(sorted(&signed), sorted(&signer.sign(&before, None).unwrap()));
    }
}

#[test]
fn unavailable_zone_fails_every_query() {
    let zone = zone("example", "* A 192.0.2.1\n").to_unavailable().unwrap();
    for question in ["example SOA", "example ANY", "example DNSKEY", "ns.example A", "a.b.example A"] {
        assert_eq!(query_with_dnssec(&zone, question), "SERVFAIL aa", "{question}");
    }
}
