//! Tests of the DHCPv4 server's responses.

use dhcproto::Decodable as _;
use rand::{SeedableRng as _, rngs::StdRng};

use super::*;
use crate::services::fixtures::{Fixture, corrupt};

const UNSPECIFIED: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

fn encode_request(kind: MessageType, client: Ipv4Addr, options: &[DhcpOption]) -> Vec<u8> {
    let mut message =
        Message::new_with_id(7, client, UNSPECIFIED, UNSPECIFIED, UNSPECIFIED, &[0x0a, 0x50, 0x4e, 1, 2, 3]);
    message.opts_mut().insert(DhcpOption::MessageType(kind));
    for option in options {
        message.opts_mut().insert(option.clone());
    }
    message.to_vec().unwrap()
}

fn exchange(guest: &Guest, kind: MessageType, client: Ipv4Addr, options: &[DhcpOption]) -> Option<Message> {
    let reply = respond(guest, &encode_request(kind, client, options))?;
    assert!(reply.bytes.len() >= MESSAGE_BYTES_MIN);
    Some(Message::from_bytes(&reply.bytes).unwrap())
}

#[test]
fn offer_contains_port_address_and_network_options() {
    let mut fixture = Fixture::new();
    fixture.set_subnet(0, |subnet| {
        let route = ("10.9.0.0/16".parse().unwrap(), "10.0.0.9".parse().unwrap());
        subnet.routes = vec![RouteRecord { destination: route.0, next_hop: route.1 }];
    });
    let guest = fixture.guest();
    let client = DhcpOption::ClientIdentifier(vec![1, 2, 3]);
    let offer = exchange(&guest, MessageType::Discover, UNSPECIFIED, std::slice::from_ref(&client)).unwrap();
    let guest_ip = "10.0.0.5".parse().unwrap();
    let gateway = "10.0.0.1".parse().unwrap();
    assert_eq!((offer.opcode(), offer.xid(), offer.yiaddr()), (Opcode::BootReply, 7, guest_ip));
    let route = |destination: &str, next_hop: &str| (destination.parse().unwrap(), next_hop.parse().unwrap());
    for option in [
        DhcpOption::MessageType(MessageType::Offer),
        DhcpOption::ServerIdentifier(SERVICE_IPV4),
        DhcpOption::AddressLeaseTime(86_400),
        DhcpOption::Renewal(43_200),
        DhcpOption::Rebinding(75_600),
        DhcpOption::SubnetMask("255.255.255.0".parse().unwrap()),
        DhcpOption::Router(vec![gateway]),
        DhcpOption::DomainNameServer(vec![SERVICE_IPV4]),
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
fn request_is_acked_only_for_port_address() {
    let guest = Fixture::new().guest();
    let guest_ip: Ipv4Addr = "10.0.0.5".parse().unwrap();
    let other_ip: Ipv4Addr = "10.0.0.6".parse().unwrap();
    let kind = |client, options: &[DhcpOption]| {
        exchange(&guest, MessageType::Request, client, options).map(|reply| reply.opts().msg_type().unwrap())
    };
    let requested_ip = DhcpOption::RequestedIpAddress;
    // The SELECTING, INIT-REBOOT and RENEWING states.
    assert_eq!(
        kind(UNSPECIFIED, &[requested_ip(guest_ip), DhcpOption::ServerIdentifier(SERVICE_IPV4)]),
        Some(MessageType::Ack)
    );
    assert_eq!(kind(UNSPECIFIED, &[requested_ip(guest_ip)]), Some(MessageType::Ack));
    assert_eq!(kind(guest_ip, &[]), Some(MessageType::Ack));
    for (client, options) in [(UNSPECIFIED, vec![requested_ip(other_ip)]), (other_ip, vec![])] {
        assert_eq!(kind(client, &options), Some(MessageType::Nak));
    }
    assert_eq!(kind(UNSPECIFIED, &[requested_ip(guest_ip), DhcpOption::ServerIdentifier(other_ip)]), None);
    assert_eq!(kind(UNSPECIFIED, &[]), None);
    let renewal = exchange(&guest, MessageType::Request, guest_ip, &[]).unwrap();
    assert_eq!((renewal.ciaddr(), renewal.yiaddr()), (guest_ip, guest_ip));
    for message_type in [MessageType::Release, MessageType::Decline] {
        assert_eq!(exchange(&guest, message_type, guest_ip, &[]), None);
    }
}

#[test]
fn inform_and_rapid_commit_are_acked_immediately() {
    let guest = Fixture::new().guest();
    let guest_ip: Ipv4Addr = "10.0.0.5".parse().unwrap();
    let inform_ack = exchange(&guest, MessageType::Inform, guest_ip, &[]).unwrap();
    assert!(inform_ack.opts().has_msg_type(MessageType::Ack) && inform_ack.yiaddr().is_unspecified());
    assert!(
        !inform_ack.opts().contains(OptionCode::AddressLeaseTime)
            && inform_ack.opts().contains(OptionCode::Router)
    );
    let rapid_ack = exchange(&guest, MessageType::Discover, UNSPECIFIED, &[DhcpOption::RapidCommit]).unwrap();
    assert!(
        rapid_ack.opts().has_msg_type(MessageType::Ack) && rapid_ack.opts().contains(OptionCode::RapidCommit)
    );
    assert_eq!(rapid_ack.yiaddr(), guest_ip);
}

#[test]
fn no_reply_for_foreign_mac_or_disabled_dhcp() {
    let mut fixture = Fixture::new();
    let mut discover = encode_request(MessageType::Discover, UNSPECIFIED, &[]);
    assert!(respond(&fixture.guest(), &discover).is_some());
    discover[33] ^= 1;
    assert!(respond(&fixture.guest(), &discover).is_none());
    fixture.set_subnet(0, |subnet| subnet.has_dhcp = false);
    let guest = fixture.guest();
    assert!(exchange(&guest, MessageType::Discover, UNSPECIFIED, &[]).is_none());
    assert!(exchange(&guest, MessageType::Request, "10.0.0.6".parse().unwrap(), &[]).is_none());
}

#[test]
fn service_route_is_on_link_without_gateway() {
    let mut fixture = Fixture::new();
    fixture.set_subnet(0, |subnet| {
        subnet.gateway = None;
        subnet.dns_servers = ["fd00::53", "192.0.2.53"].map(|server| server.parse().unwrap()).to_vec();
    });
    let offer = exchange(&fixture.guest(), MessageType::Discover, UNSPECIFIED, &[]).unwrap();
    let routes = vec![("169.254.169.254/32".parse().unwrap(), UNSPECIFIED)];
    let servers = vec!["192.0.2.53".parse().unwrap()];
    assert_eq!(
        offer.opts().get(OptionCode::ClasslessStaticRoute),
        Some(&DhcpOption::ClasslessStaticRoute(routes))
    );
    assert_eq!(offer.opts().get(OptionCode::DomainNameServer), Some(&DhcpOption::DomainNameServer(servers)));
    assert!(!offer.opts().contains(OptionCode::Router));
}

#[test]
fn reply_respects_max_message_size() {
    let mut fixture = Fixture::new();
    fixture.set_subnet(0, |subnet| {
        let route = |net: u8| RouteRecord {
            destination: format!("10.{net}.0.0/32").parse().unwrap(),
            next_hop: "10.0.0.9".parse().unwrap(),
        };
        subnet.routes = (1..=20).map(route).collect();
    });
    let guest = fixture.guest();
    let request_list = DhcpOption::ParameterRequestList(vec![OPTION_MS_CLASSLESS_ROUTES.into()]);
    let ms_routes = OptionCode::from(OPTION_MS_CLASSLESS_ROUTES);
    let short =
        exchange(&guest, MessageType::Discover, UNSPECIFIED, std::slice::from_ref(&request_list)).unwrap();
    assert!(short.to_vec().unwrap().len() <= 548 && !short.opts().contains(ms_routes));
    assert!(short.opts().contains(OptionCode::ClasslessStaticRoute));
    let long = exchange(
        &guest,
        MessageType::Discover,
        UNSPECIFIED,
        &[request_list, DhcpOption::MaxMessageSize(1_500)],
    )
    .unwrap();
    assert!(long.opts().contains(ms_routes) && long.opts().contains(OptionCode::Hostname));
}

#[test]
fn corrupted_requests_never_get_another_address() {
    let guest = Fixture::new().guest();
    let mut random = StdRng::seed_from_u64(2131);
    let options = [
        DhcpOption::RequestedIpAddress("10.0.0.5".parse().unwrap()),
        DhcpOption::ParameterRequestList(vec![1.into(), 121.into(), 249.into()]),
        DhcpOption::ClientIdentifier(vec![1, 2, 3, 4, 5, 6, 7]),
        DhcpOption::MaxMessageSize(1_500),
    ];
    let message = encode_request(MessageType::Request, UNSPECIFIED, &options);
    let replies = (0..20_000).filter_map(|_| respond(&guest, &corrupt(&message, &mut random)));
    for reply in replies {
        let reply = Message::from_bytes(&reply.bytes).unwrap();
        assert!(reply.yiaddr().is_unspecified() || reply.yiaddr().to_string() == "10.0.0.5");
    }
}
