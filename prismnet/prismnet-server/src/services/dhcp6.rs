//! DHCPv6 (RFC 8415): as with IPv4, each port has its addresses already, and is told which ones they are. Pure.
//!
//! Of what a client says, only that is read which decides something.

use std::{iter, mem, net::Ipv6Addr};

use dhcproto::{
    Encodable as _, Name,
    v6::{DhcpOption, DhcpOptions, IAAddr, IANA, IAPD, Message, MessageType, OptionCode, Status, StatusCode},
};
use prismnet_fabric::Mac;

use super::{LEASE_S, Reply, directory::Guest};
use crate::metadata::records::Ipv6Mode;

/// What a guest gets for a message; `None`: nothing.
pub(super) fn answer(guest: &Guest, message: &[u8]) -> Option<Reply> {
    // Where DHCP is off, nobody says anything.
    guest.ipv6().next()?;
    let (head, rest) = message.split_first_chunk::<4>()?;
    let [kind, number @ ..] = *head;
    let kind = MessageType::from(kind);
    let asked: Vec<(OptionCode, &[u8])> = options(rest).collect();
    let option = |wanted: OptionCode| asked.iter().find(|(code, _)| *code == wanted).map(|(_, data)| *data);
    let client = option(OptionCode::ClientId);
    if !is_for_us(kind, client, option(OptionCode::ServerId)) {
        return None;
    }
    let is_committed = option(OptionCode::RapidCommit).is_some();
    let is_offer = kind == MessageType::Solicit && !is_committed;
    let reply = if is_offer { MessageType::Advertise } else { MessageType::Reply };
    let mut reply = Message::new_with_id(reply, number);
    let told = reply.opts_mut();
    told.insert(DhcpOption::ServerId(server()));
    if let Some(client) = client {
        told.insert(DhcpOption::ClientId(client.to_vec()));
    }
    match kind {
        MessageType::Confirm => told.insert(status(confirmed(guest, &asked)?)),
        // Nothing was leased, so nothing is to be done.
        MessageType::Release | MessageType::Decline => told.insert(status(Status::Success)),
        _ => {
            if kind == MessageType::Solicit && is_committed {
                told.insert(DhcpOption::RapidCommit);
            }
            associations(guest, kind, &asked).for_each(|association| told.insert(association));
            told.insert(DhcpOption::DomainNameServers(guest.dns_servers_6()));
            if let Ok(domain) = Name::from_ascii(format!("{}.", guest.domain())) {
                told.insert(DhcpOption::DomainSearchList(vec![domain]));
            }
        }
    }
    let kind = if is_offer { "dhcpv6_advertise" } else { "dhcpv6_reply" };
    Some(Reply { kind, bytes: reply.to_vec().ok()? })
}

/// How clients know the server, which is the same at each machine: by the network's MAC address (§11.4).
fn server() -> Vec<u8> {
    [&[0, 3, 0, 1][..], &Mac::NETWORK.0].concat()
}

/// Whether a message says what it has to say, and means this server (§16).
fn is_for_us(kind: MessageType, client: Option<&[u8]>, named: Option<&[u8]>) -> bool {
    let is_named = named.is_some_and(|named| named == server());
    match kind {
        MessageType::Solicit | MessageType::Confirm | MessageType::Rebind => {
            client.is_some() && named.is_none()
        }
        MessageType::Request | MessageType::Renew | MessageType::Release | MessageType::Decline => {
            client.is_some() && is_named
        }
        MessageType::InformationRequest => named.is_none() || is_named,
        _ => false,
    }
}

/// Options, until one is cut off.
fn options(mut rest: &[u8]) -> impl Iterator<Item = (OptionCode, &[u8])> {
    iter::from_fn(move || {
        let (&[a, b, c, d], behind) = rest.split_first_chunk::<4>()?;
        let (data, behind) = behind.split_at_checked(u16::from_be_bytes([c, d]).into())?;
        rest = behind;
        Some((OptionCode::from(u16::from_be_bytes([a, b])), data))
    })
}

/// The addresses that a client names in an association, behind its number and two times.
fn named(association: &[u8]) -> impl Iterator<Item = Ipv6Addr> {
    let inner = options(association.get(12..).unwrap_or_default());
    let addresses = inner.filter(|(code, _)| *code == OptionCode::IAAddr);
    addresses.filter_map(|(_, data)| data.first_chunk::<16>().copied().map(Ipv6Addr::from))
}

/// The addresses that a guest does not make itself.
fn own(guest: &Guest) -> Vec<Ipv6Addr> {
    let own = guest.ipv6().filter(|(_, subnet)| subnet.ipv6_mode == Some(Ipv6Mode::Stateful));
    own.map(|(address, _)| address).collect()
}

/// Whether all addresses that a client names are its own; `None`: it names none (§18.3.3).
fn confirmed(guest: &Guest, asked: &[(OptionCode, &[u8])]) -> Option<Status> {
    let own = own(guest);
    let associations = asked.iter().filter(|(code, _)| *code == OptionCode::IANA);
    let mut named = associations.flat_map(|(_, association)| named(association)).peekable();
    named.peek()?;
    Some(if named.all(|address| own.contains(&address)) { Status::Success } else { Status::NotOnLink })
}

/// What a client gets for each of its associations: the first one has all addresses.
fn associations(
    guest: &Guest,
    kind: MessageType,
    asked: &[(OptionCode, &[u8])],
) -> impl Iterator<Item = DhcpOption> {
    let mut own = own(guest);
    let is_renewed = matches!(kind, MessageType::Renew | MessageType::Rebind);
    asked.iter().filter_map(move |(code, association)| {
        let id = u32::from_be_bytes(*association.first_chunk::<4>()?);
        let mut opts = DhcpOptions::new();
        match code {
            OptionCode::IANA => {
                let given = mem::take(&mut own);
                given.iter().for_each(|address| opts.insert(lease(*address, LEASE_S)));
                if given.is_empty() {
                    opts.insert(status(Status::NoAddrsAvail));
                }
                // What is not its own any more, the client gives up at once (§18.3.4).
                let lost = named(association).filter(|address| is_renewed && !given.contains(address));
                lost.for_each(|address| opts.insert(lease(address, 0)));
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

fn lease(addr: Ipv6Addr, life_s: u32) -> DhcpOption {
    DhcpOption::IAAddr(IAAddr { addr, preferred_life: life_s, valid_life: life_s, opts: DhcpOptions::new() })
}

fn status(status: Status) -> DhcpOption {
    DhcpOption::StatusCode(StatusCode { status, msg: String::new() })
}

#[cfg(test)]
mod tests {
    use dhcproto::Decodable as _;
    use rand::{SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::services::examples::{Fixture, damaged};

    const CLIENT: [u8; 4] = [0, 3, 0, 1];

    fn question(kind: MessageType, options: Vec<DhcpOption>) -> Vec<u8> {
        let mut message = Message::new_with_id(kind, [1, 2, 3]);
        message.opts_mut().insert(DhcpOption::ClientId(CLIENT.to_vec()));
        options.into_iter().for_each(|option| message.opts_mut().insert(option));
        message.to_vec().unwrap()
    }

    fn association(addresses: &[&str]) -> DhcpOption {
        let opts = addresses.iter().map(|address| lease(address.parse().unwrap(), 1)).collect();
        DhcpOption::IANA(IANA { id: 9, t1: 0, t2: 0, opts })
    }

    fn ask(guest: &Guest, kind: MessageType, options: Vec<DhcpOption>) -> Option<Message> {
        answer(guest, &question(kind, options)).map(|reply| Message::from_bytes(&reply.bytes).unwrap())
    }

    /// The addresses that a client gets, and for how long.
    fn given(reply: &Message) -> Vec<(String, u32)> {
        let Some(DhcpOption::IANA(association)) = reply.opts().get(OptionCode::IANA) else {
            panic!("{reply:?}");
        };
        let lease = |option: &DhcpOption| match option {
            DhcpOption::IAAddr(lease) => Some((lease.addr.to_string(), lease.valid_life)),
            _ => None,
        };
        let mut given: Vec<_> = association.opts.iter().filter_map(lease).collect();
        given.sort();
        given
    }

    #[test]
    fn guest_gets_its_own_address_and_keeps_it() {
        let guest = Fixture::new().guest();
        let own = vec![("fd00:1::5".to_owned(), 86_400)];
        let offer = ask(&guest, MessageType::Solicit, vec![association(&[])]).unwrap();
        assert_eq!(
            (offer.msg_type(), offer.xid(), given(&offer)),
            (MessageType::Advertise, [1, 2, 3], own.clone())
        );
        let hasty = vec![association(&[]), DhcpOption::RapidCommit];
        let reply = ask(&guest, MessageType::Solicit, hasty).unwrap();
        assert_eq!((reply.msg_type(), given(&reply)), (MessageType::Reply, own.clone()));
        let server = || DhcpOption::ServerId(server());
        let reply = ask(&guest, MessageType::Request, vec![association(&["fd00:1::5"]), server()]).unwrap();
        assert_eq!((reply.msg_type(), given(&reply)), (MessageType::Reply, own.clone()));
        let servers = DhcpOption::DomainNameServers(vec![crate::services::OWN_6]);
        assert_eq!(reply.opts().get(OptionCode::DomainNameServers), Some(&servers));
        let renewed = ask(&guest, MessageType::Renew, vec![association(&["fd00:1::6"]), server()]).unwrap();
        assert_eq!(given(&renewed), [own[0].clone(), ("fd00:1::6".to_owned(), 0)]);
        let other = DhcpOption::ServerId(vec![1]);
        assert!(ask(&guest, MessageType::Request, vec![association(&[]), other]).is_none());
    }

    #[test]
    fn address_is_confirmed_if_it_is_the_ports_own() {
        let guest = Fixture::new().guest();
        let confirm = |addresses: &[&str]| {
            let reply = ask(&guest, MessageType::Confirm, vec![association(addresses)])?;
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
    fn guest_that_makes_its_own_address_is_told_the_rest() {
        let mut town = Fixture::new();
        town.subnet(1, |subnet| subnet.ipv6_mode = Some(Ipv6Mode::Stateless));
        let guest = town.guest();
        let told = ask(&guest, MessageType::InformationRequest, Vec::new()).unwrap();
        assert!(told.opts().get(OptionCode::DomainNameServers).is_some());
        assert!(told.opts().get(OptionCode::DomainSearchList).is_some());
        let offer = ask(&guest, MessageType::Solicit, vec![association(&[])]).unwrap();
        assert!(given(&offer).is_empty());
        town.subnet(1, |subnet| subnet.has_dhcp = false);
        assert!(ask(&town.guest(), MessageType::InformationRequest, Vec::new()).is_none());
    }

    #[test]
    fn damaged_messages_do_no_harm() {
        let (guest, mut random) = (Fixture::new().guest(), StdRng::seed_from_u64(8415));
        let message = question(MessageType::Rebind, vec![association(&["fd00:1::5", "fd00:1::6"])]);
        for _ in 0..20_000 {
            if let Some(reply) = answer(&guest, &damaged(&message, &mut random)) {
                Message::from_bytes(&reply.bytes).unwrap();
            }
        }
    }
}
