//! The records that isolate projects from each other in the data plane. Does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use metadata_store::{Entity, StoreError, decode};
use photon_projects::DomainGrants;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::metadata::{
    keys,
    records::NodeRecord,
    sharing::{BlockRecord, BudgetsRecord, GrantsRecord},
};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Isolation {
    /// Each node's own IP addresses, by node name.
    pub(crate) node_addresses: BTreeMap<String, BTreeSet<IpAddr>>,
    pub(crate) grants: DomainGrants,
    pub(crate) blocked_members: BTreeMap<Uuid, BlockRecord>,
    /// The connection limit of each project.
    pub(crate) connections_max: BTreeMap<String, u32>,
}

impl Isolation {
    /// Applies a write, or with `None` a deletion, and returns whether anything changed. Nodes report after
    /// every new plan, so a report with the same addresses must not count as a change.
    pub(super) fn apply(&mut self, key: &str, value: Option<&[u8]>) -> Result<bool, StoreError> {
        if let Some(node) = key.strip_prefix(keys::NODES) {
            let addresses = read::<NodeRecord>(key, value)?.map(|report| report.node_addresses);
            let addresses = addresses.filter(|addresses| !addresses.is_empty());
            return Ok(set(&mut self.node_addresses, node.to_owned(), addresses));
        }
        if let Some(project) = key.strip_prefix(keys::BUDGETS) {
            let limit = read::<BudgetsRecord>(key, value)?.and_then(|budgets| budgets.connections_max);
            return Ok(set(&mut self.connections_max, project.to_owned(), limit));
        }
        if let Some(member) = key.strip_prefix(keys::BLOCKED_MEMBERS).and_then(keys::id_of) {
            return Ok(set(&mut self.blocked_members, member, read(key, value)?));
        }
        if key == keys::DOMAIN_GRANTS {
            self.grants = read::<GrantsRecord>(key, value)?.unwrap_or_default().grants;
            return Ok(true);
        }
        Ok(false)
    }
}

fn read<E: Entity>(key: &str, value: Option<&[u8]>) -> Result<Option<E>, StoreError> {
    value.map(|value| decode(key, value)).transpose()
}

fn set<K: Ord, V: PartialEq>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> bool {
    let is_changed = map.remove(&key) != value;
    map.extend(value.map(|value| (key, value)));
    is_changed
}
