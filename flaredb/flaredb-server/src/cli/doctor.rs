//! `flaredb doctor`: examines every node and reports problems with suggested fixes.
//!
//! This module collects the data; [`findings`] evaluates it without any I/O.

mod findings;

use std::time::{SystemTime, UNIX_EPOCH};

use flaredb_client::RdbClient;
use flaredb_proto::v1::{ExamineResponse, StatusResponse};

use self::findings::{Level, NodeReport};
use super::{Options, failure::Failure, status};

/// Examines the cluster.
pub(crate) async fn run(options: &Options) -> anyhow::Result<()> {
    let mut nodes = Vec::new();
    for (endpoint, response) in status::fetch_all(options).await? {
        let node = match response {
            Ok(status) => examine(options, endpoint, status).await,
            Err(error) => NodeReport { endpoint, error: Some(format!("{error:#}")), ..NodeReport::default() },
        };
        nodes.push(node);
    }
    let findings = findings::evaluate(&nodes, now_ms() / 1_000);
    options.output.rows(&findings)?;
    let bad = findings.iter().filter(|finding| finding.level == Level::Bad).count();
    match bad {
        0 => Ok(()),
        bad => Err(Failure::Unhealthy { bad, findings: findings.len() }.into()),
    }
}

async fn examine(options: &Options, endpoint: String, status: StatusResponse) -> NodeReport {
    let result = match options.connect.client_for(vec![endpoint.clone()]).await {
        Ok(client) => fetch_diagnostics(&client).await,
        Err(error) => Err(error),
    };
    let (diagnostics, clock_ahead_ms, error) = match result {
        Ok((diagnostics, ahead_ms)) => (Some(diagnostics), ahead_ms, None),
        Err(error) => (None, 0, Some(format!("{error:#}"))),
    };
    NodeReport { endpoint, status: Some(status), diagnostics, clock_ahead_ms, error }
}

/// Returns a node's diagnostics and how far its clock is ahead of the local one. The node reads its clock
/// last, so only the response's transit time affects the offset.
async fn fetch_diagnostics(client: &RdbClient) -> anyhow::Result<(ExamineResponse, i64)> {
    let diagnostics = client.maintenance().examine().await?;
    let ahead_ms = i64::try_from(diagnostics.clock_ms)?.saturating_sub(i64::try_from(now_ms())?);
    Ok((diagnostics, ahead_ms))
}

fn now_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.map_or(0, |since_epoch| u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}
