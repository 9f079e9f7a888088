//! Publishes this node's tunnel endpoint. The record is kept while the node is down, as its ports are.

use std::{net::IpAddr, time::Duration};

use metadata_store::{Commit, MetadataStore as _, StoreError, Write, encode};
use photon_runtime::{Takeover, errors::chain, next_tick};
use tokio_util::sync::CancellationToken;

use crate::{
    config::NodeConfig,
    devices::inspect_host,
    metadata::{ServiceStore, records::HostRecord},
};

/// How often the record is checked. An operator may have deleted it, assuming that the node would not return.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps the node's record up to date once the store is open.
pub(super) async fn publish(
    key: String,
    address: IpAddr,
    config: NodeConfig,
    store: ServiceStore,
    takeover: Takeover,
    draining: CancellationToken,
) {
    let refresh_loop = async {
        store.opened().await;
        let _turn = takeover.turn().await;
        let mut links = None;
        loop {
            // After a failed survey, the node's other addresses must stay closed.
            links = inspect_host(address, &config).ok().or(links);
            if let Err(error) =
                write_if_changed(&key, &HostRecord { address, links: links.clone() }, &store).await
            {
                tracing::warn!(error = %chain(&error), "could not publish this node's tunnel address");
            }
            next_tick(REFRESH_INTERVAL).await;
        }
    };
    draining.run_until_cancelled(refresh_loop).await;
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
