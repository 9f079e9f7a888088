//! Reports the endpoints of the backup targets to PrismNET, which closes their servers to guests.

use std::time::Duration;

use tokio::time::timeout;
use tonic::Status;

use super::Targets;
use crate::networks::Networks;

/// How often the report is repeated, because host names resolve differently and a restore can undo it.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The first delay after a failure. It doubles up to [`RESYNC_INTERVAL`].
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs until cancelled.
pub(crate) async fn report_servers(targets: Targets, networks: Networks) {
    let mut retry_delay = RETRY_DELAY;
    loop {
        let mut delay = RESYNC_INTERVAL;
        match send(&targets, &networks).await {
            Ok(()) => retry_delay = RETRY_DELAY,
            Err(status) => {
                tracing::debug!(error = status.message(), "could not report the backup servers to PrismNET");
                delay = retry_delay;
                retry_delay = RESYNC_INTERVAL.min(retry_delay * 2);
            }
        }
        timeout(delay, targets.changed()).await.ok();
    }
}

async fn send(targets: &Targets, networks: &Networks) -> Result<(), Status> {
    let endpoints = targets.all().await?.into_values().map(|target| target.endpoint).collect();
    networks.report_backup_servers(endpoints).await
}
