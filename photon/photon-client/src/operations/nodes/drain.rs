//! Empties a node by draining it in each service.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use lightningstor_proto::v1::{Disk, DiskState, DrainDiskRequest};
use photon_projects::Machine;

use super::{TargetNode, absences, maintenance};
use crate::{connect::LightningStor, storage::disks};

/// Drains a node, or cancels the drain. Disks are marked first, so that nothing changes if their data fits
/// nowhere else.
pub(super) async fn run(target: &TargetNode<'_>, cancel: bool) -> Result<()> {
    let node = &target.node;
    let storage = LightningStor::from_context(&target.access.context, target.access.timeout_s)?;
    let disks = node_disks(node, &storage).await?;
    let request_drain = async |id: &String, is_cancelled| {
        let request = DrainDiskRequest { id: id.clone(), is_cancelled, ..DrainDiskRequest::default() };
        storage.disks().drain_disk(storage.request(request)).await
    };
    let name = &node.name;
    for (index, disk) in disks.iter().enumerate() {
        if let Err(status) = request_drain(&disk.id, cancel).await {
            if cancel {
                return Err(status).context(format!("could not cancel the drain of {name}"));
            }
            for id in drains_to_roll_back(&disks[..index]) {
                request_drain(id, true).await?;
            }
            return Err(status).context(format!(
                "{name} is not drained; to switch it off for a while: photon node maintenance {name}"
            ));
        }
    }
    maintenance::move_instances(target, cancel).await?;
    for Disk { id, .. } in disks {
        let request = DrainDiskRequest { id, is_cancelled: cancel, ..DrainDiskRequest::default() };
        disks::drain(&storage, request, true, &target.access.reporter).await?;
    }
    if cancel {
        absences::end(target).await?;
    }
    let message = match cancel {
        true => format!("{name} is back in service"),
        false => format!("{name} is empty; to remove it: photon node remove {name}"),
    };
    Ok(target.access.reporter.result(&message)?)
}

/// Returns the IDs of the disks that were not already draining before this command.
fn drains_to_roll_back(disks: &[Disk]) -> impl Iterator<Item = &String> {
    disks.iter().filter(|disk| disk.state() != DiskState::Draining).map(|disk| &disk.id)
}

/// Returns a node's disks.
pub(super) async fn node_disks(node: &Machine, storage: &LightningStor) -> Result<Vec<Disk>> {
    let is_on_node = |address: &str| {
        let socket = address.rsplit('/').next().and_then(|socket| socket.parse::<SocketAddr>().ok());
        socket.is_some_and(|socket| socket.ip() == node.address)
    };
    let disks = disks::list(storage).await?.into_iter();
    Ok(disks.filter(|disk| is_on_node(&disk.address)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollback_keeps_earlier_drains() {
        let disk =
            |id: &str, state: DiskState| Disk { id: id.to_owned(), state: state.into(), ..Disk::default() };
        let disks = [disk("a", DiskState::Draining), disk("b", DiskState::Used)];
        assert_eq!(drains_to_roll_back(&disks).collect::<Vec<_>>(), ["b"]);
    }
}
