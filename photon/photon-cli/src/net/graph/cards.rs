//! Renderer-independent graph layout: a column of cards, and the edges between them. This module does no I/O.
//!
//! Each network is placed below the first router that connects it. That keeps edges short, so readers rarely
//! have to follow one.

use std::collections::BTreeSet;

use super::topology::{GraphNetwork, GraphPort, GraphRouter, NodeDrops, Topology};

/// A list of ports or floating IPs is truncated if it is longer than this.
const LINES_MAX: usize = 12;
/// The number of lines that remain after truncation.
const TRUNCATED_LINES: usize = 8;

/// One box in the graph, such as a network or router.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Card {
    /// The nesting level in the tree view.
    pub(super) depth: usize,
    pub(super) title: String,
    pub(super) note: String,
    /// The card's entries, as name and description.
    pub(super) lines: Vec<(String, String)>,
}

/// An edge: the indices of all cards that it connects.
pub(super) type Edge = BTreeSet<usize>;

/// The layout: all cards in display order, and their edges.
#[derive(Debug, Default)]
pub(super) struct Cards {
    pub(super) cards: Vec<Card>,
    pub(super) edges: Vec<Edge>,
    /// The ID and card index of each network that has been placed.
    network_cards: Vec<(String, usize)>,
}

impl From<&Topology> for Cards {
    fn from(topology: &Topology) -> Self {
        let mut cards = Self::default();
        let is_outer = |net: &&GraphNetwork| net.is_external || !net.physical.is_empty();
        if topology.networks.iter().any(|net| is_outer(&net)) {
            let outside = cards.add(Card { title: "outside".to_owned(), ..Card::default() });
            let outer = topology.networks.iter().filter(is_outer);
            let mut edge = Edge::from([outside]);
            edge.extend(outer.map(|net| cards.place_network(net, 1)));
            cards.edges.push(edge);
        }
        for router in &topology.routers {
            let index = cards.add(router_card(router, topology));
            let mut edge = Edge::from([index]);
            let network_ids = router.outside.iter().map(|(network, _)| network).chain(&router.networks);
            let network_ids: BTreeSet<&String> = network_ids.collect();
            for net in topology.networks.iter().filter(|net| network_ids.contains(&net.id)) {
                edge.insert(cards.place_network(net, 1));
            }
            cards.edges.push(edge);
        }
        for net in &topology.networks {
            cards.place_network(net, 0);
        }
        if !topology.machines.is_empty() {
            cards.add(drops_card(&topology.machines));
        }
        cards
    }
}

impl Cards {
    fn add(&mut self, card: Card) -> usize {
        self.cards.push(card);
        self.cards.len() - 1
    }

    /// Returns the index of a network's card, adding the card if necessary.
    fn place_network(&mut self, net: &GraphNetwork, depth: usize) -> usize {
        if let Some((_, index)) = self.network_cards.iter().find(|(id, _)| *id == net.id) {
            return *index;
        }
        let index = self.add(Card { depth, ..net_card(net) });
        self.network_cards.push((net.id.clone(), index));
        index
    }
}

fn router_card(router: &GraphRouter, topology: &Topology) -> Card {
    let outside = router.outside.as_ref().map(|(id, address)| {
        let name = topology.networks.iter().find(|net| net.id == *id).map_or(id, |net| &net.name);
        format!("router, at {address} in {name}")
    });
    let note = outside.unwrap_or_else(|| "router".to_owned());
    let note = if router.is_on { note } else { format!("{note}, off") };
    Card { title: router.name.clone(), note, ..Card::default() }
}

fn net_card(net: &GraphNetwork) -> Card {
    let external = if net.is_external { "external" } else { "" };
    let off = if net.is_on { "" } else { "off" };
    let kinds = [external, &net.physical, off].into_iter().filter(|kind| !kind.is_empty()).map(str::to_owned);
    let note: Vec<String> = net.cidrs.iter().cloned().chain(kinds).collect();
    let floating_ip_line = |(address, port): &(String, String)| {
        let association = if port.is_empty() { "unassociated".to_owned() } else { format!("is {port}") };
        (address.clone(), association)
    };
    let mut lines = truncate_lines(net.floats.iter().map(floating_ip_line), "floating IPs");
    lines.extend(truncate_lines(net.ports.iter().map(guest_line), "ports"));
    Card { title: net.name.clone(), note: note.join(", "), lines, depth: 0 }
}

/// Truncates a long list, ending it with a count of the omitted entries.
fn truncate_lines(
    lines: impl ExactSizeIterator<Item = (String, String)>,
    noun: &str,
) -> Vec<(String, String)> {
    let count = lines.len();
    let visible_count = if count > LINES_MAX { TRUNCATED_LINES } else { count };
    let more = (count > visible_count)
        .then(|| (format!("and {} more {noun}", count - visible_count), String::new()));
    lines.take(visible_count).chain(more).collect()
}

fn guest_line(guest: &GraphPort) -> (String, String) {
    let location = match guest.machine.as_str() {
        _ if !guest.is_on => "off".to_owned(),
        "" => "not attached".to_owned(),
        node => format!("on {node}"),
    };
    (guest.name.clone(), format!("{} {location}", guest.addresses.join(", ")))
}

fn drops_card(nodes: &[NodeDrops]) -> Card {
    let line = |drops: &NodeDrops| {
        let packets = drops.packets.iter().map(|(reason, count)| format!("{reason} {count}"));
        (drops.machine.clone(), packets.collect::<Vec<_>>().join(", "))
    };
    let lines = nodes.iter().map(line).collect();
    let title = "dropped packets".to_owned();
    Card { title, note: "by node".to_owned(), lines, depth: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::graph::examples::example_topology;

    #[test]
    fn networks_follow_their_first_router() {
        let Cards { cards, edges, .. } = Cards::from(&example_topology());
        let layout: Vec<_> = cards.iter().map(|card| (card.depth, card.title.as_str())).collect();
        let expected = [
            (0, "outside"),
            (1, "office"),
            (0, "edge"),
            (1, "db"),
            (1, "shop"),
            (0, "inner"),
            (0, "alone"),
            (0, "dropped packets"),
        ];
        assert_eq!(layout, expected);
        assert_eq!(edges, [Edge::from([0, 1]), Edge::from([1, 2, 3, 4]), Edge::from([3, 5])]);
    }

    #[test]
    fn long_port_list_is_truncated() {
        let ports = |count| (0..count).map(|_| GraphPort::default()).collect();
        let lines = |count| net_card(&GraphNetwork { ports: ports(count), ..GraphNetwork::default() }).lines;
        assert_eq!(lines(LINES_MAX).len(), LINES_MAX);
        let many = lines(100);
        assert_eq!(
            (many.len(), many[TRUNCATED_LINES].0.as_str()),
            (TRUNCATED_LINES + 1, "and 92 more ports")
        );
    }
}
