//! Explains a scheduling failure, grouping nodes by reason.

use std::{cmp::Reverse, collections::BTreeMap, fmt, mem::discriminant};

use crate::{Domain, Rule};

/// Why a virtual machine is not put at a machine. If there are several reasons, the first of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Nobody hears of it.
    Dead,
    /// An operator wants no new one there.
    Cordoned,
    /// The rule of its group, and what is one place there.
    Group(Rule, Domain),
    /// Too few virtual processors.
    Cpus(Shortage),
    /// Too little memory, in MiB.
    Memory(Shortage),
    /// Too little room on its disks, in GiB.
    Disk(Shortage),
}

/// How much is wanted, and how much less there is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortage {
    /// For the virtual machine.
    pub wanted: u64,
    /// At the machine.
    pub free: u64,
}

/// Why a virtual machine is put nowhere.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Refusals {
    /// The only machine that would have done.
    pub(crate) machine: Option<String>,
    /// The only zone that would have done.
    pub(crate) zone: Option<String>,
    pub(crate) reasons: BTreeMap<String, Reason>,
}

/// Machines that will not do for the same reason.
struct Alike<'a> {
    /// Of the one that comes nearest to what is wanted.
    reason: Reason,
    count: usize,
    first: &'a str,
}

impl Refusals {
    /// The machines that come into question by where they are, each with its reason.
    pub fn reasons(&self) -> &BTreeMap<String, Reason> {
        &self.reasons
    }

    /// The most frequent reason comes first.
    fn grouped(&self) -> Vec<Alike<'_>> {
        let mut groups: Vec<Alike<'_>> = Vec::new();
        for (name, &reason) in &self.reasons {
            match groups.iter_mut().find(|alike| discriminant(&alike.reason) == discriminant(&reason)) {
                Some(alike) => {
                    alike.count += 1;
                    if reason.free() > alike.reason.free() {
                        alike.reason = reason;
                    }
                }
                None => groups.push(Alike { reason, count: 1, first: name }),
            }
        }
        groups.sort_by_key(|alike| Reverse(alike.count));
        groups
    }
}

impl fmt::Display for Refusals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { machine, zone, reasons } = self;
        if reasons.is_empty() {
            let machine = machine.as_ref().map(|machine| format!(" {machine:?}")).unwrap_or_default();
            let zone = zone.as_ref().map(|zone| format!(" in zone {zone:?}")).unwrap_or_default();
            return write!(f, "there is no node{machine}{zone}");
        }
        if let Some(zone) = zone {
            write!(f, "in zone {zone:?}, ")?;
        }
        for (index, alike) in self.grouped().iter().enumerate() {
            write!(f, "{}{alike}", if index == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}

impl fmt::Display for Alike<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reason, count, first } = self;
        let is_one = *count == 1;
        match is_one {
            true => f.write_str(first)?,
            false => write!(f, "{} nodes", digits(*count as u64))?,
        }
        let either = |one: &'static str, many: &'static str| if is_one { one } else { many };
        let (has, is) = (either("has", "have"), either("is", "are"));
        match reason {
            Reason::Dead => write!(f, " {} not answer", either("does", "do")),
            Reason::Cordoned => write!(f, " {} no new instances", either("takes", "take")),
            Reason::Group(Rule::Apart, Domain::Machine) => {
                write!(f, " {has} an instance of the group already")
            }
            Reason::Group(Rule::Apart, Domain::Zone) => {
                write!(f, " {is} in a zone that has an instance of the group already")
            }
            Reason::Group(Rule::Together, Domain::Machine) => write!(f, " {is} not where the group is"),
            Reason::Group(Rule::Together, Domain::Zone) => write!(f, " {is} not in the zone of the group"),
            Reason::Cpus(lack) => write!(f, " {has} too few processors: {}", lack.words("", is_one)),
            Reason::Memory(lack) => write!(f, " {has} too little memory: {}", lack.words(" MiB", is_one)),
            Reason::Disk(lack) => write!(f, " {has} too little disk space: {}", lack.words(" GiB", is_one)),
        }
    }
}

impl Reason {
    /// How much there is of what is lacking.
    fn free(self) -> u64 {
        match self {
            Self::Cpus(lack) | Self::Memory(lack) | Self::Disk(lack) => lack.free,
            Self::Dead | Self::Cordoned | Self::Group(..) => 0,
        }
    }
}

impl Shortage {
    fn words(self, unit: &str, is_one: bool) -> String {
        let are = |count| if count == 1 { "is" } else { "are" };
        let Self { wanted, free } = self;
        let wanted = format!("{}{unit} {} wanted", digits(wanted), are(wanted));
        match free {
            0 => format!("{wanted}, none is free"),
            _ => format!(
                "{wanted}, {}{} {} free",
                if is_one { "" } else { "at most " },
                digits(free),
                are(free)
            ),
        }
    }
}

/// A number as people read it, such as 2,048.
fn digits(number: u64) -> String {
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

    fn told(reasons: &[(&str, Reason)]) -> String {
        let reasons = reasons.iter().map(|(name, reason)| ((*name).to_owned(), *reason)).collect();
        Refusals { machine: None, zone: None, reasons }.to_string()
    }

    #[test]
    fn machines_with_the_same_reason_are_named_together() {
        let memory = |free| Reason::Memory(Shortage { wanted: 2_048, free });
        let reasons = [
            ("node-1", memory(0)),
            ("node-2", memory(512)),
            ("node-3", memory(256)),
            ("node-4", Reason::Cordoned),
        ];
        assert_eq!(
            told(&reasons),
            "3 nodes have too little memory: 2,048 MiB are wanted, at most 512 are free; node-4 takes no new instances"
        );
    }

    #[test]
    fn each_reason_is_a_sentence_for_one_and_for_many() {
        let lack = |wanted, free| Shortage { wanted, free };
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
                Reason::Cpus(lack(8, 1)),
                "a has too few processors: 8 are wanted, 1 is free",
                "2 nodes have too few processors: 8 are wanted, at most 1 is free",
            ),
            (
                Reason::Disk(lack(1_234_567, 0)),
                "a has too little disk space: 1,234,567 GiB are wanted, none is free",
                "2 nodes have too little disk space: 1,234,567 GiB are wanted, none is free",
            ),
        ] {
            assert_eq!(told(&[("a", reason)]), one);
            assert_eq!(told(&[("a", reason), ("b", reason)]), many);
        }
    }

    #[test]
    fn where_it_was_looked_for_is_told() {
        let refused = |machine: Option<&str>, zone: Option<&str>, reasons| {
            Refusals { machine: machine.map(str::to_owned), zone: zone.map(str::to_owned), reasons }
                .to_string()
        };
        assert_eq!(refused(None, None, BTreeMap::new()), "there is no node");
        assert_eq!(refused(Some("a"), Some("b"), BTreeMap::new()), r#"there is no node "a" in zone "b""#);
        let reasons = BTreeMap::from([("a".to_owned(), Reason::Dead)]);
        assert_eq!(refused(None, Some("b"), reasons), r#"in zone "b", a does not answer"#);
    }
}
