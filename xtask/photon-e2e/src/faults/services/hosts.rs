//! The PlasmaVMC workload: clients create, update and delete volumes, instances, key pairs and groups.
//! Volumes serve as the registers, and tenants compete for boot volumes and CPUs.
//!
//! With a clustered store, two processes share the metadata. Instances need a node that reports its capacity
//! and completes their deletion, so the first process has a `[node]` section. The instances stay powered off,
//! so no guest runs.

mod api;
mod records;

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result};
use plasmavmc_proto::v1::CreateVolumeRequest;
use serde_json::json;
use tonic::Status;

pub(super) use self::api::Server;
use self::api::{DISK_BYTES, DISKS};
use super::{
    backend::MetadataBackend,
    program::{Program, apis, start_processes},
    resources::{ResourceWorkload, ignore_already_exists, retry_until_definite},
    schemas::ServiceSchema,
};
use crate::wait::wait_for;

/// Each process's API port. Its admin port is one higher. The first process runs the node agent.
const PORTS: &[u16] = &[7_900, 7_910];
/// Each instance takes one CPU, so CPUs run out before boot volumes do.
const CPUS: u32 = 6;
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the processes and creates the boot volumes.
pub(super) async fn start(
    metadata: &MetadataBackend,
    schema: ServiceSchema,
    dir: &Path,
) -> Result<(Vec<Program>, ResourceWorkload<Server>)> {
    let settings = |port: u16| {
        let node = json!({ "name": "matrix", "accelerator": "tcg", "cpus": CPUS });
        if port == PORTS[0] { vec![("node", node)] } else { Vec::new() }
    };
    let programs = start_processes(metadata, schema, PORTS, dir, settings).await?;
    let servers: Vec<Server> =
        apis(metadata, &PORTS[..programs.len()])?.into_iter().map(Server::new).collect();
    for number in 0..DISKS {
        let result = retry_until_definite(async || create_disk(&servers[0], number).await).await;
        result.context("cannot create a boot volume")?;
    }
    for server in &servers {
        let has_node = async || server.has_node().await.then_some(());
        wait_for("the node to register", REGISTRATION_TIMEOUT, has_node).await?;
    }
    Ok((programs, ResourceWorkload::new(servers)))
}

async fn create_disk(server: &Server, number: u64) -> Result<(), Status> {
    let request = CreateVolumeRequest {
        name: api::boot_volume_name(number),
        size_bytes: DISK_BYTES,
        ..CreateVolumeRequest::default()
    };
    ignore_already_exists(server.volumes().create_volume(request).await)
}
