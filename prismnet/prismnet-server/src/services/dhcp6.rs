//! A DHCPv6 server (RFC 8415) that hands each port its preallocated addresses and keeps no leases. Pure.
//!
//! Only the options that affect the response are parsed.

use std::{iter, mem, net::Ipv6Addr};

use dhcproto::{
    Encodable as _, Name,
    v6::{DhcpOption, DhcpOptions, IAAddr, IANA, IAPD, Message, MessageType, OptionCode, Status, StatusCode},
};
use prismnet_fabric::Mac;

use super::{LEASE_S, Reply, directory::Guest};
use crate::metadata::records::Ipv6Mode;

/// Returns the response to a guest's message, if any.
pub(super) fn respond(guest: &Guest, message: &[u8]) -> Option<Reply> {
    // Stay silent if DHCP is disabled.
    guest.ipv6().next()?;
    let (head, rest) = message.split_first_chunk::<4>()?;
    let [kind, transaction_id @ ..] = *head;
    let kind = MessageType::from(kind);
    let request_options: Vec<(OptionCode, &[u8])> = parse_options(rest).collect();
    let option = |expected: OptionCode| {
        request_options.iter().find(|(code, _)| *code == expected).map(|(_, data)| *data)
    };
    let client_id = option(OptionCode::ClientId);
    if !is_for_this_server(kind, client_id, option(OptionCode::ServerId)) {
        return None;
    }
    let rapid_commit = option(OptionCode::RapidCommit).is_some();
    let is_offer = kind == MessageType::Solicit && !rapid_commit;
    let reply_type = if is_offer { MessageType::Advertise } else { MessageType::Reply };
    let mut reply = Message::new_with_id(reply_type, transaction_id);
    let reply_options = reply.opts_mut();
    reply_options.insert(DhcpOption::ServerId(server_duid()));
    if let Some(client_id) = client_id {
        reply_options.insert(DhcpOption::ClientId(client_id.to_vec()));
    }
    match kind {
        MessageType::Confirm => reply_options.insert(status(confirm_status(guest, &request_options)?)),
        // There is no lease to update.
        MessageType::Release | MessageType::Decline => reply_options.insert(status(Status::Success)),
        _ => {
            if kind == MessageType::Solicit && rapid_commit {
                reply_options.insert(DhcpOption::RapidCommit);
            }
            associations(guest, kind, &request_options)
                .for_each(|association| reply_options.insert(association));
            reply_options.insert(DhcpOption::DomainNameServers(guest.dns_servers_6()));
            if let Ok(domain) = Name::from_ascii(format!("{}.", guest.domain())) {
                reply_options.insert(DhcpOption::DomainSearchList(vec![domain]));
            }
        }
    }
    let kind = if is_offer { "dhcpv6_advertise" } else { "dhcpv6_reply" };
    Some(Reply { kind, bytes: reply.to_vec().ok()? })
}

/// Returns the server's DUID. It is based on the network's MAC address (§11.4), so it is the same on every
/// node.
fn server_duid() -> Vec<u8> {
    [&[0, 3, 0, 1][..], &Mac::NETWORK.0].concat()
}

/// Whether a message has the identifiers that its type requires and is addressed to this server (§16).
fn is_for_this_server(kind: MessageType, client_id: Option<&[u8]>, server_id: Option<&[u8]>) -> bool {
    let is_this_server = server_id.is_some_and(|server_id| server_id == server_duid());
    match kind {
        MessageType::Solicit | MessageType::Confirm | MessageType::Rebind => {
            client_id.is_some() && server_id.is_none()
        }
        MessageType::Request | MessageType::Renew | MessageType::Release | MessageType::Decline => {
            client_id.is_some() && is_this_server
        }
        MessageType::InformationRequest => server_id.is_none() || is_this_server,
        _ => false,
    }
}

/// Parses options, stopping at the first truncated one.
fn parse_options(mut rest: &[u8]) -> impl Iterator<Item = (OptionCode, &[u8])> {
    iter::from_fn(move || {
        let (&[a, b, c, d], tail) = rest.split_first_chunk::<4>()?;
        let (data, tail) = tail.split_at_checked(u16::from_be_bytes([c, d]).into())?;
        rest = tail;
        Some((OptionCode::from(u16::from_be_bytes([a, b])), data))
    })
}

/// Returns the addresses in an identity association, which follow its IAID, T1 and T2.
fn association_addresses(association: &[u8]) -> impl Iterator<Item = Ipv6Addr> {
    let inner = parse_options(association.get(12..).unwrap_or_default());
    let addresses = inner.filter(|(code, _)| *code == OptionCode::IAAddr);
    addresses.filter_map(|(_, data)| data.first_chunk::<16>().copied().map(Ipv6Addr::from))
}

/// Returns the guest's addresses that DHCPv6 assigns, as opposed to SLAAC.
fn stateful_addresses(guest: &Guest) -> Vec<Ipv6Addr> {
    let stateful = guest.ipv6().filter(|(_, subnet)| subnet.ipv6_mode == Some(Ipv6Mode::Stateful));
    stateful.map(|(address, _)| address).collect()
}

/// Returns the status for a Confirm message: success if all listed addresses belong to the port, or `None` if
/// it lists none (§18.3.3).
fn confirm_status(guest: &Guest, request_options: &[(OptionCode, &[u8])]) -> Option<Status> {
    let port_addresses = stateful_addresses(guest);
    let associations = request_options.iter().filter(|(code, _)| *code == OptionCode::IANA);
    let mut listed = associations.flat_map(|(_, association)| association_addresses(association)).peekable();
    listed.peek()?;
    Some(if listed.all(|address| port_addresses.contains(&address)) {
        Status::Success
    } else {
        Status::NotOnLink
    })
}

/// Builds the response for each identity association. The first one gets all addresses.
fn associations(
    guest: &Guest,
    kind: MessageType,
    request_options: &[(OptionCode, &[u8])],
) -> impl Iterator<Item = DhcpOption> {
    let mut remaining = stateful_addresses(guest);
    let is_renewal = matches!(kind, MessageType::Renew | MessageType::Rebind);
    request_options.iter().filter_map(move |(code, association)| {
        let id = u32::from_be_bytes(*association.first_chunk::<4>()?);
        let mut opts = DhcpOptions::new();
        match code {
            OptionCode::IANA => {
                let assigned = mem::take(&mut remaining);
                assigned.iter().for_each(|address| opts.insert(lease(*address, LEASE_S)));
                if assigned.is_empty() {
                    opts.insert(status(Status::NoAddrsAvail));
                }
                // A zero lifetime makes the client drop addresses that the port no longer has (§18.3.4).
                let stale = association_addresses(association)
                    .filter(|address| is_renewal && !assigned.contains(address));
                stale.for_each(|address| opts.insert(lease(address, 0)));
                Some(DhcpOption::IANA(IANA { id, t1: LEASE_S / 2, t2: LEASE_S / 8 * 7, opts }))
            }
            OptionCode::IAPD => {
                opts.insert(status(Status::NoPrefixAvail));
                Some(DhcpOption::IAPD(IAPD { id, t1: 0, t2: 0, opts }))
            }
            _ => None,
        }
    })
}

fn lease(addr: Ipv6Addr, lifetime_s: u32) -> DhcpOption {
    DhcpOption::IAAddr(IAAddr {
        addr,
        preferred_life: lifetime_s,
        valid_life: lifetime_s,
        opts: DhcpOptions::new(),
    })
}

fn status(status: Status) -> DhcpOption {
    DhcpOption::StatusCode(StatusCode { status, msg: String::new() })
}

#[cfg(test)]
mod tests {
    use dhcproto::Decodable as _;
    use rand::{SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::services::fixtures::{Fixture, corrupt};

    const CLIENT: [u8; 4] = [0, 3, 0, 1];

    fn encode_request(kind: MessageType, options: Vec<DhcpOption>) -> Vec<u8> {
        let mut message = Message::new_with_id(kind, [1, 2, 3]);
        message.opts_mut().insert(DhcpOption::ClientId(CLIENT.to_vec()));
        options.into_iter().for_each(|option| message.opts_mut().insert(option));
        message.to_vec().unwrap()
    }

    fn association(addresses: &[&str]) -> DhcpOption {
        let opts = addresses.iter().map(|address| lease(address.parse().unwrap(), 1)).collect();
        DhcpOption::IANA(IANA { id: 9, t1: 0, t2: 0, opts })
    }

    fn exchange(guest: &Guest, kind: MessageType, options: Vec<DhcpOption>) -> Option<Message> {
        respond(guest, &encode_request(kind, options)).map(|reply| Message::from_bytes(&reply.bytes).unwrap())
    }

    /// Returns the addresses in a reply, with their valid lifetimes.
    fn assigned_addresses(reply: &Message) -> Vec<(String, u32)> {
        let Some(DhcpOption::IANA(association)) = reply.opts().get(OptionCode::IANA) else {
            panic!("{reply:?}");
        };
        let lease = |option: &DhcpOption| match option {
            DhcpOption::IAAddr(lease) => Some((lease.addr.to_string(), lease.valid_life)),
            _ => None,
        };
        let mut addresses: Vec<_> = association.opts.iter().filter_map(lease).collect();
        addresses.sort();
        addresses
    }

    #[test]
    fn port_address_is_assigned_and_renewed() {
        let guest = Fixture::new().guest();
        let expected = vec![("fd00:1::5".to_owned(), 86_400)];
        let offer = exchange(&guest, MessageType::Solicit, vec![association(&[])]).unwrap();
        assert_eq!(
            (offer.msg_type(), offer.xid(), assigned_addresses(&offer)),
            (MessageType::Advertise, [1, 2, 3], expected.clone())
        );
        let rapid_options = vec![association(&[]), DhcpOption::RapidCommit];
        let reply = exchange(&guest, MessageType::Solicit, rapid_options).unwrap();
        assert_eq!((reply.msg_type(), assigned_addresses(&reply)), (MessageType::Reply, expected.clone()));
        let server = || DhcpOption::ServerId(server_duid());
        let reply =
            exchange(&guest, MessageType::Request, vec![association(&["fd00:1::5"]), server()]).unwrap();
        assert_eq!((reply.msg_type(), assigned_addresses(&reply)), (MessageType::Reply, expected.clone()));
        let servers = DhcpOption::DomainNameServers(vec![crate::services::SERVICE_IPV6]);
        assert_eq!(reply.opts().get(OptionCode::DomainNameServers), Some(&servers));
        let renewed =
            exchange(&guest, MessageType::Renew, vec![association(&["fd00:1::6"]), server()]).unwrap();
        assert_eq!(assigned_addresses(&renewed), [expected[0].clone(), ("fd00:1::6".to_owned(), 0)]);
        let other_server = DhcpOption::ServerId(vec![1]);
        assert!(exchange(&guest, MessageType::Request, vec![association(&[]), other_server]).is_none());
    }

    #[test]
    fn confirm_succeeds_only_for_port_addresses() {
        let guest = Fixture::new().guest();
        let confirm = |addresses: &[&str]| {
            let reply = exchange(&guest, MessageType::Confirm, vec![association(addresses)])?;
            match reply.opts().get(OptionCode::StatusCode) {
                Some(DhcpOption::StatusCode(code)) => Some(code.status),
                _ => None,
            }
        };
        assert_eq!(confirm(&["fd00:1::5"]), Some(Status::Success));
        assert_eq!(confirm(&["fd00:1::5", "fd00:1::6"]), Some(Status::NotOnLink));
        assert_eq!(confirm(&[]), None);
    }

    #[test]
    fn stateless_mode_returns_options_but_no_address() {
        let mut fixture = Fixture::new();
        fixture.set_subnet(1, |subnet| subnet.ipv6_mode = Some(Ipv6Mode::Stateless));
        let guest = fixture.guest();
        let reply = exchange(&guest, MessageType::InformationRequest, Vec::new()).unwrap();
        assert!(reply.opts().get(OptionCode::DomainNameServers).is_some());
        assert!(reply.opts().get(OptionCode::DomainSearchList).is_some());
        let offer = exchange(&guest, MessageType::Solicit, vec![association(&[])]).unwrap();
        assert!(assigned_addresses(&offer).is_empty());
        fixture.set_subnet(1, |subnet| subnet.has_dhcp = false);
        assert!(exchange(&fixture.guest(), MessageType::InformationRequest, Vec::new()).is_none());
    }

    #[test]
    fn corrupted_requests_get_valid_replies_or_none() {
        let guest = Fixture::new().guest();
        let mut random = StdRng::seed_from_u64(8415);
        let message = encode_request(MessageType::Rebind, vec![association(&["fd00:1::5", "fd00:1::6"])]);
        for _ in 0..20_000 {
            if let Some(reply) = respond(&guest, &corrupt(&message, &mut random)) {
                Message::from_bytes(&reply.bytes).unwrap();
            }
        }
    }
}
