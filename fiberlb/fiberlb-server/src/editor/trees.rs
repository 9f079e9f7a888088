//! Loads load balancers with all their child resources.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
};

use metadata_store::{Record, StoreError, Version};
use uuid::Uuid;

use super::{Editor, Stored, decode_member};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, ListenerRecord, MemberRecord, PoolRecord},
    },
    status::{PoolTree, Tree},
};

/// An entry in a pool's member list.
type MemberEntry = (SocketAddr, Version, MemberRecord);

impl Editor {
    /// Reads the load balancers of one project, or of all, ordered by id. Resources created or deleted
    /// concurrently may be missing.
    pub(crate) async fn trees(&self, project: Option<&str>) -> Result<Vec<Tree>, StoreError> {
        let prefix = |kind| keys::all(kind, project);
        let balancers = self.scan_all(&prefix(Kind::Balancer), Stored::<BalancerRecord>::read).await?;
        let listeners = self.scan_all(&prefix(Kind::Listener), Stored::<ListenerRecord>::read).await?;
        let pools = self.scan_all(&prefix(Kind::Pool), Stored::<PoolRecord>::read).await?;
        let mut members: HashMap<Uuid, Vec<MemberEntry>> = HashMap::new();
        for (pool, member) in self.scan_all(&prefix(Kind::Member), decode_member_with_pool).await? {
            members.entry(pool).or_default().push(member);
        }
        let tree = |balancer: Stored<BalancerRecord>| {
            (balancer.id, Tree { balancer, listeners: Vec::new(), pools: Vec::new() })
        };
        let mut trees: BTreeMap<Uuid, Tree> = balancers.into_iter().map(tree).collect();
        for listener in listeners {
            if let Some(tree) = trees.get_mut(&listener.record.balancer) {
                tree.listeners.push(listener);
            }
        }
        for pool in pools {
            let members = members.remove(&pool.id).unwrap_or_default();
            if let Some(tree) = trees.get_mut(&pool.record.balancer) {
                tree.pools.push(PoolTree { pool, members });
            }
        }
        Ok(trees.into_values().collect())
    }
}

fn decode_member_with_pool(record: &Record) -> Result<(Uuid, MemberEntry), StoreError> {
    let pool = record.key.rsplit('/').nth(1).and_then(|id| id.parse().ok());
    let pool = pool.ok_or_else(|| StoreError::corrupt(&record.key, "the key has no pool id"))?;
    Ok((pool, decode_member(record)?))
}
