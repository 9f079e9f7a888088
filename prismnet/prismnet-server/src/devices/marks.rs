//! Records on a card which of its settings PrismNET has changed, and their earlier values.
//!
//! A mark is an alternative name of the card: `prismnet.GROUP.INDEX.SETTING.VALUE`. It lasts exactly as long as
//! the change does: through a kill and a renaming, but not through a reboot or a replugging. `photon uninstall`
//! reads the marks too.

use std::io;

use rtnetlink::{
    LinkUnspec,
    packet_core::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_EXCL},
    packet_route::{
        RouteNetlinkMessage,
        link::{LinkAttribute, LinkMessage, Prop},
    },
};

use super::{links::Link, netlink::Netlink};

pub(super) const PREFIX: &str = "prismnet.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    Promiscuous,
    Up,
    AcceptRa,
}

impl Setting {
    pub(super) const ALL: [Self; 3] = [Self::Promiscuous, Self::Up, Self::AcceptRa];

    fn name(self) -> &'static str {
        match self {
            Self::Promiscuous => "promisc",
            Self::Up => "up",
            Self::AcceptRa => "accept_ra",
        }
    }
}

/// The marks of one node, which has this link group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Marks(pub(super) u32);

impl Marks {
    /// Returns the value that a setting had before PrismNET took it over.
    pub(super) fn earlier(self, link: &Link, setting: Setting) -> Option<&str> {
        self.find(link, setting)?.rsplit('.').next()
    }

    pub(super) fn any(self, link: &Link) -> bool {
        Setting::ALL.into_iter().any(|setting| self.find(link, setting).is_some())
    }

    /// Records a setting's earlier value. Call this before changing the setting.
    pub(super) fn set(
        self,
        netlink: &mut Netlink,
        link: &mut Link,
        setting: Setting,
        value: &str,
    ) -> io::Result<()> {
        if self.earlier(link, setting) == Some(value) {
            return Ok(());
        }
        self.remove(netlink, link, setting)?;
        // The index makes the name unique on the host.
        let mark = format!("{PREFIX}{:x}.{}.{}.{value}", self.0, link.index, setting.name());
        let request = RouteNetlinkMessage::NewLinkProp(message(link, &mark));
        netlink.execute(request, NLM_F_CREATE | NLM_F_EXCL | NLM_F_APPEND)?;
        link.marks.push(mark);
        Ok(())
    }

    pub(super) fn remove(self, netlink: &mut Netlink, link: &mut Link, setting: Setting) -> io::Result<()> {
        let Some(mark) = self.find(link, setting).map(str::to_owned) else { return Ok(()) };
        netlink.execute(RouteNetlinkMessage::DelLinkProp(message(link, &mark)), 0)?;
        link.marks.retain(|other| *other != mark);
        Ok(())
    }

    fn find(self, link: &Link, setting: Setting) -> Option<&str> {
        link.marks.iter().map(String::as_str).find(|mark| {
            let fields: Vec<&str> = mark.split('.').collect();
            let [_, group, _, name, _] = fields[..] else { return false };
            u32::from_str_radix(group, 16) == Ok(self.0) && name == setting.name()
        })
    }
}

fn message(link: &Link, mark: &str) -> LinkMessage {
    let names = LinkAttribute::PropList(vec![Prop::AltIfName(mark.to_owned())]);
    LinkUnspec::new_with_ifindex(link.index).append_attribute(names).build()
}
