//! Questions for names, and what becomes of them.

use domain::{
    base::{
        ParsedName,
        zonefile_fmt::{DisplayKind, ZonefileFmt as _},
    },
    rdata::AllRecordData,
};
use photon_records::DesiredState as _;
use prismnet_fabric::Vni;
use rand::{SeedableRng as _, rngs::StdRng};
use uuid::Uuid;

use super::*;
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{NetworkRecord, PortRecord},
    },
    plan::examples::{self, Cloud},
    services::examples::{Fixture, damaged, guest},
};

fn question(name: &str, rtype: Rtype) -> Vec<u8> {
    let mut question = MessageBuilder::new_vec().question();
    question.header_mut().set_rd(true);
    question.push((&name.parse::<Name<Vec<u8>>>().unwrap(), rtype)).unwrap();
    let mut question = question.additional();
    question.opt(|_| Ok(())).unwrap();
    question.finish()
}

/// The code of a reply and its data.
fn read(reply: &[u8]) -> (Rcode, String) {
    let reply = Message::from_octets(reply).unwrap();
    assert!(reply.header().qr() && reply.header().ra() && reply.opt().is_some());
    let data = reply.answer().unwrap().limit_to::<AllRecordData<&[u8], ParsedName<&[u8]>>>();
    let data = data.map(|record| record.unwrap().data().display_zonefile(DisplayKind::Simple).to_string());
    (reply.header().rcode(), data.collect::<Vec<_>>().join(" "))
}

/// What a port gets; `None`: somebody outside is asked.
fn ask(book: &GuestDirectory, port: Uuid, name: &str, rtype: Rtype) -> Option<(Rcode, String)> {
    match answer(book, &guest(book, port), &question(name, rtype)).unwrap() {
        Fate::Answered(reply) => Some(read(&reply)),
        Fate::Open => None,
    }
}

fn known(data: &str) -> Option<(Rcode, String)> {
    Some((Rcode::NOERROR, data.to_owned()))
}

fn nobody() -> Option<(Rcode, String)> {
    Some((Rcode::NXDOMAIN, String::new()))
}

#[test]
fn port_has_a_name_for_as_long_as_it_is_there() {
    let mut town = Fixture::new();
    town.port(|port| port.dns_name = "web".to_owned());
    let neighbor = town.cloud.port((town.network, town.subnets[0]), "10.0.0.6", "host-2");
    let book = town.book();
    let find = |name: &str, rtype| ask(&book, town.port, name, rtype);
    assert_eq!(find("WEB.Internal", Rtype::A), known("10.0.0.5"));
    assert_eq!(find("web.internal", Rtype::AAAA), known("fd00:1::5"));
    assert_eq!(find("web.internal", Rtype::MX), known(""));
    assert_eq!(find("internal", Rtype::A), known(""));
    assert_eq!(find("host-10-0-0-6.internal", Rtype::A), known("10.0.0.6"));
    assert_eq!(find("5.0.0.10.in-addr.arpa", Rtype::PTR), known("web.internal."));
    assert_eq!(find("7.0.0.10.in-addr.arpa", Rtype::PTR), nobody());
    let ipv6 = format!("5.{}1.0.0.0.0.0.d.f.ip6.arpa", "0.".repeat(23));
    assert_eq!(find(&ipv6, Rtype::PTR), known("web.internal."));
    for outside in ["example.org", "webinternal", "8.8.8.8.in-addr.arpa", "10.in-addr.arpa", "."] {
        assert_eq!(find(outside, Rtype::A), None, "{outside}");
    }
    let key = keys::object(Kind::Port, "shop", neighbor);
    town.cloud.wanted.remove(&key);
    let book = town.book();
    assert_eq!(ask(&book, town.port, "host-10-0-0-6.internal", Rtype::A), nobody());
}

/// A network with a port that is called `db`.
fn shop(cloud: &mut Cloud, vni: Vni, cidr: &str, address: &str) -> ((Uuid, Uuid), Uuid) {
    let place = cloud.network(vni, cidr);
    let port = examples::port(place, address.parse().unwrap(), "host-1");
    let id = Uuid::now_v7();
    let port = PortRecord { dns_name: "db".to_owned(), ..port };
    cloud.put(&keys::object(Kind::Port, "shop", id), &port);
    (place, id)
}

#[test]
fn names_are_seen_as_far_as_routers_lead() {
    let mut town = Fixture::new();
    let cloud = &mut town.cloud;
    let (first, port) = shop(cloud, 2, "10.2.0.0/24", "10.2.0.5");
    let (second, neighbor) = shop(cloud, 3, "10.3.0.0/24", "10.3.0.5");
    let (_, stranger) = shop(cloud, 4, "10.2.0.0/24", "10.2.0.9");
    let domain = NetworkRecord { dns_domain: "b.example.".to_owned(), ..examples::network(3) };
    cloud.put(&keys::object(Kind::Network, "shop", second.0), &domain);
    let ends = [(first, "10.2.0.1"), (second, "10.3.0.1")];
    let ends = ends.map(|(place, address)| (place.1, cloud.own_port(place, address)));
    cloud.put(&keys::object(Kind::Router, "shop", Uuid::now_v7()), &examples::router(&ends, None));
    let book = town.book();
    assert_eq!(ask(&book, port, "db.internal", Rtype::A), known("10.2.0.5"));
    assert_eq!(ask(&book, port, "db.b.example", Rtype::A), known("10.3.0.5"));
    assert_eq!(ask(&book, neighbor, "db.internal", Rtype::A), known("10.2.0.5"));
    assert_eq!(ask(&book, neighbor, "5.0.2.10.in-addr.arpa", Rtype::PTR), known("db.internal."));
    // Others have the same names and addresses, and know nothing of these.
    assert_eq!(ask(&book, stranger, "db.internal", Rtype::A), known("10.2.0.9"));
    assert_eq!(ask(&book, stranger, "5.0.2.10.in-addr.arpa", Rtype::PTR), nobody());
    assert_eq!(ask(&book, stranger, "db.b.example", Rtype::A), None);
    assert_eq!(ask(&book, town.port, "db.internal", Rtype::A), nobody());
}

#[test]
fn answer_that_is_too_long_for_a_datagram_says_so() {
    let (query, long) = (question("example.org", Rtype::TXT), vec![0; 1_233]);
    assert_eq!(fitted(&query, vec![0; 512]).unwrap(), vec![0; 512]);
    let short = fitted(&query, long).unwrap();
    assert!(Message::from_octets(&short).unwrap().header().tc() && short.len() < 100);
    assert_eq!(read(&failure(&query).unwrap()).0, Rcode::SERVFAIL);
}

#[test]
fn what_is_no_question_is_refused_or_ignored() {
    let mut town = Fixture::new();
    let book = town.book();
    let guest = guest(&book, town.port);
    let code = |query: &[u8]| match answer(&book, &guest, query)? {
        Fate::Answered(reply) => Some(read(&reply).0),
        Fate::Open => None,
    };
    let mut query = question("web.internal", Rtype::AXFR);
    assert_eq!(code(&query), Some(Rcode::REFUSED));
    query[2] |= 0x10;
    assert_eq!(code(&query), Some(Rcode::NOTIMP));
    query[2] |= 0x80;
    assert_eq!((code(&query), code(&query[..11])), (None, None));
    let (query, mut random) = (question("web.internal", Rtype::A), StdRng::seed_from_u64(1035));
    for _ in 0..20_000 {
        let damaged = damaged(&query, &mut random);
        if let Some(Fate::Answered(reply)) = answer(&book, &guest, &damaged) {
            assert!(fitted(&damaged, reply).is_some());
        }
        drop(failure(&damaged));
    }
}
