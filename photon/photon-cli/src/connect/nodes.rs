//! The control API for nodes, which `photon-join` serves.

use std::net::IpAddr;

use anyhow::Result;
use photon_join::cloud::nodes_client::NodesClient;
use photon_up::layout::JoinService;

use super::{
    AuthChannel, Credentials,
    failover::{choose, roster, url},
};
use crate::{context::Context, failure::Misuse};

/// Returns a client for the node at `address`.
pub(crate) fn client_for_node(context: &Context, address: IpAddr) -> Result<NodesClient<AuthChannel>> {
    let endpoint = url(address, JoinService::USUAL.port);
    Ok(NodesClient::new(Credentials::read(context)?.channel(&endpoint)?))
}

/// Returns a client for any voter other than the one named `except`.
pub(crate) fn client_for_voter(context: &Context, except: &str) -> Result<NodesClient<AuthChannel>> {
    let voters = roster(context).into_iter().filter(|node| node.voter && node.name != except);
    let voters: Vec<_> = voters.map(|voter| url(voter.address, JoinService::USUAL.port)).collect();
    anyhow::ensure!(!voters.is_empty(), Misuse("the context knows no other voter".to_owned()));
    Ok(NodesClient::new(Credentials::read(context)?.channel(&choose(&voters))?))
}
