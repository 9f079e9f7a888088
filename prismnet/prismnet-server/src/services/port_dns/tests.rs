//! Tests of local DNS resolution.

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
    plan::fixtures::{self, Cloud},
    services::fixtures::{Fixture, corrupt, guest},
};

fn encode_query(name: &str, rtype: Rtype) -> Vec<u8> {
    let mut question = MessageBuilder::new_vec().question();
    question.header_mut().set_rd(true);
    question.push((&name.parse::<Name<Vec<u8>>>().unwrap(), rtype)).unwrap();
    let mut question = question.additional();
    question.opt(|_| Ok(())).unwrap();
    question.finish()
}

/// Returns a reply's response code and record data.
fn parse_reply(reply: &[u8]) -> (Rcode, String) {
    let reply = Message::from_octets(reply).unwrap();
    assert!(reply.header().qr() && reply.header().ra() && reply.opt().is_some());
    let data = reply.answer().unwrap().limit_to::<AllRecordData<&[u8], ParsedName<&[u8]>>>();
    let data = data.map(|record| record.unwrap().data().display_zonefile(DisplayKind::Simple).to_string());
    (reply.header().rcode(), data.collect::<Vec<_>>().join(" "))
}

/// Resolves a name on behalf of a port. Returns `None` if the query would be forwarded.
fn lookup(directory: &GuestDirectory, port: Uuid, name: &str, rtype: Rtype) -> Option<(Rcode, String)> {
    match resolve(directory, &guest(directory, port), &encode_query(name, rtype)).unwrap() {
        Resolution::Answered(reply) => Some(parse_reply(&reply)),
        Resolution::Forward => None,
    }
}

fn noerror(data: &str) -> Option<(Rcode, String)> {
    Some((Rcode::NOERROR, data.to_owned()))
}

fn nxdomain() -> Option<(Rcode, String)> {
    Some((Rcode::NXDOMAIN, String::new()))
}

#[test]
fn port_name_resolves_until_port_is_deleted() {
    let mut fixture = Fixture::new();
    fixture.set_port(|port| port.dns_name = "web".to_owned());
    let neighbor = fixture.cloud.add_port((fixture.network, fixture.subnets[0]), "10.0.0.6", "host-2");
    let directory = fixture.directory();
    let find = |name: &str, rtype| lookup(&directory, fixture.port, name, rtype);
    assert_eq!(find("WEB.Internal", Rtype::A), noerror("10.0.0.5"));
    assert_eq!(find("web.internal", Rtype::AAAA), noerror("fd00:1::5"));
    assert_eq!(find("web.internal", Rtype::MX), noerror(""));
    assert_eq!(find("internal", Rtype::A), noerror(""));
    assert_eq!(find("host-10-0-0-6.internal", Rtype::A), noerror("10.0.0.6"));
    assert_eq!(find("5.0.0.10.in-addr.arpa", Rtype::PTR), noerror("web.internal."));
    assert_eq!(find("7.0.0.10.in-addr.arpa", Rtype::PTR), nxdomain());
    let ipv6 = format!("5.{}1.0.0.0.0.0.d.f.ip6.arpa", "0.".repeat(23));
    assert_eq!(find(&ipv6, Rtype::PTR), noerror("web.internal."));
    for external_name in ["example.org", "webinternal", "8.8.8.8.in-addr.arpa", "10.in-addr.arpa", "."] {
        assert_eq!(find(external_name, Rtype::A), None, "{external_name}");
    }
    let key = keys::object(Kind::Port, "shop", neighbor);
    fixture.cloud.desired.remove(&key);
    let directory = fixture.directory();
    assert_eq!(lookup(&directory, fixture.port, "host-10-0-0-6.internal", Rtype::A), nxdomain());
}

/// Adds a network with a port named `db`.
fn add_network_with_db(cloud: &mut Cloud, vni: Vni, cidr: &str, address: &str) -> ((Uuid, Uuid), Uuid) {
    let network_and_subnet = cloud.add_network(vni, cidr);
    let port = fixtures::port(network_and_subnet, address.parse().unwrap(), "host-1");
    let id = Uuid::now_v7();
    let port = PortRecord { dns_name: "db".to_owned(), ..port };
    cloud.put(&keys::object(Kind::Port, "shop", id), &port);
    (network_and_subnet, id)
}

#[test]
fn names_are_visible_only_across_routers() {
    let mut fixture = Fixture::new();
    let cloud = &mut fixture.cloud;
    let (first, port) = add_network_with_db(cloud, 2, "10.2.0.0/24", "10.2.0.5");
    let (second, neighbor) = add_network_with_db(cloud, 3, "10.3.0.0/24", "10.3.0.5");
    let (_, isolated_port) = add_network_with_db(cloud, 4, "10.2.0.0/24", "10.2.0.9");
    let domain = NetworkRecord { dns_domain: "b.example.".to_owned(), ..fixtures::network(3) };
    cloud.put(&keys::object(Kind::Network, "shop", second.0), &domain);
    let interfaces = [(first, "10.2.0.1"), (second, "10.3.0.1")];
    let interfaces = interfaces.map(|(network_and_subnet, address)| {
        (network_and_subnet.1, cloud.add_system_port(network_and_subnet, address))
    });
    cloud.put(&keys::object(Kind::Router, "shop", Uuid::now_v7()), &fixtures::router(&interfaces, None));
    let directory = fixture.directory();
    assert_eq!(lookup(&directory, port, "db.internal", Rtype::A), noerror("10.2.0.5"));
    assert_eq!(lookup(&directory, port, "db.b.example", Rtype::A), noerror("10.3.0.5"));
    assert_eq!(lookup(&directory, neighbor, "db.internal", Rtype::A), noerror("10.2.0.5"));
    assert_eq!(lookup(&directory, neighbor, "5.0.2.10.in-addr.arpa", Rtype::PTR), noerror("db.internal."));
    // An unconnected network with the same names and prefix resolves only its own ports.
    assert_eq!(lookup(&directory, isolated_port, "db.internal", Rtype::A), noerror("10.2.0.9"));
    assert_eq!(lookup(&directory, isolated_port, "5.0.2.10.in-addr.arpa", Rtype::PTR), nxdomain());
    assert_eq!(lookup(&directory, isolated_port, "db.b.example", Rtype::A), None);
    assert_eq!(lookup(&directory, fixture.port, "db.internal", Rtype::A), nxdomain());
}

/// Adds a port of `project` to the fixture's network, which belongs to `shop`.
fn add_named_port(fixture: &mut Fixture, project: &str, name: &str, dns_name: &str, address: &str) -> Uuid {
    let port = fixtures::port((fixture.network, fixture.subnets[0]), address.parse().unwrap(), "host-1");
    let port = PortRecord { name: name.to_owned(), dns_name: dns_name.to_owned(), ..port };
    let id = Uuid::now_v7();
    fixture.cloud.put(&keys::object(Kind::Port, project, id), &port);
    id
}

#[test]
fn guest_resolves_only_its_project_and_the_network_owner() {
    let mut fixture = Fixture::new();
    add_named_port(&mut fixture, "shop", "", "mail", "10.0.0.6");
    add_named_port(&mut fixture, "shop", "", "wiki", "10.0.0.7");
    let bank = add_named_port(&mut fixture, "bank", "db", "", "10.0.0.10");
    add_named_port(&mut fixture, "bank", "", "wiki", "10.0.0.11");
    let blog = add_named_port(&mut fixture, "blog", "", "db", "10.0.0.20");
    add_named_port(&mut fixture, "blog", "", "mail", "10.0.0.21");
    let directory = fixture.directory();
    let find = |port, name: &str| lookup(&directory, port, name, Rtype::A);
    assert_eq!(find(bank, "db.internal"), noerror("10.0.0.10"));
    assert_eq!(find(blog, "db.internal"), noerror("10.0.0.20"));
    assert_eq!(find(fixture.port, "db.internal"), nxdomain());
    assert_eq!(find(bank, "mail.internal"), noerror("10.0.0.6"));
    assert_eq!(find(bank, "wiki.internal"), noerror("10.0.0.11"));
    assert_eq!(lookup(&directory, bank, "6.0.0.10.in-addr.arpa", Rtype::PTR), noerror("mail.internal."));
    assert_eq!(lookup(&directory, bank, "20.0.0.10.in-addr.arpa", Rtype::PTR), nxdomain());
}

#[test]
fn no_port_takes_the_name_s3() {
    let mut fixture = Fixture::new();
    let expected = lookup(&fixture.directory(), fixture.port, "s3.internal", Rtype::A);
    add_named_port(&mut fixture, "shop", "s3", "", "10.0.0.6");
    add_named_port(&mut fixture, "shop", "", "s3", "10.0.0.7");
    let directory = fixture.directory();
    let find = |name: &str, rtype| lookup(&directory, fixture.port, name, rtype);
    assert_eq!(find("s3.internal", Rtype::A), expected);
    assert_eq!(find("7.0.0.10.in-addr.arpa", Rtype::PTR), noerror("host-10-0-0-7.internal."));
}

#[test]
fn oversized_udp_response_is_truncated() {
    let query = encode_query("example.org", Rtype::TXT);
    let oversized = vec![0; 1_233];
    assert_eq!(truncate_for_udp(&query, vec![0; 512]).unwrap(), vec![0; 512]);
    let truncated = truncate_for_udp(&query, oversized).unwrap();
    assert!(Message::from_octets(&truncated).unwrap().header().tc() && truncated.len() < 100);
    assert_eq!(parse_reply(&servfail(&query).unwrap()).0, Rcode::SERVFAIL);
}

#[test]
fn invalid_queries_are_rejected_or_ignored() {
    let mut fixture = Fixture::new();
    let directory = fixture.directory();
    let guest = guest(&directory, fixture.port);
    let code = |query: &[u8]| match resolve(&directory, &guest, query)? {
        Resolution::Answered(reply) => Some(parse_reply(&reply).0),
        Resolution::Forward => None,
    };
    let mut query = encode_query("web.internal", Rtype::AXFR);
    assert_eq!(code(&query), Some(Rcode::REFUSED));
    query[2] |= 0x10;
    assert_eq!(code(&query), Some(Rcode::NOTIMP));
    query[2] |= 0x80;
    assert_eq!((code(&query), code(&query[..11])), (None, None));
    let query = encode_query("web.internal", Rtype::A);
    let mut random = StdRng::seed_from_u64(1035);
    for _ in 0..20_000 {
        let corrupted = corrupt(&query, &mut random);
        if let Some(Resolution::Answered(reply)) = resolve(&directory, &guest, &corrupted) {
            assert!(truncate_for_udp(&corrupted, reply).is_some());
        }
        drop(servfail(&corrupted));
    }
}
