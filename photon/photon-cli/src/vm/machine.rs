//! `photon vm machine`: the machines that instances are at, for operators.

use anyhow::Result;
use clap::Subcommand;
use photon_runtime::output::{Row, remark};
use plasmavmc_proto::v1::{
    CordonMachineRequest, ListMachinesRequest, Machine, RemoveMachineRequest, Resources,
};
use serde::Serialize;

use super::{
    Session, answer, called, moves,
    parse::{GIB, MIB, shown},
    volume,
};
use crate::outcome::report;

/// Subcommands for nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum MachineVerb {
    /// List nodes with their capacity, allocated resources and CPU accelerator.
    List,
    /// Stop scheduling new instances on a node. Existing instances stay.
    Cordon {
        /// Node name, as shown by `photon vm machine list`.
        machine: String,
    },
    /// Cordon a node and move all its instances and detached volumes to other nodes.
    Drain {
        /// Node name.
        machine: String,
    },
    /// Resume scheduling instances on a node.
    Uncordon {
        /// Node name.
        machine: String,
    },
    /// Remove a permanently lost node. It must have no instances.
    Remove {
        /// Node name.
        machine: String,
    },
}

#[derive(Debug, Serialize)]
struct ResourcesRow {
    cpus: u32,
    memory_mib: u64,
    disk_gib: u64,
}

/// A machine, as the API has it.
#[derive(Debug, Serialize)]
struct MachineRow {
    name: String,
    zone: String,
    capacity: ResourcesRow,
    reserved: ResourcesRow,
    instances: u32,
    accelerator: String,
    accelerator_reason: String,
    is_cordoned: bool,
    is_dead: bool,
    reported_unix_ms: i64,
}

impl From<Option<Resources>> for ResourcesRow {
    fn from(resources: Option<Resources>) -> Self {
        let Resources { cpus, memory_mib, disk_gib } = resources.unwrap_or_default();
        Self { cpus, memory_mib, disk_gib }
    }
}

impl From<Machine> for MachineRow {
    fn from(machine: Machine) -> Self {
        Self {
            name: machine.name,
            zone: machine.zone,
            capacity: machine.capacity.into(),
            reserved: machine.reserved.into(),
            instances: machine.instances,
            accelerator: machine.accelerator,
            accelerator_reason: machine.accelerator_reason,
            is_cordoned: machine.is_cordoned,
            is_dead: machine.is_dead,
            reported_unix_ms: machine.reported_unix_ms,
        }
    }
}

impl MachineRow {
    fn state(&self) -> &'static str {
        match (self.is_dead, self.is_cordoned) {
            (true, _) => "dead",
            (false, true) => "cordoned",
            (false, false) => "up",
        }
    }
}

impl Row for MachineRow {
    const COLUMNS: &'static [&'static str] =
        &["MACHINE", "ZONE", "STATE", "INSTANCES", "CPUS", "MEMORY", "DISK", "ACCELERATOR", "BECAUSE"];

    fn cells(&self) -> Vec<String> {
        let (has, may) = (&self.reserved, &self.capacity);
        let of = |used: u64, all: u64, unit: u64| {
            format!("{} of {}", shown(used.saturating_mul(unit)), shown(all.saturating_mul(unit)))
        };
        vec![
            self.name.clone(),
            self.zone.clone(),
            self.state().to_owned(),
            self.instances.to_string(),
            format!("{} of {}", has.cpus, may.cpus),
            of(has.memory_mib, may.memory_mib, MIB),
            of(has.disk_gib, may.disk_gib, GIB),
            self.accelerator.clone(),
            self.accelerator_reason.clone(),
        ]
    }
}

/// Carries out a verb on machines.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(crate) async fn run(verb: MachineVerb, session: &Session) -> Result<()> {
    let mut machines = session.client.machines();
    match verb {
        MachineVerb::List => {
            let listed = all(session).await?;
            Ok(session.output.rows(&listed.into_iter().map(MachineRow::from).collect::<Vec<_>>())?)
        }
        MachineVerb::Cordon { machine } => cordon(machine, false, session).await,
        MachineVerb::Drain { machine } => {
            cordon(machine.clone(), false, session).await?;
            moves::drain(&machine, session).await
        }
        MachineVerb::Uncordon { machine } => cordon(machine, true, session).await,
        MachineVerb::Remove { machine } => {
            let request = session.request(RemoveMachineRequest { machine: machine.clone() });
            answer(machines.remove_machine(request).await, || format!("node {machine} was not removed"))?;
            for left in volume::detached_at(&machine, session).await.unwrap_or_default() {
                remark(&format!(
                    "warning: the data of volume {} is still on {machine}",
                    called(&left.name, &left.id)
                ));
            }
            Ok(report(&format!("removed {machine}"))?)
        }
    }
}

/// All machines that instances may be at.
pub(crate) async fn all(session: &Session) -> Result<Vec<Machine>> {
    let listed = session.client.machines().list_machines(session.request(ListMachinesRequest {})).await;
    Ok(answer(listed, || "the nodes cannot be listed".to_owned())?.machines)
}

async fn cordon(machine: String, is_cancelled: bool, session: &Session) -> Result<()> {
    let request = CordonMachineRequest { machine: machine.clone(), is_cancelled };
    let cordoned = session.client.machines().cordon_machine(session.request(request)).await;
    answer(cordoned, || format!("node {machine} was not changed"))?;
    let news = if is_cancelled { "gets new instances again" } else { "gets no new instances" };
    Ok(report(&format!("{machine} {news}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_says_how_much_of_it_is_left() {
        let machine = Machine {
            name: "host-1".to_owned(),
            zone: "a".to_owned(),
            capacity: Some(Resources { cpus: 8, memory_mib: 15_360, disk_gib: 100 }),
            reserved: Some(Resources { cpus: 3, memory_mib: 2_048, disk_gib: 20 }),
            instances: 2,
            accelerator: "tcg".to_owned(),
            accelerator_reason: "there is no /dev/kvm".to_owned(),
            is_cordoned: true,
            ..Machine::default()
        };
        let row = MachineRow::from(machine);
        assert_eq!(
            row.cells().join(" | "),
            "host-1 | a | cordoned | 2 | 3 of 8 | 2 GiB of 15 GiB | 20 GiB of 100 GiB | tcg | there is no /dev/kvm"
        );
        assert_eq!(serde_json::to_value(&row).unwrap()["capacity"]["memory_mib"], 15_360);
    }
}
