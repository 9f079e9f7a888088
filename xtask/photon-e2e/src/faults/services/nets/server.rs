//! Starts PrismNET and creates the workload's networks.
//!
//! With a clustered store, two processes share the metadata, so their clients contend for the same addresses.
//! They have no `[node]` section and carry no traffic.

use std::path::Path;

use anyhow::{Context as _, Result};
use prismnet_proto::v1::{CreateNetworkRequest, NetworkSpec, SubnetSpec};
use tonic::Status;

use super::{
    super::{
        backend::MetadataBackend,
        program::{Program, apis, start_processes},
        resources::{ResourceWorkload, ignore_already_exists, retry_until_definite},
        schemas::ServiceSchema,
    },
    api::{SMALL, Server, WIDE},
};

/// Each process's API port. Its admin port is one higher.
const PORTS: &[u16] = &[7_800, 7_810];
const WIDE_CIDRS: &[&str] = &["10.16.0.0/16", "fd00:16::/64"];
const SMALL_CIDRS: &[&str] = &["10.32.0.0/28"];

/// Starts the processes and creates the networks for the clients' ports.
pub(in super::super) async fn start(
    metadata: &MetadataBackend,
    schema: ServiceSchema,
    dir: &Path,
) -> Result<(Vec<Program>, ResourceWorkload<Server>)> {
    let programs = start_processes(metadata, schema, PORTS, dir, |_port| Vec::new()).await?;
    let servers: Vec<Server> =
        apis(metadata, &PORTS[..programs.len()])?.into_iter().map(Server::new).collect();
    let first = &servers[0];
    for (name, cidrs) in [(WIDE, WIDE_CIDRS), (SMALL, SMALL_CIDRS)] {
        let result = retry_until_definite(async || create_network(first, name, cidrs).await).await;
        result.with_context(|| format!("cannot create network {name}"))?;
    }
    Ok((programs, ResourceWorkload::new(servers)))
}

async fn create_network(server: &Server, name: &str, cidrs: &[&str]) -> Result<(), Status> {
    let spec = NetworkSpec { name: Some(name.to_owned()), ..NetworkSpec::default() };
    let subnet = |cidr: &&str| SubnetSpec { cidr: (*cidr).to_owned(), ..SubnetSpec::default() };
    let subnets = cidrs.iter().map(subnet).collect();
    let request = CreateNetworkRequest { spec: Some(spec), subnets, ..CreateNetworkRequest::default() };
    ignore_already_exists(server.networks().create_network(request).await)
}
