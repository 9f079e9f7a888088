//! Upgrades a cluster to a new state [`mod@format`].
//!
//! Versions of the program follow each other on one node after the other, and for a while both are in the cluster. Until
//! every member knows the newest format, the state keeps the old one and every replica does what the old version does.
//! Then the leader raises it, with a command that a version which does not know the format cannot carry out.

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

/// How often a leader looks whether all members know a newer format.
const EVERY: Duration = Duration::from_millis(500);
/// How long a member may take to say what it knows.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Raises the state's format once all members know the newest one, for as long as that has not happened. `dial` reaches
/// the other nodes.
pub(crate) async fn keep<D>(hosted: Arc<Hosted>, dial: D)
where
    D: Fn(&str) -> Result<Endpoint, tonic::transport::Error> + Send + Sync,
{
    let mut tick = interval(EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while hosted.state.format() < format::NEWEST {
        tick.tick().await;
        if !hosted.group.leads() {
            continue;
        }
        let Some(known) = known_by_all(&hosted, &dial).await.filter(|known| *known > hosted.state.format())
        else {
            continue;
        };
        let command = format::raise(known);
        match hosted.proposals.propose(false, command.len(), || command.clone()).await {
            Ok(_) => tracing::info!(region = hosted.id, format = known, "the data has a new format"),
            Err(error) => tracing::debug!(%error, "the format was not raised; the next look will"),
        }
    }
}

/// The newest format that every member knows; `None` if one of them does not say.
async fn known_by_all<D>(hosted: &Hosted, dial: &D) -> Option<u32>
where
    D: Fn(&str) -> Result<Endpoint, tonic::transport::Error>,
{
    let status = hosted.group.status();
    let others = status.members.iter().filter(|member| member.id != status.node_id);
    let known = join_all(others.map(|member| ask(dial, &member.endpoint))).await;
    known.into_iter().try_fold(format::NEWEST, |least, known| Some(least.min(known?)))
}

/// The newest format that the node at `endpoint` knows. A version from before there were formats knows the first one.
async fn ask<D>(dial: &D, endpoint: &str) -> Option<u32>
where
    D: Fn(&str) -> Result<Endpoint, tonic::transport::Error>,
{
    let asked = async {
        let channel = dial(endpoint).ok()?.connect_timeout(TIMEOUT).connect().await.ok()?;
        match AuditsClient::new(channel).get_format(Request::new(GetFormatRequest {})).await {
            Ok(answer) => Some(answer.into_inner().newest),
            Err(status) => (status.code() == Code::Unimplemented).then_some(format::FIRST),
        }
    };
    timeout(TIMEOUT, asked).await.ok().flatten()
}
