//! Compares desired and existing interfaces. Pure.

use std::collections::{BTreeSet, HashMap};

use prismnet_fabric::Vni;
use uuid::Uuid;

use super::links::{Link, Links};

/// The role of an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// The VXLAN device.
    Overlay,
    /// A port's device.
    Port(Uuid),
    /// The uplink to a physical network, or the NAT link.
    Uplink(Vni),
    /// The link to the guest services.
    Services,
}

/// The desired state of an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LinkSpec {
    pub(super) purpose: Purpose,
    /// The link type, such as `veth`.
    pub(super) kind: &'static str,
    pub(super) mtu: u32,
    /// Whether an existing interface of this name is connected to the wrong place.
    pub(super) must_recreate: bool,
}

/// The changes to apply. Deletions come first, to free their names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Steps<'a> {
    /// The indexes of the interfaces to delete.
    pub(super) delete: Vec<u32>,
    /// Interfaces that differ only in their MTU.
    pub(super) set_mtu: Vec<&'a str>,
    pub(super) create: Vec<&'a str>,
    /// Desired names that belong to foreign interfaces.
    pub(super) conflicts: Vec<&'a str>,
}

/// Returns the steps that turn `links` into `desired`.
///
/// `link_group` is the even number that marks our interfaces; the next number marks those whose deletion had
/// started. Interfaces in `deleting` are already queued and are skipped.
pub(super) fn plan_steps<'a>(
    desired: &HashMap<&'a str, LinkSpec>,
    links: &Links,
    link_group: u32,
    deleting: &BTreeSet<u32>,
) -> Steps<'a> {
    let mut steps = Steps::default();
    let is_own = |link: &&Link| link.group | 1 == link_group | 1 && !deleting.contains(&link.index);
    for link in links.all().filter(is_own) {
        let spec = desired.get(link.name.as_str());
        if spec.is_none_or(|spec| spec.kind != link.kind || spec.must_recreate) {
            steps.delete.push(link.index);
        }
    }
    for (name, spec) in desired {
        match links.get_by_name(name) {
            Some(link) if link.group != link_group => steps.conflicts.push(*name),
            Some(link) if link.kind == spec.kind && !spec.must_recreate => {
                if link.mtu != spec.mtu {
                    steps.set_mtu.push(*name);
                }
            }
            _ => steps.create.push(*name),
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK_GROUP: u32 = 6;
    const VETH: LinkSpec =
        LinkSpec { purpose: Purpose::Overlay, kind: "veth", mtu: 1_450, must_recreate: false };

    fn plan(desired: &[(&'static str, LinkSpec)], existing: &[Link], deleting: &[u32]) -> Steps<'static> {
        let mut links = Links::default();
        existing.iter().for_each(|link| links.put(link.clone()));
        let desired = desired.iter().copied().collect();
        plan_steps(&desired, &links, LINK_GROUP, &deleting.iter().copied().collect())
    }

    fn link(index: u32, name: &str, group: u32) -> Link {
        Link { index, name: name.to_owned(), kind: "veth".to_owned(), mtu: 1_450, group, ..Link::default() }
    }

    #[test]
    fn foreign_interfaces_are_untouched() {
        let existing = [link(2, "eth0", 0), link(3, "pn1", 0)];
        assert_eq!(plan(&[], &existing, &[]), Steps::default());
        let expected = Steps { conflicts: vec!["pn1"], ..Steps::default() };
        assert_eq!(plan(&[("pn1", VETH)], &existing, &[]), expected);
    }

    #[test]
    fn matching_interfaces_only_get_mtu_updates() {
        let existing = [link(3, "pn1", LINK_GROUP), link(4, "pn2", LINK_GROUP)];
        let larger = LinkSpec { mtu: 8_950, ..VETH };
        let expected = Steps { set_mtu: vec!["pn2"], ..Steps::default() };
        assert_eq!(plan(&[("pn1", VETH), ("pn2", larger)], &existing, &[]), expected);
    }

    #[test]
    fn obsolete_interfaces_are_deleted_or_recreated() {
        let existing = [
            (3, "pn1", LINK_GROUP),
            (4, "pn2", LINK_GROUP),
            (5, "pnx5", LINK_GROUP),
            (6, "pnx6", LINK_GROUP | 1),
        ];
        let existing = existing.map(|(index, name, group)| link(index, name, group));
        let moved = LinkSpec { must_recreate: true, ..VETH };
        let steps = plan(&[("pn2", moved)], &existing, &[5]);
        assert_eq!(steps, Steps { delete: vec![3, 4, 6], create: vec!["pn2"], ..Steps::default() });
        let tap = LinkSpec { kind: "tun", ..VETH };
        let steps = plan(&[("pn1", tap)], &existing[..1], &[]);
        assert_eq!(steps, Steps { delete: vec![3], create: vec!["pn1"], ..Steps::default() });
    }
}
