//! The failure detector's view of the registry: which services run on which nodes, and which nodes are marked
//! down.

use std::collections::{BTreeMap, BTreeSet};

use chainfire_client::registry::{self, Catalog};
use chainfire_gossip::{Census, NodeId};
use chainfire_proto::{KeyRange, etcdserverpb::RangeRequest};
use chainfire_store::{Store, StoreError, internal::Caller};

use crate::gossip::node_id_for_name;

/// Number of records per page.
const PAGE_RECORDS: i64 = 1_000;

/// Why the registry cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    /// The store read failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The read index failed: leadership was lost or cannot be confirmed.
    #[error(transparent)]
    Leadership(#[from] flaredb_raft::ReadError),
    /// The registry has too many records.
    #[error(transparent)]
    Registry(#[from] chainfire_client::Error),
    #[error("the process is shutting down")]
    Stopped,
}

/// Reads the whole registry from the local replica at a single revision.
pub(super) fn read(store: &Store, caller: &Caller) -> Result<Catalog, ReadError> {
    let mut catalog = Catalog::default();
    let mut range = registry::everything();
    let mut revision = store.revision();
    loop {
        let (key, range_end) = range.clone().into_request();
        let request = RangeRequest {
            key,
            range_end: range_end.clone(),
            limit: PAGE_RECORDS,
            revision,
            ..RangeRequest::default()
        };
        let page = store.range(caller, &request)?;
        page.kvs.iter().try_for_each(|record| catalog.put(record))?;
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(catalog) };
        let next: Vec<u8> = last.key.iter().copied().chain([0]).collect();
        range = KeyRange::new(next, range_end);
        revision = revision.max(1);
    }
}

/// The nodes on which each service has an instance.
pub(super) fn census(catalog: &Catalog) -> Census {
    let mut census = Census::new();
    for instance in catalog.instances() {
        census.entry(instance.service.clone()).or_default().insert(node_id_for_name(&instance.node));
    }
    census
}

/// The nodes that are marked down.
pub(super) fn down(catalog: &Catalog) -> BTreeSet<NodeId> {
    catalog.verdicts().map(|verdict| node_id_for_name(&verdict.node)).collect()
}

/// Maps IDs to names for all nodes in the registry or in gossip.
pub(super) fn names<'a>(
    catalog: &'a Catalog,
    gossip_names: impl Iterator<Item = (NodeId, &'a str)>,
) -> BTreeMap<NodeId, String> {
    let instances = catalog.instances().map(|instance| instance.node.as_str());
    let verdicts = catalog.verdicts().map(|verdict| verdict.node.as_str());
    let registered = instances.chain(verdicts).map(|name| (node_id_for_name(name), name));
    registered.chain(gossip_names).map(|(node, name)| (node, name.to_owned())).collect()
}

/// The nodes whose verdict is older than `before_ms` and that have neither instances nor a gossip entry.
pub(super) fn orphaned_verdicts(catalog: &Catalog, before_ms: u64, members: &BTreeSet<&str>) -> Vec<String> {
    let registered: BTreeSet<&str> = catalog.instances().map(|instance| instance.node.as_str()).collect();
    let old = catalog.verdicts().filter(|verdict| verdict.since_ms < before_ms);
    let names = old.map(|verdict| verdict.node.as_str());
    names.filter(|name| !registered.contains(name) && !members.contains(name)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use chainfire_client::registry::{Instance, Verdict};
    use chainfire_proto::mvccpb::KeyValue;

    use super::*;

    fn catalog() -> Catalog {
        let mut catalog = Catalog::default();
        let mut put = |key: String, value: Vec<u8>| {
            let record = KeyValue { key: key.into(), value: value.into(), ..KeyValue::default() };
            catalog.put(&record).unwrap();
        };
        for (service, id, node) in [("a", "1", "n1"), ("a", "2", "n2"), ("a", "3", "n2"), ("b", "1", "n1")] {
            let instance = Instance::new(service, id, node, "x");
            put(format!("/registry/{service}/{id}"), serde_json::to_vec(&instance).unwrap());
        }
        for (node, since_ms) in [("n2", 10), ("gone", 10), ("heard-of", 10), ("late", 30)] {
            let verdict = Verdict { node: node.to_owned(), since_ms, judge: String::new() };
            put(Verdict::key_of(node), serde_json::to_vec(&verdict).unwrap());
        }
        catalog
    }

    #[test]
    fn census_counts_each_node_once_per_service() {
        let nodes = |names: &[&str]| names.iter().map(|name| node_id_for_name(name)).collect::<BTreeSet<_>>();
        let census = census(&catalog());
        assert_eq!(census["a"], nodes(&["n1", "n2"]));
        assert_eq!(census["b"], nodes(&["n1"]));
        assert_eq!(down(&catalog()), nodes(&["n2", "gone", "heard-of", "late"]));
    }

    #[test]
    fn only_old_verdicts_of_unknown_nodes_are_orphaned() {
        assert_eq!(orphaned_verdicts(&catalog(), 20, &BTreeSet::from(["heard-of"])), ["gone"]);
    }

    #[test]
    fn names_cover_registry_and_gossip() {
        let catalog = catalog();
        let gossip_names = [(node_id_for_name("new"), "new")];
        let names = names(&catalog, gossip_names.into_iter());
        for name in ["n1", "n2", "gone", "new"] {
            assert_eq!(names[&node_id_for_name(name)], name);
        }
    }
}
