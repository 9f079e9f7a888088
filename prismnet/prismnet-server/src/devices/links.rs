//! The interfaces that the machine has, as the kernel tells it.

use std::{
    collections::{BTreeMap, HashMap},
    io,
};

use rtnetlink::{
    LinkUnspec,
    packet_core::NLM_F_ACK,
    packet_route::{
        AddressFamily, RouteNetlinkMessage,
        link::{LinkAttribute, LinkExtentMask, LinkFlags, LinkHeader, LinkMessage},
    },
};

use super::netlink::{Netlink, each, number};

const RTM_NEWLINK: u16 = 16;
const RTM_DELLINK: u16 = 17;
/// `struct ifinfomsg`.
const HEAD_BYTES: usize = 16;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_GROUP: u16 = 27;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_VXLAN_PORT: u16 = 15;

/// An interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) name: String,
    /// What the kernel calls its kind; empty: it is a network card.
    pub(super) kind: String,
    pub(super) mtu: u32,
    /// By which machines know their own.
    pub(super) group: u32,
    pub(super) is_up: bool,
    /// The interface at the other end of a pair, or below it.
    pub(super) other: Option<u32>,
    /// The bridge or bond that it is a member of.
    pub(super) master: Option<u32>,
    pub(super) vxlan_port: Option<u16>,
}

/// What has happened to interfaces.
#[derive(Debug, Default)]
pub(crate) struct LinkEvents {
    /// As they are now, by their indices; `None`: it is gone.
    links: BTreeMap<u32, Option<Link>>,
    /// Some of it was lost.
    is_partial: bool,
}

/// All interfaces.
#[derive(Debug, Default)]
pub(super) struct Links {
    by_index: BTreeMap<u32, Link>,
    by_name: HashMap<String, u32>,
}

impl Link {
    /// Reads what a message says of an interface; `None`: it is about something else, such as a port of a bridge.
    fn read(body: &[u8]) -> Option<Self> {
        let head =
            LinkHeader::parse(body).ok().filter(|head| head.interface_family == AddressFamily::Unspec)?;
        let is_up = head.flags.contains(LinkFlags::Up);
        let mut link = Self { index: head.index, is_up, ..Self::default() };
        each(body.get(HEAD_BYTES..)?, |kind, data| match kind {
            IFLA_IFNAME => link.name = text(data),
            IFLA_MTU => link.mtu = number(data).unwrap_or_default(),
            IFLA_LINK => link.other = number(data),
            IFLA_MASTER => link.master = number(data),
            IFLA_GROUP => link.group = number(data).unwrap_or_default(),
            IFLA_LINKINFO => each(data, |part, data| {
                if part == IFLA_INFO_KIND {
                    link.kind = text(data);
                } else if part == IFLA_INFO_DATA && link.kind == "vxlan" {
                    each(data, |setting, data| {
                        if setting == IFLA_VXLAN_PORT {
                            link.vxlan_port = data.first_chunk().copied().map(u16::from_be_bytes);
                        }
                    });
                }
            }),
            _ => {}
        });
        Some(link)
    }

    /// The interface of this name.
    pub(super) fn find(kernel: &mut Netlink, name: &str) -> io::Result<Self> {
        Self::ask(kernel, LinkUnspec::new_with_name(name).build())
    }

    /// The interface with this index.
    pub(super) fn at(kernel: &mut Netlink, index: u32) -> io::Result<Self> {
        Self::ask(kernel, LinkUnspec::new_with_index(index).build())
    }

    fn ask(kernel: &mut Netlink, which: LinkMessage) -> io::Result<Self> {
        let question = RouteNetlinkMessage::GetLink(which);
        let mut found = None;
        kernel.ask(question, NLM_F_ACK, |_, body| found = Self::read(body))?;
        found.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// A text, which ends with a zero.
fn text(data: &[u8]) -> String {
    String::from_utf8_lossy(data.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}

impl LinkEvents {
    /// Whether there is something that nobody has known.
    pub(super) fn is_new(&self, links: &Links) -> bool {
        let is_known = |(index, link): (&u32, &Option<Link>)| links.by_index.get(index) == link.as_ref();
        self.is_partial || !self.links.iter().all(is_known)
    }

    /// Takes all that there is from one that listens.
    pub(super) fn hear(&mut self, kernel: &mut Netlink) -> io::Result<()> {
        loop {
            match kernel.receive(|_, kind, body| self.note(kind, body)) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                // There was no room for more (ENOBUFS).
                Err(error) if error.raw_os_error() == Some(nix::libc::ENOBUFS) => self.is_partial = true,
                Err(error) => return Err(error),
            }
        }
    }

    fn note(&mut self, kind: u16, body: &[u8]) {
        let Some(link) = Link::read(body) else { return };
        let (index, is_there) = (link.index, kind == RTM_NEWLINK);
        if is_there || kind == RTM_DELLINK {
            self.links.insert(index, is_there.then_some(link));
        }
    }
}

impl Links {
    /// Asks for all of them, which takes some milliseconds for each thousand.
    pub(super) fn read(kernel: &mut Netlink) -> io::Result<Self> {
        let without_statistics = LinkAttribute::ExtMask(vec![LinkExtentMask::SkipStats]);
        let question = LinkUnspec::new_with_index(0).append_extra_attribute(without_statistics).build();
        let mut links = Self::default();
        kernel.list(RouteNetlinkMessage::GetLink(question), |_, body| {
            if let Some(link) = Link::read(body) {
                links.put(link);
            }
        })?;
        Ok(links)
    }

    /// Takes over what has happened. Returns whether the rest has to be asked for.
    pub(super) fn learn(&mut self, news: LinkEvents) -> bool {
        for (index, link) in news.links {
            match link {
                Some(link) => self.put(link),
                None => self.remove(index),
            }
        }
        news.is_partial
    }

    pub(super) fn put(&mut self, link: Link) {
        self.remove(link.index);
        self.by_name.insert(link.name.clone(), link.index);
        self.by_index.insert(link.index, link);
    }

    /// Notes that an interface is called so now, and not up.
    pub(super) fn rename(&mut self, index: u32, name: String) {
        if let Some(link) = self.by_index.get(&index).cloned() {
            self.put(Link { name, is_up: false, ..link });
        }
    }

    /// Notes that an interface is up now.
    pub(super) fn raise(&mut self, index: u32) {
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

    pub(super) fn named(&self, name: &str) -> Option<&Link> {
        self.by_index.get(self.by_name.get(name)?)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Link> {
        self.by_index.values()
    }

    pub(super) fn is_up(&self, index: u32) -> bool {
        self.by_index.get(&index).is_some_and(|link| link.is_up)
    }

    pub(super) fn has(&self, index: u32) -> bool {
        self.by_index.contains_key(&index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_is_known_by_its_last_name_until_it_is_gone() {
        let mut links = Links::default();
        let link = |name: &str| Link { index: 7, name: name.to_owned(), ..Link::default() };
        let news = |link| LinkEvents { links: BTreeMap::from([(7, link)]), is_partial: false };
        assert!(news(Some(link("old"))).is_new(&links));
        links.learn(news(Some(link("old"))));
        assert!(!news(Some(link("old"))).is_new(&links));
        links.learn(news(Some(link("new"))));
        assert!(links.named("old").is_none() && links.named("new").is_some());
        // Somebody else gets the name before it is known that the first one is gone.
        links.put(Link { index: 8, ..link("new") });
        links.learn(news(None));
        assert!(links.named("new").is_some_and(|link| link.index == 8) && !links.has(7));
    }

    #[test]
    fn loopback_is_found_by_its_name_and_among_all() {
        let mut kernel = Netlink::open().unwrap();
        let loopback = Link::find(&mut kernel, "lo").unwrap();
        assert_eq!((loopback.index, loopback.name.as_str(), loopback.kind.as_str()), (1, "lo", ""));
        assert_eq!(Links::read(&mut kernel).unwrap().named("lo"), Some(&loopback));
        assert!(Link::find(&mut kernel, "pnm-nobody").is_err());
    }
}
