//! Reports the S3 endpoints of the backup targets to PrismNET, which closes their servers to guests.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, anyhow};
use photon_cluster::backups::state::State;
use photon_runtime::{ClientTls, operator::Contexts};
use prismnet_proto::v1::{ReportBackupServersRequest, backup_servers_client::BackupServersClient};
use tokio::{sync::watch, time::timeout};

/// How often the report is repeated, because host names resolve differently and a restore can undo it.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The first delay after a failure. It doubles up to [`RESYNC_INTERVAL`].
const RETRY_DELAY: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// `None` until the targets have been read.
pub(super) type Endpoints = Option<BTreeSet<String>>;

pub(super) fn endpoints(state: &State) -> BTreeSet<String> {
    let remote = state.targets.values().filter(|target| target.location.starts_with("s3://"));
    remote.map(|target| target.endpoint.clone()).collect()
}

pub(super) async fn report(mut updates: watch::Receiver<Endpoints>, context_file: PathBuf, tls: ClientTls) {
    let mut retry_delay = RETRY_DELAY;
    loop {
        let endpoints = updates.borrow_and_update().clone();
        let mut delay = RESYNC_INTERVAL;
        if let Some(endpoints) = endpoints {
            match send(endpoints, &context_file, &tls).await {
                Ok(()) => retry_delay = RETRY_DELAY,
                Err(error) => {
                    tracing::debug!(%error, "could not report the backup servers to PrismNET");
                    delay = retry_delay;
                    retry_delay = RESYNC_INTERVAL.min(retry_delay * 2);
                }
            }
        }
        if let Ok(Err(_closed)) = timeout(delay, updates.changed()).await {
            return;
        }
    }
}

/// Tries PrismNET's processes in turn. A cloud without PrismNET has no guests.
async fn send(endpoints: BTreeSet<String>, context_file: &Path, tls: &ClientTls) -> Result<()> {
    let processes = Contexts::read(context_file)?.select(None)?.1.prismnet_endpoint.clone();
    let Some(processes) = processes else { return Ok(()) };
    let request = ReportBackupServersRequest {
        service: "photon-join".to_owned(),
        endpoints: endpoints.into_iter().collect(),
    };
    let mut failure = String::new();
    for process in processes.split(',') {
        let channel = tls.endpoint(process.trim())?.timeout(CALL_TIMEOUT).connect_lazy();
        match BackupServersClient::new(channel).report_backup_servers(request.clone()).await {
            Ok(_response) => return Ok(()),
            Err(status) => status.message().clone_into(&mut failure),
        }
    }
    Err(anyhow!(failure))
}

#[cfg(test)]
mod tests {
    use photon_join_proto::cloud::BackupTarget;

    use super::*;

    #[test]
    fn only_s3_targets_have_endpoints() {
        let mut state = State::default();
        for (location, endpoint) in [("/mnt/backups", ""), ("s3://vault/cloud", "https://nas:9000")] {
            let target = BackupTarget {
                location: location.to_owned(),
                endpoint: endpoint.to_owned(),
                ..BackupTarget::default()
            };
            state.targets.insert(location.to_owned(), target);
        }
        assert_eq!(Vec::from_iter(endpoints(&state)), ["https://nas:9000"]);
    }
}
