//! Bootstraps a cluster from its initial members.
//!
//! They have to ask each other first whether it has begun, so they do it while they serve.

use flaredb_raft::Group;

use crate::config::ClusterConfig;

/// Begins the cluster of `cluster.initial_members`, or finds out that it has begun. Called before the node serves.
pub(crate) fn form(group: &Group, config: &ClusterConfig) -> impl Future<Output = ()> + Send + use<> {
    let members = config.initial_members.iter().map(|member| (member.id, member.endpoint.clone()));
    let forming = (!config.initial_members.is_empty()).then(|| group.form(members.collect()));
    async move {
        if let Some(forming) = forming
            && let Err(error) = forming.await
        {
            tracing::error!(%error, "the cluster could not be formed from cluster.initial_members");
        }
    }
}
