//! Bootstraps a cluster from its initial members.
//!
//! The members must first query each other to learn whether the cluster already exists, so bootstrap runs
//! while they serve.

use flaredb_raft::Group;

use crate::config::ClusterConfig;

/// Returns a future that bootstraps the cluster from `cluster.initial_members` unless it already exists. Call
/// this before the node starts serving.
pub(crate) fn form_cluster(group: &Group, config: &ClusterConfig) -> impl Future<Output = ()> + Send + use<> {
    let members = config.initial_members.iter().map(|member| (member.id, member.endpoint.clone()));
    let bootstrap = (!config.initial_members.is_empty()).then(|| group.form(members.collect()));
    async move {
        if let Some(bootstrap) = bootstrap
            && let Err(error) = bootstrap.await
        {
            tracing::error!(%error, "the cluster could not be formed from cluster.initial_members");
        }
    }
}
