//! Publishes this node's tunnel endpoint. The record is kept while the node is down, as its ports are.

use std::{net::IpAddr, sync::Arc, time::Duration};

use metadata_store::{Commit, MetadataStore as _, StoreError, Write, encode};
use photon_runtime::{Takeover, errors::chain, next_tick};
use tokio::sync::watch;

use crate::{
    config::NodeConfig,
    devices::{UplinkMemory, inspect_host},
    metadata::{ServiceStore, records::HostRecord},
    plan::Plan,
};

/// How often the node's addresses and routes are compared with its record.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps the node's record up to date once the store is open. Runs until cancelled.
pub(super) async fn publish(
    key: String,
    address: IpAddr,
    (config, uplink): (NodeConfig, UplinkMemory),
    store: ServiceStore,
    mut plans: watch::Receiver<Arc<Plan>>,
    takeover: Takeover,
) {
    store.opened().await;
    let _turn = takeover.turn().await;
    let mut links = None;
    let mut published = None;
    loop {
        // After a failed survey, the node's other addresses must stay closed.
        links = inspect_host(address, &config, &uplink).ok().or(links);
        let record = HostRecord { address, links: links.clone() };
        // An operator may delete the record, assuming that the node will not return. That changes the plan.
        let has_new_plan = plans.borrow_and_update().has_changed();
        if has_new_plan || published.as_ref() != Some(&record) {
            published = match write_if_changed(&key, &record, &store).await {
                Ok(()) => Some(record),
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "could not publish this node's tunnel address");
                    None
                }
            };
        }
        next_tick(REFRESH_INTERVAL).await;
    }
}

/// The write is unconditional because only this node writes its record.
async fn write_if_changed(key: &str, record: &HostRecord, store: &ServiceStore) -> Result<(), StoreError> {
    let stored = photon_records::read::<HostRecord>(store, key).await;
    if stored.is_ok_and(|stored| stored.is_some_and(|(_, stored)| stored == *record)) {
        return Ok(());
    }
    let writes = vec![Write::Put { key: key.to_owned(), value: encode(record)? }];
    store.commit(Commit { writes, ..Commit::default() }).await?;
    Ok(())
}
