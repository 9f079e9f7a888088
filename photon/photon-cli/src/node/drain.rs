//! `photon node drain`: empties a machine by the commands that each service has for its own part.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use lightningstor_proto::v1::DrainDiskRequest;
use photon_projects::Machine;

use super::{Meant, maintenance};
use crate::{
    connect::LightningStor,
    outcome::report,
    output::Output,
    storage::disk::{self, DiskVerb},
};

/// Asks the disks first: if their data has no other place, nothing changes.
pub(super) async fn run(meant: &Meant<'_>, cancel: bool) -> Result<()> {
    let (machine, storage) = (&meant.machine, LightningStor::of(meant.context, meant.timeout_s)?);
    let ids = disks(machine, &storage).await?;
    let ask = async |id: &String, is_cancelled| {
        let request = DrainDiskRequest { id: id.clone(), is_cancelled, ..DrainDiskRequest::default() };
        storage.disks().drain_disk(storage.request(request)).await
    };
    for (begun, id) in ids.iter().enumerate() {
        if let Err(refusal) = ask(id, cancel).await {
            for id in &ids[..begun] {
                ask(id, true).await?;
            }
            let name = &machine.name;
            return Err(refusal).context(format!(
                "{name} is not drained; to switch it off for a while: photon node maintenance {name}"
            ));
        }
    }
    maintenance::move_instances(meant, cancel).await?;
    for id in ids {
        disk::run(
            DiskVerb::Drain { id, no_wait: false, cancel, reduce_redundancy: false },
            &storage,
            Output::Table,
        )
        .await?;
    }
    let name = &machine.name;
    match cancel {
        true => Ok(report(&format!("{name} is used again"))?),
        false => Ok(report(&format!("{name} is empty; to remove it: photon node remove {name}"))?),
    }
}

/// The ids of a machine's disks.
pub(super) async fn disks(machine: &Machine, storage: &LightningStor) -> Result<Vec<String>> {
    let is_there = |address: &str| {
        let socket = address.rsplit('/').next().and_then(|socket| socket.parse::<SocketAddr>().ok());
        socket.is_some_and(|socket| socket.ip() == machine.address)
    };
    let disks = disk::disks(storage).await?.into_iter();
    Ok(disks.filter(|disk| is_there(&disk.address)).map(|disk| disk.id).collect())
}
