//! FiberLB at work: its clients make, change and delete load balancers, listeners and members. The registers are load balancers. The tenants want more
//! ports than there are.
//!
//! Two processes share what is kept in a cluster, so that clients of both fight for the same ports. They have no `[node]`: nothing is balanced.

mod api;
mod records;

use std::path::Path;

use anyhow::{Context as _, Result};
use fiberlb_proto::v1::{CreateLoadBalancerRequest, LoadBalancerSpec, PoolSpec};
use tonic::Status;

use self::api::COMMON;
pub(super) use self::api::Server;
use super::{
    backend::Home,
    forms::Form,
    program::{Program, apis, serving},
    resources::{ResourceWorkload, answered, is_there},
};

/// Where the processes answer: the control API, and `/readyz` one above it.
const PORTS: &[u16] = &[7_600, 7_610];

/// Starts them, and makes what the clients' listeners and members belong to.
///
/// # Errors
/// When one is not built, or is not ready in time; with its last words.
pub(super) async fn start(
    home: &Home,
    form: Form,
    folder: &Path,
) -> Result<(Vec<Program>, ResourceWorkload<Server>)> {
    let programs = serving(home, form, PORTS, folder, |_port| Vec::new()).await?;
    let servers: Vec<Server> = apis(home, &PORTS[..programs.len()])?.into_iter().map(Server::new).collect();
    let made = answered(async || create_common(&servers[0]).await).await;
    made.context("the load balancer of all listeners cannot be made")?;
    Ok((programs, ResourceWorkload::new(servers)))
}

/// The load balancer of all listeners, and the pool of all members.
async fn create_common(server: &Server) -> Result<(), Status> {
    let name = Some(COMMON.to_owned());
    let pools = vec![PoolSpec { name: name.clone(), ..PoolSpec::default() }];
    let spec = Some(LoadBalancerSpec { name, pools, ..LoadBalancerSpec::default() });
    let request = CreateLoadBalancerRequest { spec, ..CreateLoadBalancerRequest::default() };
    is_there(server.balancers().create_load_balancer(request).await)
}
