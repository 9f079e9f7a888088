//! Deletes entries from the host's connection table, by ctnetlink.

use std::{
    fs, io,
    net::{IpAddr, SocketAddr},
};

use rtnetlink::packet_core::{NLA_F_NESTED, NLM_F_ACK, NLM_F_DUMP};

use super::{
    addressing::parse_ip,
    netlink::{Netlink, for_each_attribute},
};

// From `linux/netfilter/nfnetlink_conntrack.h`.
const CT_GET: u16 = 0x101;
const CT_DELETE: u16 = 0x102;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const IPS_SEEN_REPLY: u32 = 1 << 1;
const IPS_SRC_NAT: u32 = 1 << 4;
const IPS_DST_NAT: u32 = 1 << 5;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTO_ICMP_ID: u16 = 4;
/// `struct nfgenmsg` for IPv4.
const HEADER: [u8; 4] = [2, 0, 0, 0];
const ICMP: u8 = 1;
/// The destination port of a ping in the program's flows: its type and code.
const ECHO_REQUEST: u16 = 8 << 8;
/// TCP, UDP, DCCP, SCTP and UDP-Lite.
const WITH_PORTS: [u8; 5] = [6, 17, 33, 132, 136];

/// A connection's original tuple, with ports encoded as in the program's flows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Connection {
    pub(crate) protocol: u8,
    pub(crate) source: SocketAddr,
    pub(crate) destination: SocketAddr,
}

/// An entry of the table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub(super) original: Connection,
    /// The destination after NAT, if that has changed it.
    pub(super) translated_destination: Option<IpAddr>,
    pub(super) has_source_nat: bool,
    pub(super) has_reply: bool,
}

/// The size of the table; `None` if the host tracks no connections or has no limit.
pub(crate) fn capacity() -> Option<u32> {
    let text = fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_max").ok()?;
    text.trim().parse().ok().filter(|capacity| *capacity > 0)
}

/// Deletes the IPv4 connections that `is_stale` selects.
pub(crate) fn delete(is_stale: impl Fn(Connection) -> bool) -> io::Result<()> {
    delete_entries(|entry| is_stale(entry.original))
}

/// Like [`delete`], with the state of each connection's NAT.
pub(super) fn delete_entries(is_stale: impl Fn(Entry) -> bool) -> io::Result<()> {
    let mut netlink = Netlink::netfilter()?;
    let mut stale = Vec::new();
    netlink.request(CT_GET, NLM_F_DUMP, &HEADER, |_, body| {
        let mut tuple = &[][..];
        let mut reply = &[][..];
        let mut status = 0;
        for_each_attribute(body.get(HEADER.len()..).unwrap_or_default(), |kind, data| match kind {
            CTA_TUPLE_ORIG => tuple = data,
            CTA_TUPLE_REPLY => reply = data,
            CTA_STATUS => status = data.first_chunk().copied().map_or(0, u32::from_be_bytes),
            _ => {}
        });
        let Some(original) = parse(tuple) else { return };
        let reply = if status & IPS_DST_NAT == 0 { None } else { parse(reply) };
        let entry = Entry {
            original,
            translated_destination: reply.map(|reply| reply.source.ip()),
            has_source_nat: status & IPS_SRC_NAT != 0,
            has_reply: status & IPS_SEEN_REPLY != 0,
        };
        stale.extend(is_stale(entry).then(|| (tuple.to_vec(), entry)));
    })?;
    // A guest may have reused the ports during the dump.
    for (tuple, _) in stale.iter().filter(|(_, entry)| is_stale(*entry)) {
        let length = u16::try_from(4 + tuple.len()).map_err(io::Error::other)?;
        let kind = NLA_F_NESTED | CTA_TUPLE_ORIG;
        let body = [&HEADER[..], &length.to_ne_bytes(), &kind.to_ne_bytes(), tuple].concat();
        match netlink.request(CT_DELETE, NLM_F_ACK, &body, |_, _| {}) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }
    }
    Ok(())
}

fn parse(tuple: &[u8]) -> Option<Connection> {
    let mut addresses = [None; 2];
    let mut ports = [None; 2];
    let mut protocol = None;
    let port = |data: &[u8]| data.first_chunk().copied().map(u16::from_be_bytes);
    for_each_attribute(tuple, |part, attributes| {
        for_each_attribute(attributes, |kind, data| match (part, kind) {
            (CTA_TUPLE_IP, CTA_IP_V4_SRC) => addresses[0] = parse_ip(data),
            (CTA_TUPLE_IP, CTA_IP_V4_DST) => addresses[1] = parse_ip(data),
            (CTA_TUPLE_PROTO, CTA_PROTO_NUM) => protocol = data.first().copied(),
            (CTA_TUPLE_PROTO, CTA_PROTO_SRC_PORT | CTA_PROTO_ICMP_ID) => ports[0] = port(data),
            (CTA_TUPLE_PROTO, CTA_PROTO_DST_PORT) => ports[1] = port(data),
            _ => {}
        });
    });
    let protocol = protocol?;
    if protocol == ICMP {
        ports[1] = Some(ECHO_REQUEST);
    } else if !WITH_PORTS.contains(&protocol) {
        ports = [Some(0); 2];
    }
    Some(Connection {
        protocol,
        source: SocketAddr::new(addresses[0]?, ports[0]?),
        destination: SocketAddr::new(addresses[1]?, ports[1]?),
    })
}
