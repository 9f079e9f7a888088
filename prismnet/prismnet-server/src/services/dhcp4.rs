//! DHCP (RFC 2131): each port has its address already, and is told which one it is. Pure.
//!
//! So nothing is leased, and nothing has to be remembered: an offer is as good as an acknowledgement, and what a client gives back stays its own. Of what
//! a client says, only that is read which decides something, as some clients write strange things into the rest.

use std::{collections::BTreeMap, iter, net::Ipv4Addr};

use dhcproto::{
    Encodable as _,
    v4::{DhcpOption, HType, Message, MessageType, Opcode, OptionCode, UnknownOption, borrowed},
};

use super::{
    LEASE_S, OWN, Reply,
    directory::{Guest, ipv4},
};
use crate::metadata::records::{RouteRecord, SubnetRecord};

/// Old clients take no shorter ones (RFC 1542 §2.1).
const BYTES_MIN: usize = 300;
/// What every client takes, with the headers of IP and UDP (RFC 2131 §2).
const PACKET_BYTES: usize = 576;
const HEADERS_BYTES: usize = 28;
const ROUTES: u8 = 121;
/// The same in old versions of Windows.
const ROUTES_OF_WINDOWS: u8 = 249;

/// What a client has said, as far as it matters.
#[derive(Debug)]
struct Asked<'a> {
    message: borrowed::Message<'a>,
    kind: MessageType,
    address: Option<Ipv4Addr>,
    server: Option<Ipv4Addr>,
    client: Option<Vec<u8>>,
    /// The options that it would like to have.
    options: Vec<u8>,
    /// The longest packet that it takes.
    bytes_max: usize,
    takes_ack_at_once: bool,
}

/// What a guest gets for a message; `None`: nothing.
pub(super) fn answer(guest: &Guest, message: &[u8]) -> Option<Reply> {
    let asked = Asked::read(guest, message)?;
    let wanted = asked.address.or_else(|| Some(asked.message.ciaddr()).filter(|own| !own.is_unspecified()));
    let mut leases = guest.ipv4().filter(|(_, subnet)| subnet.has_dhcp);
    let lease = leases.find(|(own, _)| wanted == Some(*own));
    let any = || guest.ipv4().find(|(_, subnet)| subnet.has_dhcp);
    match asked.kind {
        MessageType::Discover if asked.takes_ack_at_once => {
            let (own, subnet) = lease.or_else(any)?;
            let mut reply = asked.give(guest, MessageType::Ack, own, subnet);
            reply.opts_mut().insert(DhcpOption::RapidCommit);
            asked.reply("dhcpv4_ack", reply)
        }
        MessageType::Discover => {
            let (own, subnet) = lease.or_else(any)?;
            asked.reply("dhcpv4_offer", asked.give(guest, MessageType::Offer, own, subnet))
        }
        // It has taken somebody else's offer.
        MessageType::Request if asked.server.is_some_and(|server| server != OWN) => None,
        MessageType::Request => match lease {
            Some((own, subnet)) => {
                asked.reply("dhcpv4_ack", asked.give(guest, MessageType::Ack, own, subnet))
            }
            // Where DHCP is off, nobody says anything.
            None if guest.ipv4().any(|(_, subnet)| !subnet.has_dhcp) => None,
            None => {
                wanted.and_then(|_address| asked.reply("dhcpv4_nak", asked.begin(guest, MessageType::Nak)))
            }
        },
        MessageType::Inform => {
            let (own, subnet) = lease.or_else(any)?;
            let mut reply = asked.begin(guest, MessageType::Ack);
            tell(&mut reply, guest, own, subnet);
            asked.reply("dhcpv4_ack", reply)
        }
        _ => None,
    }
}

impl<'a> Asked<'a> {
    /// `None`: it is no question of the guest's own.
    fn read(guest: &Guest, message: &'a [u8]) -> Option<Self> {
        let message = borrowed::Message::new(message).ok()?;
        let mac = guest.mac().0;
        // Whoever is behind the guest has another MAC address, and another port, or none.
        let is_own = message.opcode() == Opcode::BootRequest
            && message.htype() == HType::Eth
            && usize::from(message.hlen()) == mac.len()
            && message.chaddr() == mac;
        if !is_own {
            return None;
        }
        let mut asked = Self {
            kind: MessageType::Unknown(0),
            address: None,
            server: None,
            client: None,
            options: Vec::new(),
            bytes_max: PACKET_BYTES,
            takes_ack_at_once: false,
            message,
        };
        for option in asked.message.opts() {
            let data = option.data();
            match option.code() {
                OptionCode::MessageType => asked.kind = MessageType::from(*data.first()?),
                OptionCode::RequestedIpAddress => asked.address = address(data),
                OptionCode::ServerIdentifier => asked.server = address(data),
                OptionCode::ClientIdentifier => asked.client = Some(data.to_vec()),
                OptionCode::ParameterRequestList => asked.options = data.to_vec(),
                OptionCode::MaxMessageSize => {
                    let bytes_max = data.first_chunk().map_or(0, |bytes| u16::from_be_bytes(*bytes));
                    asked.bytes_max = usize::from(bytes_max).max(PACKET_BYTES);
                }
                OptionCode::RapidCommit => asked.takes_ack_at_once = true,
                _ => {}
            }
        }
        Some(asked)
    }

    /// A message with what all have.
    fn begin(&self, guest: &Guest, kind: MessageType) -> Message {
        let (asked, none) = (&self.message, Ipv4Addr::UNSPECIFIED);
        let client = if kind == MessageType::Nak { none } else { asked.ciaddr() };
        let mut reply = Message::new_with_id(asked.xid(), client, none, none, asked.giaddr(), &guest.mac().0);
        reply.set_opcode(Opcode::BootReply).set_flags(asked.flags());
        let options = reply.opts_mut();
        options.insert(DhcpOption::MessageType(kind));
        options.insert(DhcpOption::ServerIdentifier(OWN));
        // RFC 6842.
        if let Some(client) = &self.client {
            options.insert(DhcpOption::ClientIdentifier(client.clone()));
        }
        reply
    }

    /// Tells a guest that it has an address.
    fn give(&self, guest: &Guest, kind: MessageType, own: Ipv4Addr, subnet: &SubnetRecord) -> Message {
        let mut reply = self.begin(guest, kind);
        reply.set_yiaddr(own);
        let options = reply.opts_mut();
        options.insert(DhcpOption::AddressLeaseTime(LEASE_S));
        options.insert(DhcpOption::Renewal(LEASE_S / 2));
        options.insert(DhcpOption::Rebinding(LEASE_S / 8 * 7));
        tell(&mut reply, guest, own, subnet);
        if self.options.contains(&ROUTES_OF_WINDOWS) {
            put_routes(&mut reply, ROUTES_OF_WINDOWS, own, subnet);
        }
        reply
    }

    /// The bytes of a reply, without what the client can do without if there is no room for it.
    fn reply(&self, kind: &'static str, mut reply: Message) -> Option<Reply> {
        let mut spare = [ROUTES_OF_WINDOWS, 15, 12, 61, ROUTES].into_iter();
        loop {
            let mut bytes = reply.to_vec().ok()?;
            let is_short = bytes.len() + HEADERS_BYTES <= self.bytes_max;
            match spare.next() {
                Some(code) if !is_short => {
                    reply.opts_mut().remove(code.into());
                }
                _ => {
                    bytes.resize(bytes.len().max(BYTES_MIN), 0);
                    return Some(Reply { kind, bytes });
                }
            }
        }
    }
}

/// Tells a guest what its network is like.
fn tell(reply: &mut Message, guest: &Guest, own: Ipv4Addr, subnet: &SubnetRecord) {
    put_routes(reply, ROUTES, own, subnet);
    let options = reply.opts_mut();
    if let Some(mask) = ipv4(subnet.cidr.netmask()) {
        options.insert(DhcpOption::SubnetMask(mask));
    }
    options.insert(DhcpOption::InterfaceMtu(guest.network.mtu));
    options.insert(DhcpOption::DomainName(guest.domain().to_owned()));
    if let Some(gateway) = gateway(own, subnet) {
        options.insert(DhcpOption::Router(vec![gateway]));
    }
    let mut servers: Vec<Ipv4Addr> = subnet.dns_servers.iter().copied().filter_map(ipv4).collect();
    if servers.is_empty() {
        servers.push(OWN);
    }
    options.insert(DhcpOption::DomainNameServer(servers));
    if let Some(host) = guest.host() {
        options.insert(DhcpOption::Hostname(host));
    }
}

fn gateway(own: Ipv4Addr, subnet: &SubnetRecord) -> Option<Ipv4Addr> {
    subnet.gateway.and_then(ipv4).filter(|gateway| *gateway != own)
}

/// Classless routes (RFC 3442), the default route included: who takes these takes no router.
fn put_routes(reply: &mut Message, code: u8, own: Ipv4Addr, subnet: &SubnetRecord) {
    let gateway = gateway(own, subnet);
    let mut routes = BTreeMap::new();
    for RouteRecord { destination, next_hop } in &subnet.routes {
        if let (Some(to), Some(by)) = (ipv4(destination.addr()), ipv4(*next_hop).filter(|by| *by != own)) {
            routes.insert((destination.prefix_len(), to), by);
        }
    }
    if let Some(gateway) = gateway {
        routes.entry((0, Ipv4Addr::UNSPECIFIED)).or_insert(gateway);
    }
    // Without a router, the next hop 0.0.0.0 says that it is a neighbour.
    routes.insert((32, OWN), gateway.unwrap_or(Ipv4Addr::UNSPECIFIED));
    let packed = routes.into_iter().flat_map(|((bits, to), by)| {
        let bytes = usize::from(bits.div_ceil(8));
        iter::once(bits).chain(to.octets().into_iter().take(bytes)).chain(by.octets())
    });
    reply.opts_mut().insert(DhcpOption::Unknown(UnknownOption::new(code.into(), packed.collect())));
}

fn address(data: &[u8]) -> Option<Ipv4Addr> {
    data.first_chunk::<4>().copied().map(Ipv4Addr::from)
}

#[cfg(test)]
mod tests;
