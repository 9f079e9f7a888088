//! PrismNET's processes, with their records at home, and the networks of the clients. Two of them share what is kept in a cluster, so that
//! clients of both fight for the same addresses. They have no `[node]`: no packet passes.

use std::path::Path;

use anyhow::{Context as _, Result};
use prismnet_proto::v1::{CreateNetworkRequest, NetworkSpec, SubnetSpec};
use tonic::Status;

use super::{
    super::{
        backend::Home,
        forms::Form,
        program::{Program, apis, serving},
        resources::{ResourceWorkload, answered, is_there},
    },
    api::{SMALL, Server, WIDE},
};

/// Where the processes answer: the control API, and `/readyz` one above it.
const PORTS: &[u16] = &[7_800, 7_810];
const WIDE_CIDRS: &[&str] = &["10.16.0.0/16", "fd00:16::/64"];
const SMALL_CIDRS: &[&str] = &["10.32.0.0/28"];

/// Starts them, and makes what the clients' ports are in.
///
/// # Errors
/// When one is not built, or is not ready in time; with its last words.
pub(in super::super) async fn start(
    home: &Home,
    form: Form,
    folder: &Path,
) -> Result<(Vec<Program>, ResourceWorkload<Server>)> {
    let programs = serving(home, form, PORTS, folder, |_port| Vec::new()).await?;
    let servers: Vec<Server> = apis(home, &PORTS[..programs.len()])?.into_iter().map(Server::new).collect();
    let first = &servers[0];
    for (name, cidrs) in [(WIDE, WIDE_CIDRS), (SMALL, SMALL_CIDRS)] {
        let made = answered(async || create_network(first, name, cidrs).await).await;
        made.with_context(|| format!("the network {name} cannot be made"))?;
    }
    Ok((programs, ResourceWorkload::new(servers)))
}

async fn create_network(server: &Server, name: &str, cidrs: &[&str]) -> Result<(), Status> {
    let spec = NetworkSpec { name: Some(name.to_owned()), ..NetworkSpec::default() };
    let subnet = |cidr: &&str| SubnetSpec { cidr: (*cidr).to_owned(), ..SubnetSpec::default() };
    let subnets = cidrs.iter().map(subnet).collect();
    let request = CreateNetworkRequest { spec: Some(spec), subnets, ..CreateNetworkRequest::default() };
    is_there(server.networks().create_network(request).await)
}
