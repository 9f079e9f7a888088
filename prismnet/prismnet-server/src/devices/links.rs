//! A cache of the node's interfaces, filled from netlink dumps and events.

use std::{
    collections::{BTreeMap, HashMap},
    io,
};

use prismnet_fabric::Mac;
use rtnetlink::{
    LinkUnspec,
    packet_core::NLM_F_ACK,
    packet_route::{
        AddressFamily, RouteNetlinkMessage,
        link::{LinkAttribute, LinkExtMask, LinkFlags, LinkHeader, LinkLayerType, LinkMessage},
    },
};

use super::{
    marks,
    netlink::{Netlink, for_each_attribute, parse_u32},
};

const RTM_NEWLINK: u16 = 16;
const RTM_DELLINK: u16 = 17;
/// The size of `struct ifinfomsg`.
const HEAD_BYTES: usize = 16;
const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_STATS64: u16 = 23;
const IFLA_GROUP: u16 = 27;
const IFLA_LINK_NETNSID: u16 = 37;
const IFLA_PROP_LIST: u16 = 52;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_VLAN_ID: u16 = 1;
const IFLA_VXLAN_PORT: u16 = 15;

/// An interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) name: String,
    /// The link type, such as `veth`. Empty for a physical device.
    pub(super) kind: String,
    pub(super) mtu: u32,
    /// The link group, by which a node recognizes its own interfaces.
    pub(super) group: u32,
    pub(super) is_up: bool,
    pub(super) is_promiscuous: bool,
    /// `None` unless it is an Ethernet interface.
    pub(super) mac: Option<Mac>,
    pub(super) vlan: Option<u16>,
    /// The index of the veth peer or of the parent interface.
    pub(super) peer_or_parent: Option<u32>,
    /// The bridge or bond that it is a member of.
    pub(super) master: Option<u32>,
    pub(super) vxlan_port: Option<u16>,
    /// `peer_or_parent` is in another network namespace.
    pub(super) is_linked_elsewhere: bool,
    /// The alternative names that are [`marks`].
    pub(super) marks: Vec<String>,
}

/// Accumulated link notifications.
#[derive(Debug, Default)]
pub(crate) struct LinkEvents {
    /// The latest state by interface index. `None` means deleted.
    links: BTreeMap<u32, Option<Link>>,
    /// Whether events were lost.
    has_overflowed: bool,
}

/// All interfaces, by index and by name.
#[derive(Debug, Default)]
pub(super) struct Links {
    by_index: BTreeMap<u32, Link>,
    by_name: HashMap<String, u32>,
}

impl Link {
    /// Parses a link message. Returns `None` for other families, such as a bridge port's message.
    fn parse(body: &[u8]) -> Option<Self> {
        let header =
            LinkHeader::parse(body).ok().filter(|header| header.interface_family == AddressFamily::Unspec)?;
        let is_up = header.flags.contains(LinkFlags::Up);
        let is_promiscuous = header.flags.contains(LinkFlags::Promisc);
        let is_ethernet = header.link_layer_type == LinkLayerType::Ether;
        let mut link = Self { index: header.index, is_up, is_promiscuous, ..Self::default() };
        for_each_attribute(body.get(HEAD_BYTES..)?, |kind, data| match kind {
            IFLA_ADDRESS if is_ethernet => link.mac = data.try_into().ok().map(Mac),
            IFLA_IFNAME => link.name = parse_string(data),
            IFLA_MTU => link.mtu = parse_u32(data).unwrap_or_default(),
            IFLA_LINK => link.peer_or_parent = parse_u32(data),
            IFLA_MASTER => link.master = parse_u32(data),
            IFLA_GROUP => link.group = parse_u32(data).unwrap_or_default(),
            IFLA_LINK_NETNSID => link.is_linked_elsewhere = true,
            IFLA_PROP_LIST => for_each_attribute(data, |_, name| {
                link.marks.extend(name.starts_with(marks::PREFIX.as_bytes()).then(|| parse_string(name)));
            }),
            IFLA_LINKINFO => for_each_attribute(data, |part, data| {
                if part == IFLA_INFO_KIND {
                    link.kind = parse_string(data);
                } else if part == IFLA_INFO_DATA && link.kind == "vxlan" {
                    for_each_attribute(data, |setting, data| {
                        if setting == IFLA_VXLAN_PORT {
                            link.vxlan_port = data.first_chunk().copied().map(u16::from_be_bytes);
                        }
                    });
                } else if part == IFLA_INFO_DATA && link.kind == "vlan" {
                    for_each_attribute(data, |setting, data| {
                        if setting == IFLA_VLAN_ID {
                            link.vlan = data.first_chunk().copied().map(u16::from_ne_bytes);
                        }
                    });
                }
            }),
            _ => {}
        });
        Some(link)
    }

    /// Returns the interface on which this one is stacked, as a VLAN interface is.
    pub(super) fn parent(&self) -> Option<u32> {
        self.peer_or_parent.filter(|_| self.kind != "veth" && !self.is_linked_elsewhere)
    }

    /// Queries how many packets an interface has sent since it appeared.
    pub(super) fn sent_packets(netlink: &mut Netlink, index: u32) -> io::Result<u64> {
        let request = RouteNetlinkMessage::GetLink(LinkUnspec::new_with_ifindex(index).build());
        let mut packets = None;
        netlink.query(request, NLM_F_ACK, |_, body| {
            for_each_attribute(body.get(HEAD_BYTES..).unwrap_or_default(), |kind, data| {
                if kind == IFLA_STATS64 {
                    // The second counter of `struct rtnl_link_stats64`.
                    packets = data.as_chunks().0.get(1).copied().map(u64::from_ne_bytes);
                }
            });
        })?;
        packets.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Queries an interface by name.
    pub(super) fn find(netlink: &mut Netlink, name: &str) -> io::Result<Self> {
        Self::query(netlink, LinkUnspec::new_with_name(name).build())
    }

    /// Queries an interface by index.
    pub(super) fn find_by_index(netlink: &mut Netlink, index: u32) -> io::Result<Self> {
        Self::query(netlink, LinkUnspec::new_with_ifindex(index).build())
    }

    /// Lets the veth end `index` transmit now that its peer is up.
    ///
    /// The end that came up first drops all packets until the kernel has processed its carrier event, which
    /// happens in the background. Since Linux 6.8, querying the interface processes the event at once.
    pub(super) fn sync_carrier(netlink: &mut Netlink, index: u32) -> io::Result<()> {
        Self::find_by_index(netlink, index).map(drop)
    }

    fn query(netlink: &mut Netlink, selector: LinkMessage) -> io::Result<Self> {
        let request = RouteNetlinkMessage::GetLink(selector);
        let mut link = None;
        netlink.query(request, NLM_F_ACK, |_, body| link = Self::parse(body))?;
        link.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// Decodes a NUL-terminated string.
fn parse_string(data: &[u8]) -> String {
    String::from_utf8_lossy(data.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}

impl LinkEvents {
    /// Returns whether the events differ from the cache, or some were lost.
    pub(super) fn differs_from(&self, links: &Links) -> bool {
        let is_known = |(index, link): (&u32, &Option<Link>)| links.by_index.get(index) == link.as_ref();
        self.has_overflowed || !self.links.iter().all(is_known)
    }

    /// Reads all pending events from a subscribed socket.
    pub(super) fn read_pending(&mut self, netlink: &mut Netlink) -> io::Result<()> {
        loop {
            match netlink.receive(|_, kind, body| self.record(kind, body)) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                // The socket buffer overflowed.
                Err(error) if error.raw_os_error() == Some(nix::libc::ENOBUFS) => self.has_overflowed = true,
                Err(error) => return Err(error),
            }
        }
    }

    fn record(&mut self, kind: u16, body: &[u8]) {
        let Some(link) = Link::parse(body) else { return };
        let index = link.index;
        let exists = kind == RTM_NEWLINK;
        if exists || kind == RTM_DELLINK {
            self.links.insert(index, exists.then_some(link));
        }
    }
}

impl Links {
    /// Dumps all interfaces, which takes a few milliseconds per thousand.
    pub(super) fn read(netlink: &mut Netlink) -> io::Result<Self> {
        let without_statistics = LinkAttribute::ExtMask(LinkExtMask::SkipStats);
        let request = LinkUnspec::new_with_ifindex(0).append_attribute(without_statistics).build();
        let mut links = Self::default();
        netlink.dump(RouteNetlinkMessage::GetLink(request), |_, body| {
            if let Some(link) = Link::parse(body) {
                links.put(link);
            }
        })?;
        Ok(links)
    }

    /// Applies events. Returns whether some were lost, so that a full reload is needed.
    pub(super) fn apply_events(&mut self, events: LinkEvents) -> bool {
        for (index, link) in events.links {
            match link {
                Some(link) => self.put(link),
                None => self.remove(index),
            }
        }
        events.has_overflowed
    }

    pub(super) fn put(&mut self, link: Link) {
        self.remove(link.index);
        self.by_name.insert(link.name.clone(), link.index);
        self.by_index.insert(link.index, link);
    }

    /// Records that an interface was renamed and set down.
    pub(super) fn rename(&mut self, index: u32, name: String) {
        if let Some(link) = self.by_index.get(&index).cloned() {
            self.put(Link { name, is_up: false, ..link });
        }
    }

    pub(super) fn mark_up(&mut self, index: u32) {
        if let Some(link) = self.by_index.get_mut(&index) {
            link.is_up = true;
        }
    }

    fn remove(&mut self, index: u32) {
        if let Some(link) = self.by_index.remove(&index)
            && self.by_name.get(&link.name) == Some(&index)
        {
            self.by_name.remove(&link.name);
        }
    }

    pub(super) fn get(&self, index: u32) -> Option<&Link> {
        self.by_index.get(&index)
    }

    pub(super) fn get_by_name(&self, name: &str) -> Option<&Link> {
        self.by_index.get(self.by_name.get(name)?)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Link> {
        self.by_index.values()
    }

    pub(super) fn is_up(&self, index: u32) -> bool {
        self.by_index.get(&index).is_some_and(|link| link.is_up)
    }

    pub(super) fn contains(&self, index: u32) -> bool {
        self.by_index.contains_key(&index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_lookup_tracks_renames_and_deletions() {
        let mut links = Links::default();
        let link = |name: &str| Link { index: 7, name: name.to_owned(), ..Link::default() };
        let events = |link| LinkEvents { links: BTreeMap::from([(7, link)]), has_overflowed: false };
        assert!(events(Some(link("old"))).differs_from(&links));
        links.apply_events(events(Some(link("old"))));
        assert!(!events(Some(link("old"))).differs_from(&links));
        links.apply_events(events(Some(link("new"))));
        assert!(links.get_by_name("old").is_none() && links.get_by_name("new").is_some());
        // Another interface takes the name before the first one's deletion is reported.
        links.put(Link { index: 8, ..link("new") });
        links.apply_events(events(None));
        assert!(links.get_by_name("new").is_some_and(|link| link.index == 8) && !links.contains(7));
    }

    #[test]
    fn loopback_is_found_by_query_and_dump() {
        let mut netlink = Netlink::open().unwrap();
        let loopback = Link::find(&mut netlink, "lo").unwrap();
        assert_eq!((loopback.index, loopback.name.as_str(), loopback.kind.as_str()), (1, "lo", ""));
        assert_eq!(Links::read(&mut netlink).unwrap().get_by_name("lo"), Some(&loopback));
        assert!(Link::find(&mut netlink, "pnm-missing").is_err());
    }
}
