//! Authoritative DNS (RFC 1035) for the names of ports. Pure.
//!
//! A guest can resolve ports in its own network and in the networks that it reaches through routers, if they
//! belong to its project or to the network's owner. Queries in those networks' domains are not forwarded.
//! Records have a TTL of zero, so a name disappears as soon as its port is deleted.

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
    hosts::{HostNames, Viewer},
};

/// The largest UDP response that avoids IP fragmentation on any path.
const DATAGRAM_BYTES_MAX: u16 = 1_232;
/// The UDP size limit without EDNS (RFC 1035 §2.3.4).
const DATAGRAM_BYTES: u16 = 512;
/// The maximum number of addresses returned for one name, so that they fit in a message.
const ADDRESSES_MAX: usize = 100;
const TTL_S: u32 = 0;

/// The outcome of resolving a query locally.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Resolution {
    Answered(Vec<u8>),
    /// The name is not local, so the query must be forwarded.
    Forward,
}

/// The result of looking up a local name.
enum LocalLookup {
    Addresses(Vec<IpAddr>),
    Name(String),
    /// The name is in a local domain but does not exist.
    NxDomain,
}

/// Resolves a query from the local networks. Returns `None` if the message is not a query.
pub(super) fn resolve(directory: &GuestDirectory, guest: &Guest, query: &[u8]) -> Option<Resolution> {
    let query = Message::from_octets(query).ok().filter(|query| !query.header().qr())?;
    if query.header().opcode() != Opcode::QUERY {
        return error_response(&query, Rcode::NOTIMP);
    }
    let Ok(question) = query.sole_question() else { return error_response(&query, Rcode::FORMERR) };
    if question.qclass() != Class::IN || matches!(question.qtype(), Rtype::AXFR | Rtype::IXFR) {
        return error_response(&query, Rcode::REFUSED);
    }
    let name = question.qname().to_string().to_ascii_lowercase();
    let viewer = directory.viewer(guest);
    let lookup = match parse_reverse_name(&name) {
        Some(address) => reverse_lookup(viewer, address, directory.visible_networks(guest)),
        // No port or network domain can take this name.
        None if name == super::s3::NAME => {
            let is_usable = |address: &IpAddr| {
                guest.addresses().any(|(guest_ip, _)| guest_ip.is_ipv4() == address.is_ipv4())
            };
            Some(LocalLookup::Addresses(prismnet_fabric::SERVICES.into_iter().filter(is_usable).collect()))
        }
        None => lookup_addresses(viewer, &name, directory.visible_networks(guest)),
    };
    let Some(lookup) = lookup else { return Some(Resolution::Forward) };
    let rcode = if matches!(lookup, LocalLookup::NxDomain) { Rcode::NXDOMAIN } else { Rcode::NOERROR };
    let mut reply = start_response(&query, rcode)?;
    reply.header_mut().set_aa(true);
    let owner = question.qname();
    let qtype = question.qtype();
    match lookup {
        LocalLookup::Addresses(addresses) => {
            for address in addresses.into_iter().take(ADDRESSES_MAX) {
                match address {
                    IpAddr::V4(address) if matches!(qtype, Rtype::A | Rtype::ANY) => {
                        reply.push((owner, Class::IN, TTL_S, A::new(address))).ok()?;
                    }
                    IpAddr::V6(address) if matches!(qtype, Rtype::AAAA | Rtype::ANY) => {
                        reply.push((owner, Class::IN, TTL_S, Aaaa::new(address))).ok()?;
                    }
                    _ => {}
                }
            }
        }
        LocalLookup::Name(name) if matches!(qtype, Rtype::PTR | Rtype::ANY) => {
            let name: Name<Vec<u8>> = name.parse().ok()?;
            reply.push((owner, Class::IN, TTL_S, Ptr::new(name))).ok()?;
        }
        LocalLookup::Name(_) | LocalLookup::NxDomain => {}
    }
    finish_response(&query, reply).map(Resolution::Answered)
}

/// Builds a SERVFAIL response.
pub(super) fn servfail(query: &[u8]) -> Option<Vec<u8>> {
    let query = Message::from_octets(query).ok()?;
    finish_response(&query, start_response(&query, Rcode::SERVFAIL)?)
}

/// Returns `reply` if it fits in a datagram, and otherwise a truncated response that makes the client retry
/// over TCP.
pub(super) fn truncate_for_udp(query: &[u8], reply: Vec<u8>) -> Option<Vec<u8>> {
    let query = Message::from_octets(query).ok()?;
    let client_bytes_max = query.opt().map_or(DATAGRAM_BYTES, |opt| opt.udp_payload_size());
    if reply.len() <= usize::from(client_bytes_max.clamp(DATAGRAM_BYTES, DATAGRAM_BYTES_MAX)) {
        return Some(reply);
    }
    let mut truncated = start_response(&query, Rcode::NOERROR)?;
    truncated.header_mut().set_tc(true);
    finish_response(&query, truncated)
}

type ResponseBuilder = AnswerBuilder<Vec<u8>>;

fn error_response(query: &Message<&[u8]>, rcode: Rcode) -> Option<Resolution> {
    finish_response(query, start_response(query, rcode)?).map(Resolution::Answered)
}

fn start_response(query: &Message<&[u8]>, rcode: Rcode) -> Option<ResponseBuilder> {
    let mut reply = MessageBuilder::new_vec().start_answer(query, rcode).ok()?;
    reply.header_mut().set_ra(true);
    Some(reply)
}

fn finish_response(query: &Message<&[u8]>, reply: ResponseBuilder) -> Option<Vec<u8>> {
    let mut reply = reply.additional();
    // Without an OPT record, an EDNS client would conclude that the server lacks EDNS (RFC 6891 §7).
    if query.opt().is_some() {
        let opt = reply.opt(|opt| {
            opt.set_udp_payload_size(DATAGRAM_BYTES_MAX);
            Ok(())
        });
        opt.ok()?;
    }
    Some(reply.finish())
}

/// Looks up a name if it is in the domain of one of the networks. The first match wins.
fn lookup_addresses<'a>(
    viewer: Viewer<'_>,
    name: &str,
    networks: impl Iterator<Item = &'a HostNames>,
) -> Option<LocalLookup> {
    let mut is_authoritative = false;
    for network in networks {
        let Some(host) = name.strip_suffix(network.domain()) else { continue };
        // The domain apex exists but has no addresses.
        if host.is_empty() {
            return Some(LocalLookup::Addresses(Vec::new()));
        }
        let Some(host) = host.strip_suffix('.') else { continue };
        // Organizations use their own subdomains of the default domain, and those must be forwarded.
        is_authoritative |= network.domain() != super::domain("") || !host.contains('.');
        let addresses = network.addresses(viewer, host);
        if !addresses.is_empty() {
            return Some(LocalLookup::Addresses(addresses));
        }
    }
    is_authoritative.then_some(LocalLookup::NxDomain)
}

/// Looks up the name of an address if it belongs to one of the networks.
fn reverse_lookup<'a>(
    viewer: Viewer<'_>,
    address: IpAddr,
    mut networks: impl Iterator<Item = &'a HostNames>,
) -> Option<LocalLookup> {
    let network = networks.find(|network| network.covers(address))?;
    let name = network.name(viewer, address).map(|host| format!("{host}.{}.", network.domain()));
    Some(name.map_or(LocalLookup::NxDomain, LocalLookup::Name))
}

/// Parses a reverse lookup name into its address (RFC 1035 §3.5, RFC 3596 §2.5).
fn parse_reverse_name(name: &str) -> Option<IpAddr> {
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
