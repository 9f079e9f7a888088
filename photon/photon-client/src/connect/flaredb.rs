//! Connects any caller to FlareDB, for the namespaces and budgets of projects.

use std::time::Duration;

use anyhow::{Result, ensure};
use flaredb_client::RdbClient;

use super::{Credentials, failover};
use crate::{context::Context, failure::Misuse, session::is_login};

/// FlareDB's port on every voter.
const PORT: u16 = 7001;

/// Returns FlareDB's endpoints. A member's login stores none, so they are derived from its hosts.
pub fn endpoints(context: &Context) -> Vec<String> {
    let mut endpoints = context.flaredb_endpoints.clone();
    if endpoints.is_empty() && is_login(context) {
        let hosts = failover::join_endpoints(context).into_iter().filter_map(|url| failover::host_of(&url));
        endpoints.extend(hosts.map(|host| format!("https://{host}:{PORT}")));
    }
    let voters = failover::roster(context).into_iter().filter(|node| node.voter);
    failover::with_node_endpoints(endpoints, voters)
}

/// Creates a client with the context's token or session.
pub fn client(context: &Context, timeout_s: u64) -> Result<RdbClient> {
    let endpoints = endpoints(context);
    let message = "the context has no FlareDB; add it: photon context update NAME --flaredb-endpoint URL";
    ensure!(!endpoints.is_empty(), Misuse(message.to_owned()));
    Credentials::read(context)?.flaredb(endpoints, Duration::from_secs(timeout_s))
}
