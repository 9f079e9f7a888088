//! `photon node drain`: empties a machine by the commands that each service has for its own part.

use std::net::SocketAddr;

use anyhow::Result;
use photon_projects::Machine;

use super::Meant;
use crate::{
    connect::{LightningStor, PlasmaVmc},
    output::{Output, line},
    storage::disk::{self, DiskVerb},
    vm::{
        Session,
        machine::{self, MachineVerb},
    },
};

/// Moves instances first: their images come from the disks.
pub(super) async fn run(Meant { machine, context, timeout_s, .. }: &Meant<'_>, cancel: bool) -> Result<()> {
    let client = PlasmaVmc::of(context, *timeout_s)?;
    let session = Session { client, project: String::new(), output: Output::Table };
    let name = machine.name.clone();
    if machine::all(&session).await?.iter().any(|known| known.name == name) {
        let verb = if cancel {
            MachineVerb::Uncordon { machine: name }
        } else {
            MachineVerb::Drain { machine: name }
        };
        machine::run(verb, &session).await?;
    }
    let storage = LightningStor::of(context, *timeout_s)?;
    for id in disks(machine, &storage).await? {
        disk::run(
            DiskVerb::Drain { id, no_wait: false, cancel, reduce_redundancy: false },
            &storage,
            Output::Table,
        )
        .await?;
    }
    let name = &machine.name;
    match cancel {
        true => Ok(line(&format!("{name} is used again"))?),
        false => Ok(line(&format!("{name} is empty; to remove it: photon node remove {name}"))?),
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
