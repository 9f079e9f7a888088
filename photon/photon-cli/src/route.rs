//! Decides whether a command for projects, tokens, domains or nodes calls the API or edits FlareDB.
//!
//! The decision is made with a read, before any change. A change that was sent to the API is therefore never
//! repeated directly, whatever its outcome.

use std::time::Duration;

use anyhow::Result;
use photon_client::{operations::Access, reporter::Reporter, session};
use photon_cluster::cloud::{Empty, join_tokens_client::JoinTokensClient};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::{connect::failover, context::Context, user::Voter};

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How a command reaches the cloud's records.
pub(crate) enum Route {
    /// Through a voter, which runs the operation.
    Api(Voter),
    /// With the context's own access to FlareDB and the services.
    Direct(Access),
}

impl Route {
    pub(crate) async fn select(context: Context, timeout_s: u64) -> Result<Self> {
        Self::select_without(context, "", timeout_s).await
    }

    /// Like [`Self::select`], but never selects the voter named `except`.
    pub(crate) async fn select_without(context: Context, except: &str, timeout_s: u64) -> Result<Self> {
        // A session cannot edit the cloud's own records in FlareDB.
        if session::read(&context).is_some() {
            return Ok(Self::Api(Voter::connect_without(context, except, timeout_s)?));
        }
        // A context without FlareDB is not an operator's. The direct route explains what it lacks.
        if !context.flaredb_endpoints.is_empty()
            && has_control_plane(&context)
            && let Ok(voter) = Voter::connect_without(context.clone(), except, timeout_s)
            && is_usable(probe(&voter, timeout_s).await)?
        {
            return Ok(Self::Api(voter));
        }
        Ok(Self::Direct(direct_access(context, timeout_s)))
    }
}

pub(crate) fn direct_access(context: Context, timeout_s: u64) -> Access {
    Access { context, timeout_s, reporter: Reporter::Terminal }
}

/// Reports a full table of projects, tokens or grants as a conflict, like the direct route.
pub(crate) fn full_as_conflict(status: Status) -> Status {
    match status.code() {
        Code::ResourceExhausted => Status::failed_precondition(status.message()),
        _ => status,
    }
}

/// Whether the context belongs to a cloud of `photon up`. A manually configured cloud has no control plane.
fn has_control_plane(context: &Context) -> bool {
    !failover::roster(context).is_empty() || context.ca.with_file_name("photon-join-1.crt").exists()
}

/// Makes a read that needs an operator, a quorum, and a voter that serves all of these commands.
async fn probe(voter: &Voter, timeout_s: u64) -> Result<(), Status> {
    let mut client = JoinTokensClient::new(voter.channel.clone());
    let limit = PROBE_TIMEOUT.min(Duration::from_secs(timeout_s));
    let response = timeout(limit, client.list_join_tokens(Empty {})).await;
    response.map_err(|_elapsed| Status::deadline_exceeded("no answer"))?.map(drop)
}

/// Returns false if the API is down or older, and an error if it refuses the caller.
fn is_usable(probe: Result<(), Status>) -> Result<bool, Status> {
    match probe {
        Err(status) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => Err(status),
        result => Ok(result.is_ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_or_older_api_permits_direct_access() {
        let usable = |code| is_usable(Err(Status::new(code, ""))).map_err(|status| status.code());

        assert!(is_usable(Ok(())).unwrap());
        for code in [Code::Unavailable, Code::DeadlineExceeded, Code::Unimplemented] {
            assert_eq!(usable(code), Ok(false));
        }
        for code in [Code::Unauthenticated, Code::PermissionDenied] {
            assert_eq!(usable(code), Err(code));
        }
    }
}
