//! The control API for nodes, which `photon-join` serves.

use std::net::IpAddr;

use anyhow::Result;
use photon_join::cloud::nodes_client::NodesClient;
use photon_up::layout::JoinService;

use super::{
    Caller, Credentials,
    failover::{choose, roster, url},
};
use crate::{context::Context, failure::Misuse};

/// At one node.
pub(crate) fn at(context: &Context, address: IpAddr) -> Result<NodesClient<Caller>> {
    Ok(NodesClient::new(Credentials::read(context)?.caller(&url(address, JoinService::USUAL.port))?))
}

/// At any voter but the one of this name.
pub(crate) fn at_voter(context: &Context, except: &str) -> Result<NodesClient<Caller>> {
    let voters = roster(context).into_iter().filter(|node| node.voter && node.name != except);
    let voters: Vec<_> = voters.map(|voter| url(voter.address, JoinService::USUAL.port)).collect();
    anyhow::ensure!(!voters.is_empty(), Misuse("the context knows no other voter".to_owned()));
    Ok(NodesClient::new(Credentials::read(context)?.caller(&choose(&voters))?))
}
