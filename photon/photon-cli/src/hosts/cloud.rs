//! Observes the cloud while its hosts change.

use std::{cell::RefCell, fs, time::Duration};

use anyhow::{Context as _, Result, bail};
use lightningstor_proto::v1::{GetStorageStatusRequest, StorageStatus};
use photon_client::reporter::Reporter;
use photon_cluster::{
    cloud::{Empty, Node},
    credentials::NODE_KEY,
    problems::{Prober, ProcessRow},
};
use photon_runtime::pki::Certified;
use tokio::time::{Instant, sleep};

use crate::{
    connect::{LightningStor, nodes, request},
    context::Context,
    login,
    node::list_nodes,
    route::{Route, direct_access},
    status,
};

/// How long a voter may need to evaluate the problems.
pub(crate) const EVALUATION_TIME: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A wait ends in an error if its reason has not changed for this long.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// An operator's view of a cloud. Each call connects again, because nodes come and go.
pub(crate) struct Cloud {
    pub(crate) context: Context,
    pub(crate) timeout_s: u64,
}

impl Cloud {
    pub(crate) async fn route(&self) -> Result<Route> {
        Route::select(self.context.clone(), self.timeout_s).await
    }

    /// Lists the nodes with their keys. A cloud without an address has none.
    pub(crate) async fn nodes(&self) -> Result<Vec<Node>> {
        let mut nodes = list_nodes(&self.route().await?).await?;
        if nodes.iter().any(|node| node.key_sha256.is_empty()) {
            let direct = Route::Direct(direct_access(self.context.clone(), self.timeout_s));
            let message = "the voters are too old to list the nodes' keys; run the command on a voter";
            nodes = list_nodes(&direct).await.context(message)?;
        }
        if login::is_login(&self.context) && !nodes.is_empty() {
            login::write_roster(&self.context, nodes.clone())?;
        }
        Ok(nodes)
    }

    /// The key of the node on which this command runs, if its context is that node's.
    pub(crate) fn local_key_sha256(&self) -> Option<String> {
        let pem = fs::read_to_string(self.context.ca.with_file_name(format!("{NODE_KEY}.crt"))).ok()?;
        Some(Certified::of_pem(&pem).ok()?.key_sha256)
    }

    pub(crate) fn prober(&self) -> Result<Prober> {
        status::prober(&self.context, Duration::from_secs(self.timeout_s))
    }

    /// Probes all processes. A login has no access to some, such as ChainFire, so a voter reports on those.
    pub(crate) async fn processes(&self) -> Result<Vec<ProcessRow>> {
        let mut rows = self.prober()?.processes().await;
        if login::is_login(&self.context) {
            let request = request(Empty {}, Duration::from_secs(self.timeout_s) + EVALUATION_TIME);
            let response = nodes::client_for_voter(&self.context, "")?.diagnose(request).await;
            let processes = response.context("no voter reports on the processes")?.into_inner().processes;
            let mut others: Vec<_> = processes.into_iter().map(ProcessRow::from).collect();
            others.retain(|other| rows.iter().all(|row| row.service() != other.service()));
            rows.extend(others);
        }
        Ok(rows)
    }

    pub(crate) fn storage(&self) -> Result<LightningStor> {
        LightningStor::from_context(&self.context, self.timeout_s)
    }

    pub(crate) async fn storage_status(&self) -> Result<StorageStatus> {
        let client = self.storage()?;
        let response =
            client.placement().get_storage_status(client.request(GetStorageStatusRequest {})).await;
        Ok(response.context("the objects cannot be checked")?.into_inner())
    }
}

/// Returns the processes of a node. In a cloud without an address, all are those of its only node.
pub(crate) fn processes_of<'a>(rows: &'a [ProcessRow], node: &Node) -> Vec<&'a ProcessRow> {
    rows.iter().filter(|row| node.address.is_empty() || row.node.as_ref() == Some(&node.name)).collect()
}

pub(crate) fn role_of(node: &Node) -> &'static str {
    match (node.voter, node.may_vote) {
        (true, _) => "voter",
        (false, true) => "standby",
        (false, false) => "worker",
    }
}

/// Whether a node is a ready voter in both databases.
pub(crate) fn votes(rows: &[ProcessRow], node: &Node) -> bool {
    let rows = processes_of(rows, node);
    let votes_in = |store| rows.iter().any(|row| row.service() == store && row.has_vote() && row.is_ready());
    votes_in("flaredb") && votes_in("chainfire")
}

/// Polls until `pending` returns no reason to wait, and shows the reasons meanwhile. An error is a reason too.
pub(crate) async fn wait_for(
    stall_timeout: Duration,
    mut pending: impl AsyncFnMut() -> Result<Option<String>>,
) -> Result<()> {
    let reason = RefCell::new("checking".to_owned());
    let poll = async {
        let mut changed_at = Instant::now();
        while let Some(current) = pending().await.unwrap_or_else(|error| Some(format!("{error:#}"))) {
            if reason.replace(current.clone()) != current {
                changed_at = Instant::now();
            } else if changed_at.elapsed() > stall_timeout {
                bail!("no progress for {} s: {current}", stall_timeout.as_secs());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    Reporter::Terminal.with_progress(poll, || reason.borrow().clone()).await
}
