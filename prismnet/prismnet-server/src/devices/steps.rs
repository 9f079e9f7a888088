//! Compares desired and existing interfaces. Pure.

use std::collections::{BTreeSet, HashMap};

use prismnet_fabric::Vni;
use uuid::Uuid;

use super::links::{Link, Links};

/// What an interface is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Packets between machines.
    Overlay,
    /// What a port is plugged into.
    Port(Uuid),
    /// The way to a network that is there without the cloud.
    Outside(Vni),
    /// What guests ask the network itself.
    Services,
}

/// What an interface is to be like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Form {
    pub(super) purpose: Purpose,
    /// What the kernel calls its kind.
    pub(super) kind: &'static str,
    pub(super) mtu: u32,
    /// One that is there leads to another place, and is no use.
    pub(super) is_moved: bool,
}

/// What there is to do. Whatever goes, goes first, so that names are free.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Steps<'a> {
    /// By their indices.
    pub(super) bury: Vec<u32>,
    /// Those that have another size, and are right otherwise.
    pub(super) resize: Vec<&'a str>,
    pub(super) make: Vec<&'a str>,
    /// Names that others have.
    pub(super) refused: Vec<&'a str>,
}

/// Compares what is wanted, by names, with what there is. `mark` is the group by which a machine knows its own interfaces, an even number; in the
/// next group is what it was just deleting. What is `buried` is only not gone yet.
pub(super) fn steps<'a>(
    wanted: &HashMap<&'a str, Form>,
    links: &Links,
    mark: u32,
    buried: &BTreeSet<u32>,
) -> Steps<'a> {
    let mut steps = Steps::default();
    let is_own = |link: &&Link| link.group | 1 == mark | 1 && !buried.contains(&link.index);
    for link in links.all().filter(is_own) {
        let form = wanted.get(link.name.as_str());
        if form.is_none_or(|form| form.kind != link.kind || form.is_moved) {
            steps.bury.push(link.index);
        }
    }
    for (name, form) in wanted {
        match links.named(name) {
            Some(link) if link.group != mark => steps.refused.push(*name),
            Some(link) if link.kind == form.kind && !form.is_moved => {
                if link.mtu != form.mtu {
                    steps.resize.push(*name);
                }
            }
            _ => steps.make.push(*name),
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: u32 = 6;
    const VETH: Form = Form { purpose: Purpose::Overlay, kind: "veth", mtu: 1_450, is_moved: false };

    fn planned(wanted: &[(&'static str, Form)], there: &[Link], buried: &[u32]) -> Steps<'static> {
        let mut links = Links::default();
        there.iter().for_each(|link| links.put(link.clone()));
        let wanted = wanted.iter().copied().collect();
        steps(&wanted, &links, MARK, &buried.iter().copied().collect())
    }

    fn link(index: u32, name: &str, group: u32) -> Link {
        Link { index, name: name.to_owned(), kind: "veth".to_owned(), mtu: 1_450, group, ..Link::default() }
    }

    #[test]
    fn interfaces_of_others_are_never_touched() {
        let there = [link(2, "eth0", 0), link(3, "pn1", 0)];
        assert_eq!(planned(&[], &there, &[]), Steps::default());
        let refused = Steps { refused: vec!["pn1"], ..Steps::default() };
        assert_eq!(planned(&[("pn1", VETH)], &there, &[]), refused);
    }

    #[test]
    fn what_is_there_as_it_is_wanted_stays() {
        let there = [link(3, "pn1", MARK), link(4, "pn2", MARK)];
        let larger = Form { mtu: 8_950, ..VETH };
        let expected = Steps { resize: vec!["pn2"], ..Steps::default() };
        assert_eq!(planned(&[("pn1", VETH), ("pn2", larger)], &there, &[]), expected);
    }

    #[test]
    fn what_is_missing_is_made_and_what_is_old_goes() {
        let there = [(3, "pn1", MARK), (4, "pn2", MARK), (5, "pnx5", MARK), (6, "pnx6", MARK | 1)];
        let there = there.map(|(index, name, group)| link(index, name, group));
        let moved = Form { is_moved: true, ..VETH };
        let steps = planned(&[("pn2", moved)], &there, &[5]);
        assert_eq!(steps, Steps { bury: vec![3, 4, 6], make: vec!["pn2"], ..Steps::default() });
        let other = Form { kind: "tun", ..VETH };
        let steps = planned(&[("pn1", other)], &there[..1], &[]);
        assert_eq!(steps, Steps { bury: vec![3], make: vec!["pn1"], ..Steps::default() });
    }
}
