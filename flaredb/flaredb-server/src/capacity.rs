//! Warns the operator before a system namespace is full. A project's full namespace is its own concern.

use std::{sync::Arc, time::Duration};

use flaredb_engine::NamespaceInfo;
use photon_runtime::{Condition, next_tick};

use crate::{budget::Budget, node::Node};

const INTERVAL: Duration = Duration::from_secs(2);
const WARNING_PERCENT: u64 = 80;
const FIX: &str =
    "find the largest project with `photon project show`, and delete some of its data; or raise that limit";

/// Periodically updates `condition` with a warning about nearly full namespaces.
pub(crate) async fn monitor(node: Arc<Node>, condition: Condition) {
    loop {
        let mut problems = Vec::new();
        for region in node.regions.iter() {
            let (system, projects): (Vec<_>, Vec<_>) =
                region.state.namespaces().into_iter().partition(|namespace| namespace.project().is_none());
            region.budget.observe_system(&system);
            if !projects.is_empty() && region.budget.is_full_for_projects() {
                problems.push("the namespaces of projects use all of their disk space".to_owned());
            }
            for namespace in &system {
                problems.extend(usage_warning(namespace, &region.budget));
            }
        }
        match problems.is_empty() {
            true => condition.ok(),
            false => condition.warn(problems.join(", "), FIX),
        }
        next_tick(INTERVAL).await;
    }
}

fn usage_warning(namespace: &NamespaceInfo, budget: &Budget) -> Option<String> {
    let (percent, limit) = nearest_limit(&[
        (namespace.keys, namespace.keys_max, "its key quota"),
        (namespace.bytes, namespace.bytes_max, "its byte quota"),
        (namespace.bytes, budget.namespace_bytes_max, "storage.namespace_bytes_max"),
        (namespace.bytes, budget.disk_capacity_bytes(namespace), "its disk space"),
    ])?;
    Some(format!("namespace {} uses {percent} % of {limit}", namespace.name))
}

/// Picks the fullest of `(used, limit, name)`, if it deserves a warning. A limit of 0 is no limit.
fn nearest_limit<'a>(limits: &[(u64, u64, &'a str)]) -> Option<(u64, &'a str)> {
    limits
        .iter()
        .filter_map(|(used, limit, name)| Some((used.saturating_mul(100).checked_div(*limit)?, *name)))
        .max()
        .filter(|(percent, _)| *percent >= WARNING_PERCENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_from_80_percent_of_the_nearest_limit() {
        assert_eq!(nearest_limit(&[(79, 100, "bytes"), (5, 0, "keys")]), None);
        assert_eq!(nearest_limit(&[(80, 100, "bytes")]), Some((80, "bytes")));
        assert_eq!(nearest_limit(&[(9, 10, "keys"), (80, 100, "bytes")]), Some((90, "keys")));
    }
}
