//! Explains a scheduling failure, grouping nodes by reason.

use std::{cmp::Reverse, collections::BTreeMap, fmt, mem::discriminant};

use crate::{Domain, PoolDemand, Rule};

/// Why a node was rejected. If several reasons apply, the first variant is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The node is unreachable.
    Dead,
    /// An operator has closed the node to new instances.
    Cordoned,
    /// Placement on the node would violate the group's rule.
    Group(Rule, Domain),
    /// Too few vCPUs.
    Cpus(Shortage),
    /// Too little memory, in MiB.
    Memory(Shortage),
    /// Too little disk space, in GiB.
    Disk(Shortage),
}

/// A request for more of a resource than a node has free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortage {
    /// The amount that the instance requests.
    pub wanted: u64,
    /// The amount free on the node.
    pub free: u64,
}

/// Why an instance could not be scheduled on any node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Refusals {
    /// The node that the request was restricted to.
    pub(crate) node: Option<String>,
    /// The zone that the request was restricted to.
    pub(crate) zone: Option<String>,
    pub(crate) reasons: BTreeMap<String, Reason>,
    /// The first unmet demand of each node that has one.
    pub(crate) pools: BTreeMap<String, PoolDemand>,
    pub(crate) is_due_to_standby: bool,
}

/// Nodes rejected for the same kind of reason.
struct ReasonGroup<'a> {
    /// The reason of the node with the smallest shortage.
    reason: Reason,
    count: usize,
    first_node: &'a str,
    /// The pool that caused the rejection, and its problem if it is unavailable.
    pool: Option<(&'a str, Option<&'a str>)>,
}

impl Refusals {
    /// Returns the reason for each node that matched the request's node and zone restrictions.
    pub fn reasons(&self) -> &BTreeMap<String, Reason> {
        &self.reasons
    }

    /// Adds to the message that the request would fit into the capacity that is kept for failover.
    #[must_use]
    pub fn due_to_standby(self) -> Self {
        Self { is_due_to_standby: true, ..self }
    }

    /// Groups the nodes by reason, most frequent first.
    fn grouped(&self) -> Vec<ReasonGroup<'_>> {
        let mut groups: Vec<ReasonGroup<'_>> = Vec::new();
        for (name, &reason) in &self.reasons {
            let demand = self.pools.get(name).filter(|_| matches!(reason, Reason::Disk(_)));
            let pool = demand.map(|demand| (demand.pool.as_str(), demand.problem.as_deref()));
            let kind = discriminant(&reason);
            match groups.iter_mut().find(|group| discriminant(&group.reason) == kind && group.pool == pool) {
                Some(group) => {
                    group.count += 1;
                    if reason.free() > group.reason.free() {
                        group.reason = reason;
                    }
                }
                None => groups.push(ReasonGroup { reason, count: 1, first_node: name, pool }),
            }
        }
        groups.sort_by_key(|group| Reverse(group.count));
        groups
    }
}

impl fmt::Display for Refusals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, zone, reasons, .. } = self;
        if reasons.is_empty() {
            let node = node.as_ref().map(|node| format!(" {node:?}")).unwrap_or_default();
            let zone = zone.as_ref().map(|zone| format!(" in zone {zone:?}")).unwrap_or_default();
            return write!(f, "there is no node{node}{zone}");
        }
        if let Some(zone) = zone {
            write!(f, "in zone {zone:?}, ")?;
        }
        for (index, group) in self.grouped().iter().enumerate() {
            write!(f, "{}{group}", if index == 0 { "" } else { "; " })?;
        }
        if self.is_due_to_standby {
            f.write_str("; more is kept free for the failover of other nodes' instances")?;
        }
        Ok(())
    }
}

impl fmt::Display for ReasonGroup<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reason, count, first_node, pool } = self;
        if let Some((name, _)) = pool {
            write!(f, "storage pool {name} on ")?;
        }
        let is_singular = *count == 1;
        match is_singular {
            true => f.write_str(first_node)?,
            false => write!(f, "{} nodes", format_thousands(*count as u64))?,
        }
        if let Some((_, Some(problem))) = pool {
            return write!(f, " {problem}");
        }
        let inflect = |one: &'static str, many: &'static str| if is_singular { one } else { many };
        let has = if pool.is_some() { "has" } else { inflect("has", "have") };
        let is = inflect("is", "are");
        match reason {
            Reason::Dead => write!(f, " {} not answer", inflect("does", "do")),
            Reason::Cordoned => write!(f, " {} no new instances", inflect("takes", "take")),
            Reason::Group(Rule::Apart, Domain::Machine) => {
                write!(f, " {has} an instance of the group already")
            }
            Reason::Group(Rule::Apart, Domain::Zone) => {
                write!(f, " {is} in a zone that has an instance of the group already")
            }
            Reason::Group(Rule::Together, Domain::Machine) => write!(f, " {is} not where the group is"),
            Reason::Group(Rule::Together, Domain::Zone) => write!(f, " {is} not in the zone of the group"),
            Reason::Cpus(shortage) => {
                write!(f, " {has} too few processors: {}", shortage.describe("", is_singular))
            }
            Reason::Memory(shortage) => {
                write!(f, " {has} too little memory: {}", shortage.describe(" MiB", is_singular))
            }
            Reason::Disk(shortage) => {
                write!(f, " {has} too little disk space: {}", shortage.describe(" GiB", is_singular))
            }
        }
    }
}

impl Reason {
    /// Returns the free amount of the insufficient resource.
    fn free(self) -> u64 {
        match self {
            Self::Cpus(shortage) | Self::Memory(shortage) | Self::Disk(shortage) => shortage.free,
            Self::Dead | Self::Cordoned | Self::Group(..) => 0,
        }
    }
}

impl Shortage {
    fn describe(self, unit: &str, is_singular: bool) -> String {
        let are = |count| if count == 1 { "is" } else { "are" };
        let Self { wanted: requested, free } = self;
        let requested = format!("{}{unit} {} wanted", format_thousands(requested), are(requested));
        match free {
            0 => format!("{requested}, none is free"),
            _ => format!(
                "{requested}, {}{} {} free",
                if is_singular { "" } else { "at most " },
                format_thousands(free),
                are(free)
            ),
        }
    }
}

/// Formats a number with thousands separators, such as 2,048.
fn format_thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(reasons: &[(&str, Reason)]) -> String {
        let reasons = reasons.iter().map(|(name, reason)| ((*name).to_owned(), *reason)).collect();
        Refusals { node: None, zone: None, reasons, pools: BTreeMap::new(), is_due_to_standby: false }
            .to_string()
    }

    #[test]
    fn nodes_are_grouped_by_reason() {
        let memory = |free| Reason::Memory(Shortage { wanted: 2_048, free });
        let reasons = [
            ("node-1", memory(0)),
            ("node-2", memory(512)),
            ("node-3", memory(256)),
            ("node-4", Reason::Cordoned),
        ];
        assert_eq!(
            render(&reasons),
            "3 nodes have too little memory: 2,048 MiB are wanted, at most 512 are free; node-4 takes no new instances"
        );
    }

    #[test]
    fn reasons_have_singular_and_plural_forms() {
        let shortage = |requested, free| Shortage { wanted: requested, free };
        for (reason, one, many) in [
            (Reason::Dead, "a does not answer", "2 nodes do not answer"),
            (
                Reason::Group(Rule::Apart, Domain::Machine),
                "a has an instance of the group already",
                "2 nodes have an instance of the group already",
            ),
            (
                Reason::Group(Rule::Together, Domain::Zone),
                "a is not in the zone of the group",
                "2 nodes are not in the zone of the group",
            ),
            (
                Reason::Cpus(shortage(8, 1)),
                "a has too few processors: 8 are wanted, 1 is free",
                "2 nodes have too few processors: 8 are wanted, at most 1 is free",
            ),
            (
                Reason::Disk(shortage(1_234_567, 0)),
                "a has too little disk space: 1,234,567 GiB are wanted, none is free",
                "2 nodes have too little disk space: 1,234,567 GiB are wanted, none is free",
            ),
        ] {
            assert_eq!(render(&[("a", reason)]), one);
            assert_eq!(render(&[("a", reason), ("b", reason)]), many);
        }
    }

    #[test]
    fn message_names_requested_node_and_zone() {
        let message = |node: Option<&str>, zone: Option<&str>, reasons| {
            Refusals {
                node: node.map(str::to_owned),
                zone: zone.map(str::to_owned),
                reasons,
                pools: BTreeMap::new(),
                is_due_to_standby: false,
            }
            .to_string()
        };
        assert_eq!(message(None, None, BTreeMap::new()), "there is no node");
        assert_eq!(message(Some("a"), Some("b"), BTreeMap::new()), r#"there is no node "a" in zone "b""#);
        let reasons = BTreeMap::from([("a".to_owned(), Reason::Dead)]);
        assert_eq!(message(None, Some("b"), reasons), r#"in zone "b", a does not answer"#);
    }
}
