//! Names (RFC 1035): which questions the network answers itself, and what. Pure.
//!
//! A guest sees the ports of its own network and of those that it reaches by routers; the domains of these networks belong to them, so that nobody outside
//! is asked for their names. A port that is gone has no name from then on, which is why nothing may be remembered.

use std::net::IpAddr;

use domain::{
    base::{
        Message, MessageBuilder, Name, Rtype,
        iana::{Class, Opcode, Rcode},
        message_builder::AnswerBuilder,
    },
    rdata::{A, Aaaa, Ptr},
};

use super::{
    directory::{Guest, GuestDirectory},
    hosts::Hosts,
};

/// The longest answer that passes everywhere without being cut into fragments.
const DATAGRAM_BYTES_MAX: u16 = 1_232;
/// Without EDNS (RFC 1035 §2.3.4).
const DATAGRAM_BYTES: u16 = 512;
/// Of one name. More would not fit into a message.
const ADDRESSES_MAX: usize = 100;
const LIFE_S: u32 = 0;

/// What becomes of a question.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Answered(Vec<u8>),
    /// Somebody outside may know.
    Open,
}

/// What is known of a name.
enum Found {
    Addresses(Vec<IpAddr>),
    Name(String),
    /// It is one of the network's, and nobody has it.
    Nobody,
}

/// Answers what the network knows itself; `None`: it was no question.
pub(super) fn answer(book: &GuestDirectory, guest: &Guest, query: &[u8]) -> Option<Fate> {
    let query = Message::from_octets(query).ok().filter(|query| !query.header().qr())?;
    if query.header().opcode() != Opcode::QUERY {
        return refuse(&query, Rcode::NOTIMP);
    }
    let Ok(question) = query.sole_question() else { return refuse(&query, Rcode::FORMERR) };
    if question.qclass() != Class::IN || matches!(question.qtype(), Rtype::AXFR | Rtype::IXFR) {
        return refuse(&query, Rcode::REFUSED);
    }
    let name = question.qname().to_string().to_ascii_lowercase();
    let found = match address_in(&name) {
        Some(address) => name_of(address, book.hosts(guest)),
        None => match addresses_of(&name, book.hosts(guest)) {
            None | Some(Found::Nobody) if name == super::s3::NAME => {
                let is_usable =
                    |address: &IpAddr| guest.addresses().any(|(own, _)| own.is_ipv4() == address.is_ipv4());
                Some(Found::Addresses(prismnet_fabric::SERVICES.into_iter().filter(is_usable).collect()))
            }
            found => found,
        },
    };
    let Some(found) = found else { return Some(Fate::Open) };
    let rcode = if matches!(found, Found::Nobody) { Rcode::NXDOMAIN } else { Rcode::NOERROR };
    let mut reply = begin(&query, rcode)?;
    reply.header_mut().set_aa(true);
    let (owner, wanted) = (question.qname(), question.qtype());
    match found {
        Found::Addresses(addresses) => {
            for address in addresses.into_iter().take(ADDRESSES_MAX) {
                match address {
                    IpAddr::V4(address) if matches!(wanted, Rtype::A | Rtype::ANY) => {
                        reply.push((owner, Class::IN, LIFE_S, A::new(address))).ok()?;
                    }
                    IpAddr::V6(address) if matches!(wanted, Rtype::AAAA | Rtype::ANY) => {
                        reply.push((owner, Class::IN, LIFE_S, Aaaa::new(address))).ok()?;
                    }
                    _ => {}
                }
            }
        }
        Found::Name(name) if matches!(wanted, Rtype::PTR | Rtype::ANY) => {
            let name: Name<Vec<u8>> = name.parse().ok()?;
            reply.push((owner, Class::IN, LIFE_S, Ptr::new(name))).ok()?;
        }
        Found::Name(_) | Found::Nobody => {}
    }
    finish(&query, reply).map(Fate::Answered)
}

/// Says that nobody could be asked.
pub(super) fn failure(query: &[u8]) -> Option<Vec<u8>> {
    let query = Message::from_octets(query).ok()?;
    finish(&query, begin(&query, Rcode::SERVFAIL)?)
}

/// What goes into one datagram: an answer, or that it is too long for that. Who hears this asks again by TCP.
pub(super) fn fitted(query: &[u8], reply: Vec<u8>) -> Option<Vec<u8>> {
    let query = Message::from_octets(query).ok()?;
    let accepted = query.opt().map_or(DATAGRAM_BYTES, |opt| opt.udp_payload_size());
    if reply.len() <= usize::from(accepted.clamp(DATAGRAM_BYTES, DATAGRAM_BYTES_MAX)) {
        return Some(reply);
    }
    let mut short = begin(&query, Rcode::NOERROR)?;
    short.header_mut().set_tc(true);
    finish(&query, short)
}

type ResponseBuilder = AnswerBuilder<Vec<u8>>;

fn refuse(query: &Message<&[u8]>, rcode: Rcode) -> Option<Fate> {
    finish(query, begin(query, rcode)?).map(Fate::Answered)
}

fn begin(query: &Message<&[u8]>, rcode: Rcode) -> Option<ResponseBuilder> {
    let mut reply = MessageBuilder::new_vec().start_answer(query, rcode).ok()?;
    reply.header_mut().set_ra(true);
    Some(reply)
}

fn finish(query: &Message<&[u8]>, reply: ResponseBuilder) -> Option<Vec<u8>> {
    let mut reply = reply.additional();
    // Who speaks EDNS takes an answer without it for one of a server that does not (RFC 6891 §7).
    if query.opt().is_some() {
        let opt = reply.opt(|opt| {
            opt.set_udp_payload_size(DATAGRAM_BYTES_MAX);
            Ok(())
        });
        opt.ok()?;
    }
    Some(reply.finish())
}

/// Who has a name, if it is in the domain of one of these networks. The first one that knows it counts.
fn addresses_of<'a>(name: &str, networks: impl Iterator<Item = &'a Hosts>) -> Option<Found> {
    let mut is_own = false;
    for network in networks {
        let Some(host) = name.strip_suffix(network.domain()) else { continue };
        // The domain itself is there, and has no addresses.
        if host.is_empty() {
            return Some(Found::Addresses(Vec::new()));
        }
        let Some(host) = host.strip_suffix('.') else { continue };
        // Companies have domains of their own below the default one.
        is_own |= network.domain() != super::domain("") || !host.contains('.');
        let addresses = network.addresses(host);
        if !addresses.is_empty() {
            return Some(Found::Addresses(addresses.to_vec()));
        }
    }
    is_own.then_some(Found::Nobody)
}

/// What an address is called, if it belongs to one of these networks.
fn name_of<'a>(address: IpAddr, mut networks: impl Iterator<Item = &'a Hosts>) -> Option<Found> {
    let network = networks.find(|network| network.covers(address))?;
    let name = network.name(address).map(|host| format!("{host}.{}.", network.domain()));
    Some(name.map_or(Found::Nobody, Found::Name))
}

/// The address that a name stands for under which people look for names (RFC 1035 §3.5, RFC 3596 §2.5).
fn address_in(name: &str) -> Option<IpAddr> {
    if let Some(octets) = name.strip_suffix(".in-addr.arpa") {
        let octets: Option<Vec<u8>> = octets.rsplit('.').map(|octet| octet.parse().ok()).collect();
        return <[u8; 4]>::try_from(octets?).ok().map(IpAddr::from);
    }
    let digits: String = name.strip_suffix(".ip6.arpa")?.rsplit('.').collect();
    let bits = u128::from_str_radix(&digits, 16).ok().filter(|_bits| digits.len() == 32)?;
    Some(IpAddr::V6(bits.into()))
}

#[cfg(test)]
mod tests;
