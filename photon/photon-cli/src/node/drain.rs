//! `photon node drain`: empties a node by running each service's own drain command.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use lightningstor_proto::v1::DrainDiskRequest;
use photon_projects::Machine;

use super::{TargetNode, maintenance};
use crate::{
    connect::LightningStor,
    outcome::report,
    output::Output,
    storage::disk::{self, DiskCommand},
};

/// Drains a node, or cancels the drain. Disks are marked first, so that nothing changes if their data fits
/// nowhere else.
pub(super) async fn run(target: &TargetNode<'_>, cancel: bool) -> Result<()> {
    let node = &target.node;
    let storage = LightningStor::from_context(target.context, target.timeout_s)?;
    let ids = disk_ids(node, &storage).await?;
    let request_drain = async |id: &String, is_cancelled| {
        let request = DrainDiskRequest { id: id.clone(), is_cancelled, ..DrainDiskRequest::default() };
        storage.disks().drain_disk(storage.request(request)).await
    };
    for (started_count, id) in ids.iter().enumerate() {
        if let Err(status) = request_drain(id, cancel).await {
            for id in &ids[..started_count] {
                request_drain(id, true).await?;
            }
            let name = &node.name;
            return Err(status).context(format!(
                "{name} is not drained; to switch it off for a while: photon node maintenance {name}"
            ));
        }
    }
    maintenance::move_instances(target, cancel).await?;
    for id in ids {
        disk::run(
            DiskCommand::Drain { id, no_wait: false, cancel, reduce_redundancy: false },
            &storage,
            Output::Table,
        )
        .await?;
    }
    let name = &node.name;
    match cancel {
        true => Ok(report(&format!("{name} is back in service"))?),
        false => Ok(report(&format!("{name} is empty; to remove it: photon node remove {name}"))?),
    }
}

/// Returns the IDs of a node's disks.
pub(super) async fn disk_ids(node: &Machine, storage: &LightningStor) -> Result<Vec<String>> {
    let is_on_node = |address: &str| {
        let socket = address.rsplit('/').next().and_then(|socket| socket.parse::<SocketAddr>().ok());
        socket.is_some_and(|socket| socket.ip() == node.address)
    };
    let disks = disk::disks(storage).await?.into_iter();
    Ok(disks.filter(|disk| is_on_node(&disk.address)).map(|disk| disk.id).collect())
}
