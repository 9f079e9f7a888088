//! Renderer-independent graph layout: a column of cards, and the edges between them. Pure.
//!
//! Networks come below the first router that connects them. So a tie is short, and most people find what they look for without following one.

use std::collections::BTreeSet;

use super::picture::{Crossing, Drops, Guest, Net, Picture};

/// Of more ports or floating IPs than these, some are not shown.
const LINES_MAX: usize = 12;
/// So many are, then.
const LINES_SHOWN: usize = 8;

/// A thing with what is said of it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Card {
    /// How many others it is within, in a tree.
    pub(super) depth: usize,
    pub(super) title: String,
    pub(super) note: String,
    /// What is in it: names, and what is said of them.
    pub(super) lines: Vec<(String, String)>,
}

/// The cards that something connects, by their places.
pub(super) type Tie = BTreeSet<usize>;

/// Cards and ties as they are put together.
#[derive(Debug, Default)]
pub(super) struct Cards {
    pub(super) cards: Vec<Card>,
    pub(super) ties: Vec<Tie>,
    /// The ids of the networks that have cards, with the places of these.
    placed: Vec<(String, usize)>,
}

impl From<&Picture> for Cards {
    fn from(picture: &Picture) -> Self {
        let mut cards = Self::default();
        let is_outer = |net: &&Net| net.is_external || !net.physical.is_empty();
        if picture.networks.iter().any(|net| is_outer(&net)) {
            let outside = cards.add(Card { title: "outside".to_owned(), ..Card::default() });
            let outer = picture.networks.iter().filter(is_outer);
            let mut tie = Tie::from([outside]);
            tie.extend(outer.map(|net| cards.place(net, 1)));
            cards.ties.push(tie);
        }
        for router in &picture.routers {
            let place = cards.add(router_card(router, picture));
            let mut tie = Tie::from([place]);
            let ends = router.outside.iter().map(|(network, _)| network).chain(&router.networks);
            let ends: BTreeSet<&String> = ends.collect();
            for net in picture.networks.iter().filter(|net| ends.contains(&net.id)) {
                tie.insert(cards.place(net, 1));
            }
            cards.ties.push(tie);
        }
        for net in &picture.networks {
            cards.place(net, 0);
        }
        if !picture.machines.is_empty() {
            cards.add(drops_card(&picture.machines));
        }
        cards
    }
}

impl Cards {
    fn add(&mut self, card: Card) -> usize {
        self.cards.push(card);
        self.cards.len() - 1
    }

    /// The place of a network's card, which it gets if it has none.
    fn place(&mut self, net: &Net, depth: usize) -> usize {
        if let Some((_, place)) = self.placed.iter().find(|(id, _)| *id == net.id) {
            return *place;
        }
        let place = self.add(Card { depth, ..net_card(net) });
        self.placed.push((net.id.clone(), place));
        place
    }
}

fn router_card(router: &Crossing, picture: &Picture) -> Card {
    let outside = router.outside.as_ref().map(|(id, address)| {
        let name = picture.networks.iter().find(|net| net.id == *id).map_or(id, |net| &net.name);
        format!("router, at {address} in {name}")
    });
    let note = outside.unwrap_or_else(|| "router".to_owned());
    let note = if router.is_on { note } else { format!("{note}, off") };
    Card { title: router.name.clone(), note, ..Card::default() }
}

fn net_card(net: &Net) -> Card {
    let (external, off) = (if net.is_external { "external" } else { "" }, if net.is_on { "" } else { "off" });
    let kinds = [external, &net.physical, off].into_iter().filter(|kind| !kind.is_empty()).map(str::to_owned);
    let note: Vec<String> = net.cidrs.iter().cloned().chain(kinds).collect();
    let float = |(address, port): &(String, String)| {
        let whose = if port.is_empty() { "nobody's".to_owned() } else { format!("is {port}") };
        (address.clone(), whose)
    };
    let mut lines = few(net.floats.iter().map(float), "floating IPs");
    lines.extend(few(net.ports.iter().map(guest_line), "ports"));
    Card { title: net.name.clone(), note: note.join(", "), lines, depth: 0 }
}

/// All lines, or the first ones and how many there are besides.
fn few(lines: impl ExactSizeIterator<Item = (String, String)>, what: &str) -> Vec<(String, String)> {
    let count = lines.len();
    let shown = if count > LINES_MAX { LINES_SHOWN } else { count };
    let more = (count > shown).then(|| (format!("and {} more {what}", count - shown), String::new()));
    lines.take(shown).chain(more).collect()
}

fn guest_line(guest: &Guest) -> (String, String) {
    let place = match guest.machine.as_str() {
        _ if !guest.is_on => "off".to_owned(),
        "" => "plugged in nowhere".to_owned(),
        machine => format!("on {machine}"),
    };
    (guest.name.clone(), format!("{} {place}", guest.addresses.join(", ")))
}

fn drops_card(machines: &[Drops]) -> Card {
    let line = |drops: &Drops| {
        let packets = drops.packets.iter().map(|(reason, count)| format!("{reason} {count}"));
        (drops.machine.clone(), packets.collect::<Vec<_>>().join(", "))
    };
    let lines = machines.iter().map(line).collect();
    let title = "dropped packets".to_owned();
    Card { title, note: "by machine".to_owned(), lines, depth: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::graph::examples::picture;

    #[test]
    fn networks_are_below_the_first_router_that_connects_them() {
        let Cards { cards, ties, .. } = Cards::from(&picture());
        let shown: Vec<_> = cards.iter().map(|card| (card.depth, card.title.as_str())).collect();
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
        assert_eq!(shown, expected);
        assert_eq!(ties, [Tie::from([0, 1]), Tie::from([1, 2, 3, 4]), Tie::from([3, 5])]);
    }

    #[test]
    fn of_many_ports_some_are_shown() {
        let ports = |count| (0..count).map(|_| Guest::default()).collect();
        let lines = |count| net_card(&Net { ports: ports(count), ..Net::default() }).lines;
        assert_eq!(lines(LINES_MAX).len(), LINES_MAX);
        let many = lines(100);
        assert_eq!((many.len(), many[LINES_SHOWN].0.as_str()), (LINES_SHOWN + 1, "and 92 more ports"));
    }
}
