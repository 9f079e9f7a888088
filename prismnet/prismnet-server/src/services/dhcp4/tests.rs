//! Messages of clients, and what they get for them.

use dhcproto::Decodable as _;
use rand::{SeedableRng as _, rngs::StdRng};

use super::*;
use crate::services::examples::{Fixture, damaged};

const NONE: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

fn question(kind: MessageType, client: Ipv4Addr, options: &[DhcpOption]) -> Vec<u8> {
    let mut message = Message::new_with_id(7, client, NONE, NONE, NONE, &[0x0a, 0x50, 0x4e, 1, 2, 3]);
    message.opts_mut().insert(DhcpOption::MessageType(kind));
    for option in options {
        message.opts_mut().insert(option.clone());
    }
    message.to_vec().unwrap()
}

fn ask(guest: &Guest, kind: MessageType, client: Ipv4Addr, options: &[DhcpOption]) -> Option<Message> {
    let reply = answer(guest, &question(kind, client, options))?;
    assert!(reply.bytes.len() >= BYTES_MIN);
    Some(Message::from_bytes(&reply.bytes).unwrap())
}

#[test]
fn guest_is_offered_its_own_address_and_all_that_goes_with_it() {
    let mut town = Fixture::new();
    town.subnet(0, |subnet| {
        let route = ("10.9.0.0/16".parse().unwrap(), "10.0.0.9".parse().unwrap());
        subnet.routes = vec![RouteRecord { destination: route.0, next_hop: route.1 }];
    });
    let guest = town.guest();
    let client = DhcpOption::ClientIdentifier(vec![1, 2, 3]);
    let offer = ask(&guest, MessageType::Discover, NONE, std::slice::from_ref(&client)).unwrap();
    let (own, gateway) = ("10.0.0.5".parse().unwrap(), "10.0.0.1".parse().unwrap());
    assert_eq!((offer.opcode(), offer.xid(), offer.yiaddr()), (Opcode::BootReply, 7, own));
    let route = |to: &str, by: &str| (to.parse().unwrap(), by.parse().unwrap());
    for option in [
        DhcpOption::MessageType(MessageType::Offer),
        DhcpOption::ServerIdentifier(OWN),
        DhcpOption::AddressLeaseTime(86_400),
        DhcpOption::Renewal(43_200),
        DhcpOption::Rebinding(75_600),
        DhcpOption::SubnetMask("255.255.255.0".parse().unwrap()),
        DhcpOption::Router(vec![gateway]),
        DhcpOption::DomainNameServer(vec![OWN]),
        DhcpOption::DomainName("internal".to_owned()),
        DhcpOption::Hostname("host-10-0-0-5".to_owned()),
        DhcpOption::InterfaceMtu(1_450),
        DhcpOption::ClasslessStaticRoute(vec![
            route("0.0.0.0/0", "10.0.0.1"),
            route("10.9.0.0/16", "10.0.0.9"),
            route("169.254.169.254/32", "10.0.0.1"),
        ]),
        client,
    ] {
        assert_eq!(offer.opts().get((&option).into()), Some(&option));
    }
    assert_eq!(offer.opts().len(), 13);
}

#[test]
fn request_is_acknowledged_for_the_ports_own_address_alone() {
    let guest = Fixture::new().guest();
    let own: Ipv4Addr = "10.0.0.5".parse().unwrap();
    let other: Ipv4Addr = "10.0.0.6".parse().unwrap();
    let kind = |client, options: &[DhcpOption]| {
        ask(&guest, MessageType::Request, client, options).map(|reply| reply.opts().msg_type().unwrap())
    };
    let wants = DhcpOption::RequestedIpAddress;
    // It takes an offer, begins anew, and renews.
    assert_eq!(kind(NONE, &[wants(own), DhcpOption::ServerIdentifier(OWN)]), Some(MessageType::Ack));
    assert_eq!(kind(NONE, &[wants(own)]), Some(MessageType::Ack));
    assert_eq!(kind(own, &[]), Some(MessageType::Ack));
    for (client, options) in [(NONE, vec![wants(other)]), (other, vec![])] {
        assert_eq!(kind(client, &options), Some(MessageType::Nak));
    }
    assert_eq!(kind(NONE, &[wants(own), DhcpOption::ServerIdentifier(other)]), None);
    assert_eq!(kind(NONE, &[]), None);
    let renewed = ask(&guest, MessageType::Request, own, &[]).unwrap();
    assert_eq!((renewed.ciaddr(), renewed.yiaddr()), (own, own));
    for gone in [MessageType::Release, MessageType::Decline] {
        assert_eq!(ask(&guest, gone, own, &[]), None);
    }
}

#[test]
fn client_that_has_an_address_or_is_in_a_hurry_is_told_the_rest_at_once() {
    let guest = Fixture::new().guest();
    let own: Ipv4Addr = "10.0.0.5".parse().unwrap();
    let told = ask(&guest, MessageType::Inform, own, &[]).unwrap();
    assert!(told.opts().has_msg_type(MessageType::Ack) && told.yiaddr().is_unspecified());
    assert!(!told.opts().contains(OptionCode::AddressLeaseTime) && told.opts().contains(OptionCode::Router));
    let given = ask(&guest, MessageType::Discover, NONE, &[DhcpOption::RapidCommit]).unwrap();
    assert!(given.opts().has_msg_type(MessageType::Ack) && given.opts().contains(OptionCode::RapidCommit));
    assert_eq!(given.yiaddr(), own);
}

#[test]
fn nobody_is_answered_where_dhcp_is_off_or_for_somebody_else() {
    let mut town = Fixture::new();
    let mut stranger = question(MessageType::Discover, NONE, &[]);
    assert!(answer(&town.guest(), &stranger).is_some());
    stranger[33] ^= 1;
    assert!(answer(&town.guest(), &stranger).is_none());
    town.subnet(0, |subnet| subnet.has_dhcp = false);
    let guest = town.guest();
    assert!(ask(&guest, MessageType::Discover, NONE, &[]).is_none());
    assert!(ask(&guest, MessageType::Request, "10.0.0.6".parse().unwrap(), &[]).is_none());
}

#[test]
fn neighbour_serves_where_there_is_no_router() {
    let mut town = Fixture::new();
    town.subnet(0, |subnet| {
        subnet.gateway = None;
        subnet.dns_servers = ["fd00::53", "192.0.2.53"].map(|server| server.parse().unwrap()).to_vec();
    });
    let offer = ask(&town.guest(), MessageType::Discover, NONE, &[]).unwrap();
    let routes = vec![("169.254.169.254/32".parse().unwrap(), NONE)];
    let servers = vec!["192.0.2.53".parse().unwrap()];
    assert_eq!(
        offer.opts().get(OptionCode::ClasslessStaticRoute),
        Some(&DhcpOption::ClasslessStaticRoute(routes))
    );
    assert_eq!(offer.opts().get(OptionCode::DomainNameServer), Some(&DhcpOption::DomainNameServer(servers)));
    assert!(!offer.opts().contains(OptionCode::Router));
}

#[test]
fn answer_is_as_short_as_the_client_wants_it() {
    let mut town = Fixture::new();
    town.subnet(0, |subnet| {
        let route = |net: u8| RouteRecord {
            destination: format!("10.{net}.0.0/32").parse().unwrap(),
            next_hop: "10.0.0.9".parse().unwrap(),
        };
        subnet.routes = (1..=20).map(route).collect();
    });
    let guest = town.guest();
    let all = DhcpOption::ParameterRequestList(vec![ROUTES_OF_WINDOWS.into()]);
    let old = OptionCode::from(ROUTES_OF_WINDOWS);
    let short = ask(&guest, MessageType::Discover, NONE, std::slice::from_ref(&all)).unwrap();
    assert!(short.to_vec().unwrap().len() <= 548 && !short.opts().contains(old));
    assert!(short.opts().contains(OptionCode::ClasslessStaticRoute));
    let long = ask(&guest, MessageType::Discover, NONE, &[all, DhcpOption::MaxMessageSize(1_500)]).unwrap();
    assert!(long.opts().contains(old) && long.opts().contains(OptionCode::Hostname));
}

#[test]
fn damaged_messages_do_no_harm() {
    let (guest, mut random) = (Fixture::new().guest(), StdRng::seed_from_u64(2131));
    let options = [
        DhcpOption::RequestedIpAddress("10.0.0.5".parse().unwrap()),
        DhcpOption::ParameterRequestList(vec![1.into(), 121.into(), 249.into()]),
        DhcpOption::ClientIdentifier(vec![1, 2, 3, 4, 5, 6, 7]),
        DhcpOption::MaxMessageSize(1_500),
    ];
    let message = question(MessageType::Request, NONE, &options);
    let answered = (0..20_000).filter_map(|_| answer(&guest, &damaged(&message, &mut random)));
    for reply in answered {
        let reply = Message::from_bytes(&reply.bytes).unwrap();
        assert!(reply.yiaddr().is_unspecified() || reply.yiaddr().to_string() == "10.0.0.5");
    }
}
