//! The FiberLB workload: clients create, update and delete load balancers, listeners and members. Load
//! balancers serve as the registers, and tenants compete for a limited number of ports.
//!
//! With a clustered store, two processes share the metadata, so their clients contend for the same ports.
//! They have no `[node]` section and carry no traffic.

mod api;
mod records;

use std::path::Path;

use anyhow::{Context as _, Result};
use fiberlb_proto::v1::{CreateLoadBalancerRequest, LoadBalancerSpec, PoolSpec};
use tonic::Status;

use self::api::COMMON;
pub(super) use self::api::Server;
use super::{
    backend::MetadataBackend,
    program::{Program, apis, start_processes},
    resources::{ResourceWorkload, ignore_already_exists, retry_until_definite},
    schemas::ServiceSchema,
};

/// Each process's API port. Its admin port is one higher.
const PORTS: &[u16] = &[7_600, 7_610];

/// Starts the processes and creates the shared load balancer and pool.
pub(super) async fn start(
    metadata: &MetadataBackend,
    schema: ServiceSchema,
    dir: &Path,
) -> Result<(Vec<Program>, ResourceWorkload<Server>)> {
    let programs = start_processes(metadata, schema, PORTS, dir, |_port| Vec::new()).await?;
    let servers: Vec<Server> =
        apis(metadata, &PORTS[..programs.len()])?.into_iter().map(Server::new).collect();
    let result = retry_until_definite(async || create_common(&servers[0]).await).await;
    result.context("cannot create the shared load balancer")?;
    Ok((programs, ResourceWorkload::new(servers)))
}

/// Creates the load balancer that holds all listeners, and the pool that holds all members.
async fn create_common(server: &Server) -> Result<(), Status> {
    let name = Some(COMMON.to_owned());
    let pools = vec![PoolSpec { name: name.clone(), ..PoolSpec::default() }];
    let spec = Some(LoadBalancerSpec { name, pools, ..LoadBalancerSpec::default() });
    let request = CreateLoadBalancerRequest { spec, ..CreateLoadBalancerRequest::default() };
    ignore_already_exists(server.balancers().create_load_balancer(request).await)
}
