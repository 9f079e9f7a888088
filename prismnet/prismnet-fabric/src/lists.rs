//! Compiles a set of security groups into the kernel's lookup lists.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ipnet::IpNet;
use uuid::Uuid;

use crate::{
    Direction, Family, Remote, Rule,
    rows::{self, ListNumber, Peer, RuleNumber, Service, SetNumber},
    sets::{Seal, set_number},
    spans::spans,
};

/// The list that allows nothing. It has no rows.
const NOTHING: usize = 0;

/// All that others may send to the ports of a set of groups, or get from them.
#[derive(Debug)]
pub(crate) struct Lists<'a> {
    set: SetNumber,
    /// In the order of their ids.
    rules: Vec<&'a Rule>,
    lists: Vec<List>,
    /// What a list and more rules give together. Ten thousand addresses for which the same rules count have one list, which is made once.
    unions: HashMap<(usize, Vec<usize>), usize>,
    /// How many more entries may be computed; `None` after the limit was exceeded.
    remaining: Option<usize>,
}

/// Rules that count for the same others, by their places in [`Lists::rules`].
#[derive(Debug)]
struct List {
    number: ListNumber,
    rules: Vec<usize>,
}

impl<'a> Lists<'a> {
    pub(crate) fn new(set: SetNumber, mut rules: Vec<&'a Rule>, entries_max: usize) -> Self {
        rules.sort_by_key(|rule| rule.id);
        let nothing = List { number: 0, rules: Vec::new() };
        Self { set, rules, lists: vec![nothing], unions: HashMap::new(), remaining: Some(entries_max) }
    }

    /// Whether the lists are within their limit. If not, they are incomplete.
    pub(crate) fn is_complete(&self) -> bool {
        self.remaining.is_some()
    }

    /// Who may do something by address.
    pub(crate) fn remotes(&mut self) -> BTreeMap<rows::Remote, ListNumber> {
        let mut prefixes = self.prefixes();
        prefixes.sort_unstable();
        // What a prefix covers comes right after it. Here are those that cover the present one, the widest first, with their lists.
        let mut covering: Vec<(Direction, IpNet, usize)> = Vec::new();
        let mut remotes = Vec::new();
        for same in prefixes.chunk_by(|one, next| (one.0, one.1) == (next.0, next.1)) {
            let (direction, prefix, _) = same[0];
            while covering.pop_if(|(way, wide, _)| *way != direction || !wide.contains(&prefix)).is_some() {}
            let wider = covering.last().map_or(NOTHING, |(_, _, list)| *list);
            let list = self.union(wider, same.iter().map(|(_, _, rule)| *rule).collect());
            if list != wider {
                remotes.push((rows::Remote { set: self.set, direction, prefix }, self.lists[list].number));
            }
            covering.push((direction, prefix, list));
        }
        remotes.into_iter().collect()
    }

    /// Which other sets of groups may do something.
    pub(crate) fn peers(&mut self, sets: &BTreeSet<BTreeSet<Uuid>>) -> BTreeMap<Peer, ListNumber> {
        let mut by_group: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        for (place, rule) in self.rules.iter().enumerate() {
            if let Remote::Group(group) = rule.remote {
                by_group.entry(group).or_default().push(place);
            }
        }
        let mut peers = BTreeMap::new();
        for other in sets {
            let mut allowed: BTreeMap<(Direction, Family), Vec<usize>> = BTreeMap::new();
            for place in other.iter().filter_map(|group| by_group.get(group)).flatten() {
                let rule = self.rules[*place];
                allowed.entry((rule.direction, rule.family)).or_default().push(*place);
            }
            for ((direction, family), rules) in allowed {
                let list = self.union(NOTHING, rules);
                let peer = Peer { set: self.set, direction, family, other: set_number(Some(other)) };
                peers.insert(peer, self.lists[list].number);
            }
        }
        peers
    }

    /// What is in the lists that were made so far.
    pub(crate) fn services(&self) -> BTreeMap<Service, RuleNumber> {
        let mut services = Vec::new();
        for list in &self.lists {
            // Of rules that allow the same, the last one here gets the row.
            for place in list.rules.iter().rev() {
                let Rule { id, protocol, ports, .. } = self.rules[*place];
                if protocol.is_none() && *ports != (0..=u16::MAX) {
                    continue;
                }
                let row = |(port, bits)| Service { list: list.number, protocol: *protocol, port, bits };
                services.extend(spans(ports).map(|span| (row(span), id.as_u64_pair().1)));
            }
        }
        services.into_iter().collect()
    }

    /// The rules for addresses, with each of their prefixes.
    fn prefixes(&self) -> Vec<(Direction, IpNet, usize)> {
        let mut found = Vec::new();
        for (place, rule) in self.rules.iter().enumerate() {
            let Remote::Prefixes(prefixes) = &rule.remote else { continue };
            let own = prefixes.iter().filter(|prefix| Family::of(prefix.addr()) == rule.family);
            found.extend(own.map(|prefix| (rule.direction, prefix.trunc(), place)));
        }
        found
    }

    /// The list that allows what another one and more rules allow.
    fn union(&mut self, list: usize, more: Vec<usize>) -> usize {
        if !self.is_complete() {
            return NOTHING;
        }
        let parts = (list, more);
        if let Some(union) = self.unions.get(&parts) {
            return *union;
        }
        let before = &self.lists[list].rules;
        let mut rules = [before.as_slice(), &parts.1].concat();
        rules.sort_unstable();
        rules.dedup();
        let entries = rules.iter().map(|index| spans(&self.rules[*index].ports).count()).sum();
        self.remaining = self.remaining.and_then(|remaining| remaining.checked_sub(entries));
        let union = if rules.len() == before.len() { list } else { self.lists.len() };
        if union != list {
            self.lists.push(List { number: self.number(&rules), rules });
        }
        self.unions.insert(parts, union);
        union
    }

    /// No other set has the same number, as rows of two sets come and go at different times.
    fn number(&self, rules: &[usize]) -> ListNumber {
        let mut seal = Seal::new(b"list");
        seal.add(&self.set.to_be_bytes());
        for place in rules {
            let Rule { id, protocol, ports, .. } = self.rules[*place];
            seal.add(id.as_bytes());
            seal.add(&[u8::from(protocol.is_some()), protocol.unwrap_or(0)]);
            seal.add(&[ports.start().to_be_bytes(), ports.end().to_be_bytes()].concat());
        }
        seal.number()
    }
}
