//! ChainFire's list of members.

use std::time::Duration;

use anyhow::{Context as _, Result};
use chainfire_proto::etcdserverpb::{Member, MemberListRequest, cluster_client::ClusterClient};
use tonic::Status;

use super::{Credentials, request};

/// Returns the member list from the first endpoint that responds.
pub async fn list_members(
    credentials: &Credentials,
    endpoints: &[String],
    timeout: Duration,
) -> Result<Vec<Member>> {
    let mut last_error = None;
    for endpoint in endpoints {
        let mut cluster = ClusterClient::new(credentials.channel(endpoint)?);
        // A serializable read also works without a leader, which is when operators need this list.
        let result = cluster.member_list(request(MemberListRequest { linearizable: false }, timeout)).await;
        match result {
            Ok(response) => return Ok(response.into_inner().members),
            Err(status) => last_error = Some((status, endpoint)),
        }
    }
    let (status, endpoint) = last_error.context("no ChainFire endpoints are configured")?;
    let message = credentials.explain(&status);
    Err(Status::new(status.code(), format!("{endpoint}: {message}"))).context("no ChainFire node responded")
}
