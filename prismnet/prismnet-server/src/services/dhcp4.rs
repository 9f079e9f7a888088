//! A stateless DHCP server (RFC 2131) that hands each port its preallocated address. Pure.
//!
//! There is no lease database: an offer is as binding as an acknowledgement, and a released address stays
//! with its port. Only the fields that affect the response are parsed, because some clients put invalid data
//! in the others.

use std::{collections::BTreeMap, iter, net::Ipv4Addr};

use dhcproto::{
    Encodable as _,
    v4::{DhcpOption, HType, Message, MessageType, Opcode, OptionCode, UnknownOption, borrowed},
};

use super::{
    LEASE_S, Reply, SERVICE_IPV4,
    directory::{Guest, as_ipv4},
};
use crate::metadata::records::{RouteRecord, SubnetRecord};

/// Old clients reject shorter messages (RFC 1542 §2.1).
const MESSAGE_BYTES_MIN: usize = 300;
/// The packet size that every client must accept, including IP and UDP headers (RFC 2131 §2).
const PACKET_BYTES: usize = 576;
const HEADERS_BYTES: usize = 28;
const OPTION_CLASSLESS_ROUTES: u8 = 121;
/// The classless routes option of old Windows versions.
const OPTION_MS_CLASSLESS_ROUTES: u8 = 249;

/// The relevant fields of a client's message.
#[derive(Debug)]
struct ClientRequest<'a> {
    message: borrowed::Message<'a>,
    kind: MessageType,
    requested_address: Option<Ipv4Addr>,
    server_id: Option<Ipv4Addr>,
    client_id: Option<Vec<u8>>,
    /// The parameter request list.
    requested_options: Vec<u8>,
    /// The largest packet that the client accepts.
    bytes_max: usize,
    rapid_commit: bool,
}

/// Returns the response to a guest's message, if any.
pub(super) fn respond(guest: &Guest, message: &[u8]) -> Option<Reply> {
    let request = ClientRequest::parse(guest, message)?;
    let requested_address = request
        .requested_address
        .or_else(|| Some(request.message.ciaddr()).filter(|guest_ip| !guest_ip.is_unspecified()));
    let mut leases = guest.ipv4().filter(|(_, subnet)| subnet.has_dhcp);
    let lease = leases.find(|(guest_ip, _)| requested_address == Some(*guest_ip));
    let first_lease = || guest.ipv4().find(|(_, subnet)| subnet.has_dhcp);
    match request.kind {
        MessageType::Discover if request.rapid_commit => {
            let (guest_ip, subnet) = lease.or_else(first_lease)?;
            let mut reply = request.lease_reply(guest, MessageType::Ack, guest_ip, subnet);
            reply.opts_mut().insert(DhcpOption::RapidCommit);
            request.encode_reply("dhcpv4_ack", reply)
        }
        MessageType::Discover => {
            let (guest_ip, subnet) = lease.or_else(first_lease)?;
            request.encode_reply(
                "dhcpv4_offer",
                request.lease_reply(guest, MessageType::Offer, guest_ip, subnet),
            )
        }
        // The client has accepted another server's offer.
        MessageType::Request if request.server_id.is_some_and(|server| server != SERVICE_IPV4) => None,
        MessageType::Request => match lease {
            Some((guest_ip, subnet)) => request
                .encode_reply("dhcpv4_ack", request.lease_reply(guest, MessageType::Ack, guest_ip, subnet)),
            // Stay silent if DHCP is disabled on one of the port's subnets.
            None if guest.ipv4().any(|(_, subnet)| !subnet.has_dhcp) => None,
            None => requested_address.and_then(|_address| {
                request.encode_reply("dhcpv4_nak", request.base_reply(guest, MessageType::Nak))
            }),
        },
        MessageType::Inform => {
            let (guest_ip, subnet) = lease.or_else(first_lease)?;
            let mut reply = request.base_reply(guest, MessageType::Ack);
            put_network_options(&mut reply, guest, guest_ip, subnet);
            request.encode_reply("dhcpv4_ack", reply)
        }
        _ => None,
    }
}

impl<'a> ClientRequest<'a> {
    /// Returns `None` unless the message is a valid request from the guest's own MAC address.
    fn parse(guest: &Guest, message: &'a [u8]) -> Option<Self> {
        let message = borrowed::Message::new(message).ok()?;
        let mac = guest.mac().0;
        // Ignore clients bridged behind the guest: their MAC addresses do not belong to this port.
        let is_from_guest = message.opcode() == Opcode::BootRequest
            && message.htype() == HType::Eth
            && usize::from(message.hlen()) == mac.len()
            && message.chaddr() == mac;
        if !is_from_guest {
            return None;
        }
        let mut request = Self {
            kind: MessageType::Unknown(0),
            requested_address: None,
            server_id: None,
            client_id: None,
            requested_options: Vec::new(),
            bytes_max: PACKET_BYTES,
            rapid_commit: false,
            message,
        };
        for option in request.message.opts() {
            let data = option.data();
            match option.code() {
                OptionCode::MessageType => request.kind = MessageType::from(*data.first()?),
                OptionCode::RequestedIpAddress => request.requested_address = parse_address(data),
                OptionCode::ServerIdentifier => request.server_id = parse_address(data),
                OptionCode::ClientIdentifier => request.client_id = Some(data.to_vec()),
                OptionCode::ParameterRequestList => request.requested_options = data.to_vec(),
                OptionCode::MaxMessageSize => {
                    let bytes_max = data.first_chunk().map_or(0, |bytes| u16::from_be_bytes(*bytes));
                    request.bytes_max = usize::from(bytes_max).max(PACKET_BYTES);
                }
                OptionCode::RapidCommit => request.rapid_commit = true,
                _ => {}
            }
        }
        Some(request)
    }

    /// Builds a reply with the fields that all message types share.
    fn base_reply(&self, guest: &Guest, kind: MessageType) -> Message {
        let request = &self.message;
        let unspecified = Ipv4Addr::UNSPECIFIED;
        let client = if kind == MessageType::Nak { unspecified } else { request.ciaddr() };
        let mut reply = Message::new_with_id(
            request.xid(),
            client,
            unspecified,
            unspecified,
            request.giaddr(),
            &guest.mac().0,
        );
        reply.set_opcode(Opcode::BootReply).set_flags(request.flags());
        let options = reply.opts_mut();
        options.insert(DhcpOption::MessageType(kind));
        options.insert(DhcpOption::ServerIdentifier(SERVICE_IPV4));
        // RFC 6842.
        if let Some(client) = &self.client_id {
            options.insert(DhcpOption::ClientIdentifier(client.clone()));
        }
        reply
    }

    /// Builds an offer or acknowledgement that assigns an address.
    fn lease_reply(
        &self,
        guest: &Guest,
        kind: MessageType,
        guest_ip: Ipv4Addr,
        subnet: &SubnetRecord,
    ) -> Message {
        let mut reply = self.base_reply(guest, kind);
        reply.set_yiaddr(guest_ip);
        let options = reply.opts_mut();
        options.insert(DhcpOption::AddressLeaseTime(LEASE_S));
        options.insert(DhcpOption::Renewal(LEASE_S / 2));
        options.insert(DhcpOption::Rebinding(LEASE_S / 8 * 7));
        put_network_options(&mut reply, guest, guest_ip, subnet);
        if self.requested_options.contains(&OPTION_MS_CLASSLESS_ROUTES) {
            put_routes(&mut reply, OPTION_MS_CLASSLESS_ROUTES, guest_ip, subnet);
        }
        reply
    }

    /// Encodes a reply, dropping nonessential options until it fits the client's maximum size.
    fn encode_reply(&self, kind: &'static str, mut reply: Message) -> Option<Reply> {
        let mut optional_codes =
            [OPTION_MS_CLASSLESS_ROUTES, 15, 12, 61, OPTION_CLASSLESS_ROUTES].into_iter();
        loop {
            let mut bytes = reply.to_vec().ok()?;
            let fits = bytes.len() + HEADERS_BYTES <= self.bytes_max;
            match optional_codes.next() {
                Some(code) if !fits => {
                    reply.opts_mut().remove(code.into());
                }
                _ => {
                    bytes.resize(bytes.len().max(MESSAGE_BYTES_MIN), 0);
                    return Some(Reply { kind, bytes });
                }
            }
        }
    }
}

/// Adds the options that describe the guest's network.
fn put_network_options(reply: &mut Message, guest: &Guest, guest_ip: Ipv4Addr, subnet: &SubnetRecord) {
    put_routes(reply, OPTION_CLASSLESS_ROUTES, guest_ip, subnet);
    let options = reply.opts_mut();
    if let Some(mask) = as_ipv4(subnet.cidr.netmask()) {
        options.insert(DhcpOption::SubnetMask(mask));
    }
    options.insert(DhcpOption::InterfaceMtu(guest.network.mtu));
    options.insert(DhcpOption::DomainName(guest.domain().to_owned()));
    if let Some(gateway) = gateway(guest_ip, subnet) {
        options.insert(DhcpOption::Router(vec![gateway]));
    }
    let mut servers: Vec<Ipv4Addr> = subnet.dns_servers.iter().copied().filter_map(as_ipv4).collect();
    if servers.is_empty() {
        servers.push(SERVICE_IPV4);
    }
    options.insert(DhcpOption::DomainNameServer(servers));
    if let Some(host) = guest.hostname() {
        options.insert(DhcpOption::Hostname(host));
    }
}

fn gateway(guest_ip: Ipv4Addr, subnet: &SubnetRecord) -> Option<Ipv4Addr> {
    subnet.gateway.and_then(as_ipv4).filter(|gateway| *gateway != guest_ip)
}

/// Adds classless static routes (RFC 3442). They include the default route, because clients that use them
/// ignore the router option.
fn put_routes(reply: &mut Message, code: u8, guest_ip: Ipv4Addr, subnet: &SubnetRecord) {
    let gateway = gateway(guest_ip, subnet);
    let mut routes = BTreeMap::new();
    for RouteRecord { destination, next_hop } in &subnet.routes {
        if let (Some(prefix), Some(via)) =
            (as_ipv4(destination.addr()), as_ipv4(*next_hop).filter(|via| *via != guest_ip))
        {
            routes.insert((destination.prefix_len(), prefix), via);
        }
    }
    if let Some(gateway) = gateway {
        routes.entry((0, Ipv4Addr::UNSPECIFIED)).or_insert(gateway);
    }
    // Without a router, the next hop 0.0.0.0 marks the service address as on-link.
    routes.insert((32, SERVICE_IPV4), gateway.unwrap_or(Ipv4Addr::UNSPECIFIED));
    let packed = routes.into_iter().flat_map(|((prefix_len, prefix), via)| {
        let bytes = usize::from(prefix_len.div_ceil(8));
        iter::once(prefix_len).chain(prefix.octets().into_iter().take(bytes)).chain(via.octets())
    });
    reply.opts_mut().insert(DhcpOption::Unknown(UnknownOption::new(code.into(), packed.collect())));
}

fn parse_address(data: &[u8]) -> Option<Ipv4Addr> {
    data.first_chunk::<4>().copied().map(Ipv4Addr::from)
}

#[cfg(test)]
mod tests;
