//! Prepares the host's own interfaces for LAN networks, and restores them afterwards.
//!
//! A card becomes promiscuous. Only a spare card, which the node has never used, is also raised, and ignores
//! router advertisements meanwhile.
//!
//! # Invariants
//! - A setting's earlier value is in a mark before the setting changes.
//! - A setting is restored only while it has our value.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
};

use photon_addresses::link::is_routable;
use prismnet_fabric::Mac;
use rtnetlink::{LinkMessageBuilder, LinkUnspec, packet_route::RouteNetlinkMessage};
use serde::{Deserialize, Serialize};

use super::{
    DeviceConfig, DeviceError, DeviceState, Devices, Purpose, addressing,
    json_file::JsonFile,
    links::Link,
    marks::{Marks, Setting},
    netlink::ignore_enodev,
};

/// The file in `data_dir`.
const FILE: &str = "cards.json";
const OFF: &str = "0";
const ON: &str = "1";

/// What the node has done with the LAN networks' cards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct History {
    /// The cards on which the node has had an address. A card that is replugged or booted keeps only its name.
    used: BTreeSet<String>,
    /// The other cards that PrismNET has raised, whose counters show only the guests' packets.
    spare: BTreeMap<String, Mac>,
}

impl History {
    fn was_used(&self, link: &Link) -> bool {
        self.used.contains(&link.name)
    }

    /// Recognizes a card under a new name too.
    fn was_spare(&self, link: &Link) -> bool {
        self.spare.values().any(|mac| link.mac == Some(*mac))
    }

    fn add_spare(&mut self, link: &Link) {
        self.spare.extend(link.mac.map(|mac| (link.name.clone(), mac)));
    }

    fn add_used(&mut self, link: &Link) {
        self.spare.retain(|_, mac| link.mac != Some(*mac));
        self.used.insert(link.name.clone());
    }
}

/// What the kernel does not show about the LAN networks' cards.
#[derive(Debug)]
pub(super) struct Cards {
    history: JsonFile<History>,
    /// The interfaces at which an earlier process has left the program for a LAN network.
    inherited: BTreeSet<u32>,
}

impl Cards {
    pub(super) fn load(config: &DeviceConfig) -> Self {
        Self { history: JsonFile::load(config.data_dir.join(FILE)), inherited: hooked_cards(&config.pin_dir) }
    }
}

impl Devices {
    /// Marks the LAN networks' cards. This precedes attaching the program, so that a card with the program and
    /// without a mark is one of release 0.4.0.
    pub(super) fn claim_cards(&mut self, state: &mut DeviceState) -> io::Result<()> {
        while let Some(index) = self.cards.inherited.first().copied() {
            if self.links.get(index).is_some_and(|link| !self.is_own(link) && !self.marks().any(link)) {
                self.change_card(index, Self::adopt_unmarked)?;
            }
            self.cards.inherited.remove(&index);
        }
        for (vni, lan) in state.lans.iter().filter(|(_, lan)| lan.bridge.is_none()) {
            let Some(link) = self.links.get(lan.interface) else { continue };
            if self.marks().earlier(link, Setting::Promiscuous).is_some() {
                continue;
            }
            let name = link.name.clone();
            if let Err(error) = self.change_card(lan.interface, Self::claim) {
                state.errors.insert(Purpose::Uplink(*vni), DeviceError::Configure(name, error));
            }
        }
        self.notice_use(state)
    }

    fn claim(&mut self, link: &mut Link) -> io::Result<()> {
        if self.marks().earlier(link, Setting::Promiscuous).is_some() {
            return Ok(());
        }
        let value = if link.is_promiscuous { ON } else { OFF };
        self.marks().set(&mut self.netlink, link, Setting::Promiscuous, value)
    }

    /// Infers the changes of release 0.4.0, which recorded none. On a card with addresses, `accept_ra` stays:
    /// network managers set it to 0 too.
    fn adopt_unmarked(&mut self, link: &mut Link) -> io::Result<()> {
        let marks = self.marks();
        if marks.any(link) {
            return Ok(());
        }
        let default = accept_ra("default").filter(|default| default != OFF);
        if let Some(default) = default
            && link.is_up
            && accept_ra(&link.name).is_some_and(|value| value == OFF)
            && !self.used_cards()?.contains(&link.index)
        {
            marks.set(&mut self.netlink, link, Setting::AcceptRa, &default)?;
            marks.set(&mut self.netlink, link, Setting::Up, OFF)?;
            self.cards.history.value.add_spare(link);
        }
        marks.set(&mut self.netlink, link, Setting::Promiscuous, OFF)
    }

    /// Remembers the cards that the node uses. A spare card among them gets its IPv6 setting back.
    fn notice_use(&mut self, state: &DeviceState) -> io::Result<()> {
        let history = &self.cards.history.value;
        let is_lan_card =
            |link: &Link| state.lans.values().any(|lan| lan.bridge.is_none() && lan.interface == link.index);
        let is_candidate =
            |link: &&Link| history.was_spare(link) || (is_lan_card(link) && !history.was_used(link));
        let mut candidates: Vec<Link> = self.links.all().filter(is_candidate).cloned().collect();
        if !candidates.is_empty() {
            let used = self.used_cards()?;
            candidates.retain(|link| used.contains(&link.index));
        }
        for link in candidates {
            self.change_card(link.index, Self::restore_ipv6_and_keep_up)?;
            self.cards.history.value.add_used(&link);
        }
        self.cards.history.save();
        Ok(())
    }

    /// Returns the interfaces that have an address, and the parents of such VLAN and macvlan interfaces.
    fn used_cards(&mut self) -> io::Result<BTreeSet<u32>> {
        let addresses = addressing::all_addresses(&mut self.netlink)?.into_iter();
        let addressed = addresses.filter(|(address, _)| is_routable(*address)).map(|(_, index)| index);
        let members = self.links.all().filter(|link| link.master.is_some()).map(|link| link.index);
        let mut used: BTreeSet<u32> = addressed.chain(members).collect();
        let parents: Vec<u32> = used.iter().filter_map(|index| self.links.get(*index)?.parent()).collect();
        used.extend(parents);
        Ok(used)
    }

    /// Lets a card receive the guests' frames. Fails if it is down and not ours to raise.
    pub(super) fn activate_card(&mut self, link: &Link) -> Result<(), DeviceError> {
        if !link.is_promiscuous || (!link.is_up && !self.cards.history.value.was_used(link)) {
            let result = self.change_card(link.index, Self::activate_inactive);
            result.map_err(|error| DeviceError::Configure(link.name.clone(), error))?;
        }
        match self.links.is_up(link.index) {
            true => Ok(()),
            false => Err(DeviceError::LanDown(link.name.clone())),
        }
    }

    fn activate_inactive(&mut self, link: &mut Link) -> io::Result<()> {
        let marks = self.marks();
        if !link.is_promiscuous {
            marks.set(&mut self.netlink, link, Setting::Promiscuous, OFF)?;
            self.set_link(LinkUnspec::new_with_ifindex(link.index).promiscuous(true))?;
        }
        if link.is_up || !self.is_spare(link)? {
            return Ok(());
        }
        self.cards.history.value.add_spare(link);
        self.cards.history.save();
        // The node must not take an address from the guests' LAN.
        if let Some(value) = accept_ra(&link.name).filter(|value| value != OFF) {
            marks.set(&mut self.netlink, link, Setting::AcceptRa, &value)?;
            fs::write(accept_ra_path(&link.name), OFF)?;
        }
        marks.set(&mut self.netlink, link, Setting::Up, OFF)?;
        self.set_link(LinkUnspec::new_with_ifindex(link.index).up())
    }

    fn is_spare(&mut self, link: &Link) -> io::Result<bool> {
        if self.cards.history.value.was_used(link) || self.used_cards()?.contains(&link.index) {
            return Ok(false);
        }
        // A card that the node has used may have lost its addresses when it went down.
        Ok(self.cards.history.value.was_spare(link)
            || Link::sent_packets(&mut self.netlink, link.index)? == 0)
    }

    /// Restores the marked cards that no LAN network needs, whichever process has changed them.
    pub(super) fn release_cards(&mut self, is_needed: impl Fn(u32) -> bool) {
        let marked = self.links.all().filter(|link| !link.marks.is_empty() && self.marks().any(link));
        let unneeded: Vec<u32> = marked.map(|link| link.index).filter(|index| !is_needed(*index)).collect();
        for index in unneeded {
            if let Err(error) = self.change_card(index, Self::release) {
                tracing::warn!(index, %error, "could not restore the settings of an interface");
            }
        }
    }

    fn release(&mut self, link: &mut Link) -> io::Result<()> {
        let marks = self.marks();
        let has_children = self.links.all().any(|other| other.is_up && other.parent() == Some(link.index));
        let was_raised = marks.earlier(link, Setting::Up).is_some();
        // With `accept_ra` restored first, the card could take an address meanwhile.
        if was_raised && !has_children && !self.used_cards()?.contains(&link.index) {
            self.set_link(LinkUnspec::new_with_ifindex(link.index).down())?;
        }
        self.restore_ipv6_and_keep_up(link)?;
        if marks.earlier(link, Setting::Promiscuous) == Some(OFF) {
            self.set_link(LinkUnspec::new_with_ifindex(link.index).promiscuous(false))?;
        }
        marks.remove(&mut self.netlink, link, Setting::Promiscuous)
    }

    /// Restores `accept_ra`, and gives up the right to lower the card.
    fn restore_ipv6_and_keep_up(&mut self, link: &mut Link) -> io::Result<()> {
        let marks = self.marks();
        if let Some(earlier) = marks.earlier(link, Setting::AcceptRa)
            && accept_ra(&link.name).is_some_and(|value| value == OFF)
        {
            fs::write(accept_ra_path(&link.name), earlier)?;
        }
        marks.remove(&mut self.netlink, link, Setting::AcceptRa)?;
        marks.remove(&mut self.netlink, link, Setting::Up)
    }

    /// Applies `change` to a card's current state, unless the card is gone. The cache can have outdated marks,
    /// because the kernel reports no new names of an interface that is down.
    fn change_card(
        &mut self,
        index: u32,
        change: fn(&mut Self, &mut Link) -> io::Result<()>,
    ) -> io::Result<()> {
        let result =
            Link::find_by_index(&mut self.netlink, index).and_then(|mut link| change(self, &mut link));
        let refreshed = Link::find_by_index(&mut self.netlink, index).map(|link| self.links.put(link));
        ignore_enodev(refreshed.and(result))
    }

    fn set_link(&mut self, message: LinkMessageBuilder<LinkUnspec>) -> io::Result<()> {
        self.netlink.execute(RouteNetlinkMessage::SetLink(message.build()), 0)
    }

    fn marks(&self) -> Marks {
        Marks(self.link_group)
    }

    fn is_own(&self, link: &Link) -> bool {
        link.group | 1 == self.link_group | 1
    }
}

/// Lists the interfaces at which the program receives a LAN's frames.
fn hooked_cards(pin_dir: &Path) -> BTreeSet<u32> {
    let pins = fs::read_dir(pin_dir.join("hooks")).into_iter().flatten().flatten();
    pins.filter_map(|pin| pin.file_name().to_str()?.strip_prefix("from_lan-")?.parse().ok()).collect()
}

fn accept_ra_path(interface: &str) -> String {
    format!("/proc/sys/net/ipv6/conf/{interface}/accept_ra")
}

/// `None` if the kernel has no IPv6.
fn accept_ra(interface: &str) -> Option<String> {
    fs::read_to_string(accept_ra_path(interface)).ok().map(|value| value.trim().to_owned())
}

#[cfg(test)]
mod tests;
