//! Adds the target of an `AddBackupTarget` call. The control component is sandboxed, and cannot reach its location.

use std::time::Duration;

use anyhow::{Context as _, Result};
use photon_cluster::cloud::{
    BackupTarget, Empty, TargetRequest, TargetResult,
    backup_target_requests_client::BackupTargetRequestsClient as Client,
};
use tokio::time::timeout;
use tonic::Code;

use super::{Cloud, add, locate};

/// Scheduled backups wait behind a request.
const ADD_TIMEOUT: Duration = Duration::from_secs(60);

/// The caller of the API gets the result, so a refused target is no failure of this process.
pub(in crate::backup) async fn serve(cloud: &Cloud<'_>) -> Result<()> {
    let request =
        cloud.control.repeat(Client::new, async |mut client| client.take_target_request(Empty {}).await);
    let TargetRequest { id, target } = match request.await {
        Err(status) if status.code() == Code::Unimplemented => return Ok(()),
        response => response?,
    };
    let Some(target) = target else { return Ok(()) };
    let error = add_in_time(cloud, target).await.err().map(|error| format!("{error:#}"));
    let result = TargetResult { id, error: error.unwrap_or_default() };
    cloud
        .control
        .repeat(Client::new, async |mut client| client.finish_target_request(result.clone()).await)
        .await?;
    Ok(())
}

async fn add_in_time(cloud: &Cloud<'_>, target: BackupTarget) -> Result<()> {
    let target = BackupTarget { location: locate(&target)?.to_string(), ..target };
    timeout(ADD_TIMEOUT, Box::pin(add(cloud, target))).await.context("the location does not answer")?
}
