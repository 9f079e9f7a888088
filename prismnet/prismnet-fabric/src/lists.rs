//! Compiles a set of security groups into the kernel's lookup lists.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ipnet::IpNet;
use uuid::Uuid;

use crate::{
    Direction, Family, Remote, Rule,
    port_ranges::port_prefixes,
    rows::{self, ListNumber, Peer, RuleNumber, Service, SetNumber},
    sets::{IdHasher, set_number},
};

/// The index of the empty list, which allows nothing and has no rows.
const EMPTY_LIST: usize = 0;

/// Builds the lists of allowed ingress and egress traffic for one set of security groups.
#[derive(Debug)]
pub(crate) struct Lists<'a> {
    set: SetNumber,
    /// Sorted by ID.
    rules: Vec<&'a Rule>,
    lists: Vec<List>,
    /// Memoizes [`Lists::union`], so that all addresses that match the same rules share one list, computed
    /// once.
    unions: HashMap<(usize, Vec<usize>), usize>,
    /// How many more entries may be computed; `None` after the limit was exceeded.
    remaining: Option<usize>,
}

/// The rules that apply to one remote, as indexes into [`Lists::rules`].
#[derive(Debug)]
struct List {
    number: ListNumber,
    rules: Vec<usize>,
}

impl<'a> Lists<'a> {
    pub(crate) fn new(set: SetNumber, mut rules: Vec<&'a Rule>, entries_max: usize) -> Self {
        rules.sort_by_key(|rule| rule.id);
        let empty = List { number: 0, rules: Vec::new() };
        Self { set, rules, lists: vec![empty], unions: HashMap::new(), remaining: Some(entries_max) }
    }

    /// Whether the lists are within their limit. If not, they are incomplete.
    pub(crate) fn is_complete(&self) -> bool {
        self.remaining.is_some()
    }

    /// Compiles the rules whose remote is an address prefix.
    pub(crate) fn remotes(&mut self) -> BTreeMap<rows::Remote, ListNumber> {
        let mut prefixes = self.prefixes();
        prefixes.sort_unstable();
        // Sorting puts each prefix directly before those that it contains. This stack holds the prefixes that
        // contain the current one, widest first, with their lists.
        let mut covering: Vec<(Direction, IpNet, usize)> = Vec::new();
        let mut remotes = Vec::new();
        for same_prefix in prefixes.chunk_by(|previous, next| (previous.0, previous.1) == (next.0, next.1)) {
            let (direction, prefix, _) = same_prefix[0];
            while covering
                .pop_if(|(wide_direction, wide, _)| *wide_direction != direction || !wide.contains(&prefix))
                .is_some()
            {}
            let wider = covering.last().map_or(EMPTY_LIST, |(_, _, list)| *list);
            let list = self.union(wider, same_prefix.iter().map(|(_, _, rule)| *rule).collect());
            if list != wider {
                remotes.push((rows::Remote { set: self.set, direction, prefix }, self.lists[list].number));
            }
            covering.push((direction, prefix, list));
        }
        remotes.into_iter().collect()
    }

    /// Compiles the rules whose remote is a security group, for each of `sets`.
    pub(crate) fn peers(&mut self, sets: &BTreeSet<BTreeSet<Uuid>>) -> BTreeMap<Peer, ListNumber> {
        let mut by_group: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        for (index, rule) in self.rules.iter().enumerate() {
            if let Remote::Group(group) = rule.remote {
                by_group.entry(group).or_default().push(index);
            }
        }
        let mut peers = BTreeMap::new();
        for other in sets {
            let mut allowed: BTreeMap<(Direction, Family), Vec<usize>> = BTreeMap::new();
            for index in other.iter().filter_map(|group| by_group.get(group)).flatten() {
                let rule = self.rules[*index];
                allowed.entry((rule.direction, rule.family)).or_default().push(*index);
            }
            for ((direction, family), rules) in allowed {
                let list = self.union(EMPTY_LIST, rules);
                let peer = Peer { set: self.set, direction, family, other: set_number(Some(other)) };
                peers.insert(peer, self.lists[list].number);
            }
        }
        peers
    }

    /// Returns the service rows of all lists built so far.
    pub(crate) fn services(&self) -> BTreeMap<Service, RuleNumber> {
        let mut services = Vec::new();
        for list in &self.lists {
            // Iterate in reverse, so that among equivalent rules the one with the lowest ID gets the row.
            for index in list.rules.iter().rev() {
                let Rule { id, protocol, ports, .. } = self.rules[*index];
                if protocol.is_none() && *ports != (0..=u16::MAX) {
                    continue;
                }
                let row = |(port, bits)| Service { list: list.number, protocol: *protocol, port, bits };
                services.extend(port_prefixes(ports).map(|span| (row(span), id.as_u64_pair().1)));
            }
        }
        services.into_iter().collect()
    }

    /// Returns the direction, prefix and rule index for each prefix of each rule.
    fn prefixes(&self) -> Vec<(Direction, IpNet, usize)> {
        let mut entries = Vec::new();
        for (index, rule) in self.rules.iter().enumerate() {
            let Remote::Prefixes(prefixes) = &rule.remote else { continue };
            let same_family = prefixes.iter().filter(|prefix| Family::of(prefix.addr()) == rule.family);
            entries.extend(same_family.map(|prefix| (rule.direction, prefix.trunc(), index)));
        }
        entries
    }

    /// Returns the index of the list that combines `list` with `extra_rules`, creating it if needed.
    fn union(&mut self, list: usize, extra_rules: Vec<usize>) -> usize {
        if !self.is_complete() {
            return EMPTY_LIST;
        }
        let key = (list, extra_rules);
        if let Some(union) = self.unions.get(&key) {
            return *union;
        }
        let base_rules = &self.lists[list].rules;
        let mut rules = [base_rules.as_slice(), &key.1].concat();
        rules.sort_unstable();
        rules.dedup();
        let entries = rules.iter().map(|index| port_prefixes(&self.rules[*index].ports).count()).sum();
        self.remaining = self.remaining.and_then(|remaining| remaining.checked_sub(entries));
        let union = if rules.len() == base_rules.len() { list } else { self.lists.len() };
        if union != list {
            self.lists.push(List { number: self.number(&rules), rules });
        }
        self.unions.insert(key, union);
        union
    }

    /// Derives a list's number from its rules and its set. Sets must not share lists, because their rows are
    /// added and removed independently.
    fn number(&self, rules: &[usize]) -> ListNumber {
        let mut hasher = IdHasher::new(b"list");
        hasher.update(&self.set.to_be_bytes());
        for index in rules {
            let Rule { id, protocol, ports, .. } = self.rules[*index];
            hasher.update(id.as_bytes());
            hasher.update(&[u8::from(protocol.is_some()), protocol.unwrap_or(0)]);
            hasher.update(&[ports.start().to_be_bytes(), ports.end().to_be_bytes()].concat());
        }
        hasher.finish()
    }
}
