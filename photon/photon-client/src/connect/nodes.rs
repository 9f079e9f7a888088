//! The control API for nodes, which `photon-join` serves.

use anyhow::Result;
use photon_cluster::cloud::nodes_client::NodesClient;

use super::{
    AuthChannel, Credentials,
    failover::{choose, is_forwarded, join_endpoints, roster, url},
};
use crate::{context::Context, failure::Misuse};

/// Returns a client for any voter other than the one named `except`.
pub fn client_for_voter(context: &Context, except: &str) -> Result<NodesClient<AuthChannel>> {
    Ok(NodesClient::new(channel_to_voter(context, except)?))
}

/// Returns a channel to `photon-join` on a ready voter, or else on a reachable one.
pub fn voter_channel(context: &Context) -> Result<AuthChannel> {
    channel_to_voter(context, "")
}

/// Like [`voter_channel`], for any voter other than the one named `except`.
pub fn channel_to_voter(context: &Context, except: &str) -> Result<AuthChannel> {
    let nodes = roster(context);
    let configured = join_endpoints(context);
    let voters = nodes.iter().filter(|node| node.voter && node.name != except);
    let mut candidates: Vec<_> = voters.map(|voter| url(voter.address, photon_cluster::API_PORT)).collect();
    candidates.sort_by_key(|voter| !configured.contains(voter));
    if nodes.is_empty() || is_forwarded(context) {
        candidates = [configured, candidates].concat();
    }
    anyhow::ensure!(!candidates.is_empty(), Misuse("the context knows no other voter".to_owned()));
    Credentials::read(context)?.channel(&choose(context, &candidates))
}
