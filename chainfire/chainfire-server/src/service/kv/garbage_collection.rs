//! Incremental garbage collection on the leader. It reclaims compacted history and deletes the remaining keys
//! of revoked leases that had too many for one command.

use std::{sync::Arc, time::Duration};

use chainfire_store::internal::{Caller, Free, command::Request as Proposal};
use flaredb_node::{pause_after_heavy_command, reads};
use photon_runtime::aligned_interval;
use tokio::time::Instant;
use tonic::Status;

use super::compactor;
use crate::{
    api::{Api, Origin},
    config::Retention,
    node::Node,
    status,
};

const GC_INTERVAL: Duration = Duration::from_secs(1);

/// Runs garbage collection and automatic compaction whenever this node is the leader.
pub(crate) async fn run_maintenance(node: Arc<Node>, retention: Retention) {
    let api = Api { node, origin: Origin::Peers };
    tokio::join!(collect_garbage(&api), compactor::compact(&api, retention));
}

async fn collect_garbage(api: &Api) {
    let mut tick = aligned_interval(GC_INTERVAL);
    loop {
        tick.tick().await;
        if let Err(status) = free_all(api).await {
            tracing::debug!(%status, "garbage collection failed; retrying");
        }
    }
}

async fn free_all(api: &Api) -> Result<(), Status> {
    while api.is_leader() && reads::lookup_now(|| api.store.has_to_free()).map_err(status::unreadable)? {
        let started = Instant::now();
        api.propose(Caller::default(), Proposal::Free(Free {})).await?;
        pause_after_heavy_command(started.elapsed()).await;
    }
    Ok(())
}
