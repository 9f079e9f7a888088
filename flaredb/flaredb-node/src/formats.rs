//! Upgrades a cluster to a new state [`mod@format`].
//!
//! During a rolling upgrade, old and new binaries share the cluster. Until every member supports the newest
//! format, the state keeps the old format and every replica behaves like the old version. The leader then
//! upgrades the format with a command that older binaries cannot apply.

use std::{sync::Arc, time::Duration};

use flaredb_engine::format;
use futures::future::join_all;
use photon_runtime::client::Endpoint;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tonic::{Code, Request};

use crate::{
    host::Hosted,
    proto::v1::{GetFormatRequest, audits_client::AuditsClient},
};

/// How often the leader checks whether all members support a newer format.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Upgrades the state's format once all members support a newer one, and returns when it is the newest.
/// `dial` builds endpoints for peers.
pub(crate) async fn upgrade_when_supported<D>(hosted: Arc<Hosted>, dial: D)
where
    D: Fn(&str) -> Result<Endpoint, tonic::transport::Error> + Send + Sync,
{
    let mut tick = interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while hosted.state.format() < format::NEWEST {
        tick.tick().await;
        if !hosted.group.leads() {
            continue;
        }
        let Some(supported_format) = newest_common_format(&hosted, &dial)
            .await
            .filter(|supported_format| *supported_format > hosted.state.format())
        else {
            continue;
        };
        let command = format::raise(supported_format);
        match hosted.proposals.propose(false, command.len(), || command.clone()).await {
            Ok(_) => {
                tracing::info!(region = hosted.id, format = supported_format, "the data has a new format")
            }
            Err(error) => tracing::debug!(%error, "the format upgrade failed; retrying at the next interval"),
        }
    }
}

/// Returns the newest format that every member supports, or `None` if a member does not respond.
async fn newest_common_format<D>(hosted: &Hosted, dial: &D) -> Option<u32>
where
    D: Fn(&str) -> Result<Endpoint, tonic::transport::Error>,
{
    let status = hosted.group.status();
    let peers = status.members.iter().filter(|member| member.id != status.node_id);
    let peer_formats = join_all(peers.map(|member| fetch_newest_format(dial, &member.endpoint))).await;
    peer_formats
        .into_iter()
        .try_fold(format::NEWEST, |lowest, supported_format| Some(lowest.min(supported_format?)))
}

/// Fetches the newest format that the node at `endpoint` supports. A binary that predates the RPC supports
/// only the first format.
async fn fetch_newest_format<D>(dial: &D, endpoint: &str) -> Option<u32>
where
    D: Fn(&str) -> Result<Endpoint, tonic::transport::Error>,
{
    let call = async {
        let channel = dial(endpoint).ok()?.connect_timeout(QUERY_TIMEOUT).connect().await.ok()?;
        match AuditsClient::new(channel).get_format(Request::new(GetFormatRequest {})).await {
            Ok(response) => Some(response.into_inner().newest),
            Err(status) => (status.code() == Code::Unimplemented).then_some(format::FIRST),
        }
    };
    timeout(QUERY_TIMEOUT, call).await.ok().flatten()
}
