//! PlasmaVMC at work: its clients make, change and delete volumes, instances, key pairs and groups. The registers are volumes. The tenants want more
//! instances than there are volumes for them to boot from, and processors.
//!
//! Two processes share what is kept in a cluster. Instances need a machine that has said what it has, and that lets go of them when they are deleted:
//! the first process has a `[node]`. As instances stay off, it runs no guest.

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
    backend::Home,
    forms::Form,
    program::{Program, apis, serving},
    resources::{ResourceWorkload, answered, is_there},
};
use crate::wait::wait_for;

/// Where the processes answer: the control API, and `/readyz` one above it. The first one drives the machine.
const PORTS: &[u16] = &[7_900, 7_910];
/// One for each instance, so that there are fewer than volumes.
const CPUS: u32 = 6;
const KNOWN_AT_MOST: Duration = Duration::from_secs(30);

/// Starts them, and makes the volumes that instances boot from.
///
/// # Errors
/// When one is not built, or is not ready in time; with its last words.
pub(super) async fn start(
    home: &Home,
    form: Form,
    folder: &Path,
) -> Result<(Vec<Program>, ResourceWorkload<Server>)> {
    let own = |port: u16| {
        let node = json!({ "name": "matrix", "accelerator": "tcg", "cpus": CPUS });
        if port == PORTS[0] { vec![("node", node)] } else { Vec::new() }
    };
    let programs = serving(home, form, PORTS, folder, own).await?;
    let servers: Vec<Server> = apis(home, &PORTS[..programs.len()])?.into_iter().map(Server::new).collect();
    for number in 0..DISKS {
        let made = answered(async || create_disk(&servers[0], number).await).await;
        made.context("a volume for instances cannot be made")?;
    }
    for server in &servers {
        let known = async || server.has_machine().await.then_some(());
        wait_for("the machine to take instances", KNOWN_AT_MOST, known).await?;
    }
    Ok((programs, ResourceWorkload::new(servers)))
}

async fn create_disk(server: &Server, number: u64) -> Result<(), Status> {
    let request = CreateVolumeRequest {
        name: api::disk(number),
        size_bytes: DISK_BYTES,
        ..CreateVolumeRequest::default()
    };
    is_there(server.volumes().create_volume(request).await)
}
