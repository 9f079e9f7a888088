//! Tells a renamed or replaced uplink from a backup route. Pure.
//!
//! A backup route uses a card that existed beside the uplink, or one that appears after the uplink has failed.

use std::collections::{BTreeMap, BTreeSet};

use prismnet_fabric::Mac;
use serde::{Deserialize, Serialize};

/// MAC addresses by interface name.
pub(super) type Cards = BTreeMap<String, Option<Mac>>;

/// The node's interfaces at one time.
#[derive(Debug, Default)]
pub(super) struct View {
    /// Those of the best default route.
    pub(super) defaults: Cards,
    /// Those with a name of the remembered uplink.
    pub(super) remembered: Cards,
    /// Those with any route.
    pub(super) routed: Cards,
}

/// The node's cards when the uplink last had the default route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Identity {
    /// An operator has named the uplink.
    pub(super) is_chosen: bool,
    uplinks: Cards,
    others: Cards,
}

impl Identity {
    /// Whether one of the cards with the uplink's names is still the same.
    pub(super) fn is_present(&self, remembered: &Cards) -> bool {
        remembered.iter().any(|(name, mac)| self.uplinks.get(name).is_none_or(|known| known == mac))
    }

    /// Whether the default route's cards take the place of the missing uplink. After the process has seen the
    /// uplink, only a renaming counts.
    pub(super) fn is_replaced_by(&self, defaults: &Cards, was_present: bool) -> bool {
        let is_successor = |(name, mac): (&String, &Option<Mac>)| {
            let has_mac = |cards: &Cards| mac.is_some() && cards.values().any(|other| other == mac);
            // VLAN interfaces share their card's address.
            let is_renamed = has_mac(&self.uplinks) && self.others.get(name) != Some(mac);
            let is_new = !self.others.contains_key(name) && !has_mac(&self.others);
            is_renamed || (is_new && !was_present)
        };
        !self.is_chosen && !defaults.is_empty() && defaults.iter().all(is_successor)
    }

    pub(super) fn update(&mut self, uplinks: &BTreeSet<String>, view: &View) {
        if view.defaults.keys().any(|name| uplinks.contains(name)) {
            let cards = view.routed.iter().chain(&view.defaults).map(|(name, mac)| (name.clone(), *mac));
            (self.uplinks, self.others) = cards.partition(|(name, _)| uplinks.contains(name));
        }
    }
}
