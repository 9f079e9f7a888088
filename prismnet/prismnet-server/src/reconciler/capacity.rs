//! Decides which rows to omit when an eBPF table would overflow. Pure.
//!
//! Rows are taken from the project that has the most in that table. Rows only allow traffic, so omitting one
//! fails closed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prismnet_ebpf::table_usage;
use prismnet_fabric::rows::{Part, Rows};

/// Removes parts until all tables fit, and returns the projects that lost some.
pub(super) fn fit<'a>(
    parts: &mut BTreeMap<Part, Arc<Rows>>,
    owners: impl Fn() -> BTreeMap<Part, &'a str>,
) -> BTreeSet<String> {
    let mut truncated = BTreeSet::new();
    for (table, (_, capacity)) in table_usage(&Rows::default()).into_iter().enumerate() {
        let size = |rows: &Arc<Rows>| table_usage(rows)[table].0;
        let mut total: usize = parts.values().map(size).sum();
        if total <= capacity {
            continue;
        }
        let owners = owners();
        let mut projects: BTreeMap<&str, (usize, Vec<Part>)> = BTreeMap::new();
        for (part, rows) in parts.iter().filter(|(_, rows)| size(rows) > 0) {
            let owner_key = if let Part::Ports(vni, _) = part { Part::Network(*vni) } else { *part };
            let Some(owner) = owners.get(&owner_key) else { continue };
            let (used, project_parts) = projects.entry(owner).or_default();
            *used += size(rows);
            project_parts.push(*part);
        }
        while total > capacity
            && let Some((project, (used, project_parts))) =
                projects.iter_mut().max_by_key(|(_, (used, _))| *used)
            && let Some(rows) = project_parts.pop().and_then(|part| parts.remove(&part))
        {
            *used -= size(&rows);
            total -= size(&rows);
            truncated.insert((*project).to_owned());
        }
    }
    truncated
}

#[cfg(test)]
mod tests {
    use prismnet_fabric::rows::Site;

    use super::*;

    #[test]
    fn only_the_largest_project_loses_rows() {
        let layout = [(1, "large", 6_000), (2, "large", 6_000), (3, "small", 7_000)];
        let mut parts = BTreeMap::from(layout.map(|(vni, _, count)| {
            let networks = (0..count).map(|number| (number, Site { mtu: 0, interface: None })).collect();
            (Part::Network(vni), Arc::new(Rows { networks, ..Rows::default() }))
        }));
        let owners = || layout.map(|(vni, project, _)| (Part::Network(vni), project)).into();

        assert_eq!(fit(&mut parts, owners), ["large".to_owned()].into());
        assert!(parts.keys().eq(&[Part::Network(1), Part::Network(3)]));
        assert!(fit(&mut parts, owners).is_empty());
    }
}
