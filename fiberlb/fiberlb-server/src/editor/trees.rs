//! Loads load balancers with all their child resources.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
};

use metadata_store::{Record, StoreError, Version};
use uuid::Uuid;

use super::{Editor, Stored, member_of};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, ListenerRecord, MemberRecord, PoolRecord},
    },
    status::{Branch, Tree},
};

/// A member, as the list of its pool has it.
type Seated = (SocketAddr, Version, MemberRecord);

impl Editor {
    /// The load balancers of a project, or of all, in the order of their ids. What is created or deleted meanwhile may be missing.
    pub(crate) async fn forest(&self, project: Option<&str>) -> Result<Vec<Tree>, StoreError> {
        let prefix = |kind| keys::all(kind, project);
        let balancers = self.all(&prefix(Kind::Balancer), Stored::<BalancerRecord>::read).await?;
        let listeners = self.all(&prefix(Kind::Listener), Stored::<ListenerRecord>::read).await?;
        let pools = self.all(&prefix(Kind::Pool), Stored::<PoolRecord>::read).await?;
        let mut members: HashMap<Uuid, Vec<Seated>> = HashMap::new();
        for (pool, member) in self.all(&prefix(Kind::Member), of_pool).await? {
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
                tree.pools.push(Branch { pool, members });
            }
        }
        Ok(trees.into_values().collect())
    }
}

fn of_pool(found: &Record) -> Result<(Uuid, Seated), StoreError> {
    let pool = found.key.rsplit('/').nth(1).and_then(|id| id.parse().ok());
    let pool = pool.ok_or_else(|| StoreError::corrupt(&found.key, "it names no pool"))?;
    Ok((pool, member_of(found)?))
}
