//! Garbage collection.
//!
//! What the leader does about the store by itself, bit by bit: it frees what is compacted, and deletes what leases of very many
//! keys have left over.

use std::{sync::Arc, time::Duration};

use chainfire_store::internal::{Caller, Free, command::Request as Proposal};
use tokio::time::{MissedTickBehavior, interval};
use tonic::Status;

use super::compactor;
use crate::{
    api::{Api, From},
    config::Retention,
    node::Node,
    status,
};

/// How often the leader looks whether there is something to do.
const EVERY: Duration = Duration::from_secs(1);

/// Does what there is to do, whenever this node leads, for as long as it is polled.
pub(crate) async fn keep(node: Arc<Node>, retention: Retention) {
    let api = Api { node, from: From::Peers };
    tokio::join!(look_after(&api), compactor::compact(&api, retention));
}

async fn look_after(api: &Api) {
    let mut tick = interval(EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        if let Err(status) = free_all(api).await {
            tracing::debug!(%status, "the store was not looked after; the next round goes on");
        }
    }
}

async fn free_all(api: &Api) -> Result<(), Status> {
    while api.leads() && api.store.has_to_free().map_err(status::unreadable)? {
        api.propose(Caller::default(), Proposal::Free(Free {})).await?;
    }
    Ok(())
}
