//! Writes down where this machine gets packets from others. That stays while the machine is away, since its ports stay as well.

use std::{net::IpAddr, time::Duration};

use metadata_store::{Commit, MetadataStore as _, StoreError, Write, encode};
use photon_runtime::{Takeover, errors::chain};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    config::NodeConfig,
    devices::survey,
    metadata::{ServiceStore, records::HostRecord},
};

/// Between two looks at whether the record is still there, and right. Somebody may have thought that the machine is gone for good.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Keeps the record as soon as the store is there.
pub(super) async fn tell(
    key: String,
    address: IpAddr,
    config: NodeConfig,
    store: ServiceStore,
    takeover: Takeover,
    draining: CancellationToken,
) {
    let keeps = async {
        store.opened().await;
        let _turn = takeover.turn().await;
        let mut links = None;
        loop {
            // After a failed survey, the node's other addresses must stay closed.
            links = survey(address, &config).ok().or(links);
            if let Err(error) = write(&key, &HostRecord { address, links: links.clone() }, &store).await {
                tracing::warn!(error = %chain(&error), "could not publish this node's tunnel address");
            }
            sleep(LOOK_EVERY).await;
        }
    };
    draining.run_until_cancelled(keeps).await;
}

/// Only this machine writes its record, so there is nothing to compare.
async fn write(key: &str, record: &HostRecord, store: &ServiceStore) -> Result<(), StoreError> {
    let before = photon_records::read::<HostRecord>(store, key).await;
    if before.is_ok_and(|before| before.is_some_and(|(_, before)| before == *record)) {
        return Ok(());
    }
    let writes = vec![Write::Put { key: key.to_owned(), value: encode(record)? }];
    store.commit(Commit { writes, ..Commit::default() }).await?;
    Ok(())
}
