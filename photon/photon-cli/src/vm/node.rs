//! The part of `photon node` for the nodes that host instances.

use anyhow::Result;
use clap::Subcommand;
use photon_runtime::output::{Row, remark};
use plasmavmc_proto::v1::{Machine, RemoveMachineRequest, Resources};
use serde::Serialize;

use super::{
    Session, check_response, name_or_id,
    parse::{GIB, MIB, format_size},
    usage,
};
use crate::outcome::report;

/// Subcommands for nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List nodes with their capacity, allocated resources and CPU accelerator.
    List,
    #[command(flatten)]
    Compute(ComputeCommand),
    /// Cordon a node and move all its instances and detached volumes to other nodes.
    Drain {
        /// Node name.
        node: String,
    },
    /// Remove a permanently lost node. It must have no instances.
    Remove {
        /// Node name.
        node: String,
    },
}

/// The subcommands for nodes that only PlasmaVMC has.
#[derive(Debug, Subcommand)]
pub(crate) enum ComputeCommand {
    /// List the storage pools of all nodes, with their space and state.
    Pools,
    /// Show the current CPU, memory, disk and network usage of the nodes, busiest first.
    Top(usage::Top),
    /// Show a node's usage over the last hour, day, week or month.
    Usage {
        /// Node name.
        node: String,
        #[command(flatten)]
        options: usage::HistoryOptions,
    },
    /// Stop scheduling new instances on a node. Existing instances stay, and so do replicas for
    /// `node.replica_wait_s`.
    Cordon {
        /// Node name.
        node: String,
    },
    /// Resume scheduling instances on a node.
    Uncordon {
        /// Node name.
        node: String,
    },
}

#[derive(Debug, Serialize)]
struct ResourcesRow {
    cpus: u32,
    memory_mib: u64,
    disk_gib: u64,
}

/// Output row for a node, with the API's field names.
#[derive(Debug, Serialize)]
struct NodeRow {
    name: String,
    zone: String,
    capacity: ResourcesRow,
    reserved: ResourcesRow,
    standby: ResourcesRow,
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

impl From<Machine> for NodeRow {
    fn from(node: Machine) -> Self {
        Self {
            name: node.name,
            zone: node.zone,
            capacity: node.capacity.into(),
            reserved: node.reserved.into(),
            standby: node.standby.into(),
            instances: node.instances,
            accelerator: node.accelerator,
            accelerator_reason: node.accelerator_reason,
            is_cordoned: node.is_cordoned,
            is_dead: node.is_dead,
            reported_unix_ms: node.reported_unix_ms,
        }
    }
}

impl NodeRow {
    fn state(&self) -> &'static str {
        match (self.is_dead, self.is_cordoned) {
            (true, _) => "dead",
            (false, true) => "cordoned",
            (false, false) => "up",
        }
    }
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] =
        &["NODE", "ZONE", "STATE", "INSTANCES", "CPUS", "MEMORY", "DISK", "ACCELERATOR", "REASON"];

    fn cells(&self) -> Vec<String> {
        let reserved = &self.reserved;
        let capacity = &self.capacity;
        let format_usage = |used: u64, total: u64, unit: u64| {
            format!(
                "{} of {}",
                format_size(used.saturating_mul(unit)),
                format_size(total.saturating_mul(unit))
            )
        };
        let standby = &self.standby;
        let with_standby = |usage: String, amount: Option<String>| match amount {
            Some(amount) => format!("{usage}, {amount} for failover"),
            None => usage,
        };
        vec![
            self.name.clone(),
            self.zone.clone(),
            self.state().to_owned(),
            self.instances.to_string(),
            with_standby(
                format!("{} of {}", reserved.cpus, capacity.cpus),
                (standby.cpus > 0).then(|| standby.cpus.to_string()),
            ),
            with_standby(
                format_usage(reserved.memory_mib, capacity.memory_mib, MIB),
                (standby.memory_mib > 0).then(|| format_size(standby.memory_mib.saturating_mul(MIB))),
            ),
            format_usage(reserved.disk_gib, capacity.disk_gib, GIB),
            self.accelerator.clone(),
            self.accelerator_reason.clone(),
        ]
    }
}

/// Output row for one storage pool of one node.
#[derive(Debug, Serialize)]
struct PoolRow {
    node: String,
    name: String,
    path: String,
    capacity_gib: u64,
    reserved_gib: u64,
    /// Nodes report this only for named pools.
    free_gib: Option<u64>,
    problem: String,
}

impl Row for PoolRow {
    const COLUMNS: &'static [&'static str] = &["NODE", "POOL", "RESERVED", "FREE", "PATH", "STATE"];

    fn cells(&self) -> Vec<String> {
        let format_gib = |gib: u64| format_size(gib.saturating_mul(GIB));
        let state = if self.problem.is_empty() { "ready" } else { self.problem.trim_start_matches("is ") };
        vec![
            self.node.clone(),
            self.name.clone(),
            format!("{} of {}", format_gib(self.reserved_gib), format_gib(self.capacity_gib)),
            self.free_gib.map(format_gib).unwrap_or_default(),
            self.path.clone(),
            state.to_owned(),
        ]
    }
}

/// Returns a node's pools, starting with its data directory.
fn pool_rows(node: Machine) -> Vec<PoolRow> {
    let problem = |reported: String| if node.is_dead { "is on a dead node".to_owned() } else { reported };
    let mut rows = vec![PoolRow {
        node: node.name.clone(),
        name: "default".to_owned(),
        path: String::new(),
        capacity_gib: node.capacity.unwrap_or_default().disk_gib,
        reserved_gib: node.reserved.unwrap_or_default().disk_gib,
        free_gib: None,
        problem: problem(String::new()),
    }];
    for pool in node.pools {
        // The default pool is listed only for its problem.
        if pool.name == rows[0].name {
            rows[0].problem = problem(pool.problem);
            continue;
        }
        rows.push(PoolRow {
            node: node.name.clone(),
            name: pool.name,
            path: pool.path,
            capacity_gib: pool.capacity_gib,
            reserved_gib: pool.reserved_gib,
            free_gib: Some(pool.free_gib),
            problem: problem(pool.problem),
        });
    }
    rows
}

/// Runs a node subcommand.
pub(crate) async fn run(command: NodeCommand, session: &Session) -> Result<()> {
    let mut client = session.client.nodes();
    match command {
        NodeCommand::List => {
            let nodes = session.compute().nodes().await?;
            let rows: Vec<_> = nodes.into_iter().map(NodeRow::from).collect();
            Ok(session.output.rows(&rows)?)
        }
        NodeCommand::Compute(ComputeCommand::Pools) => {
            let nodes = session.compute().nodes().await?;
            let rows: Vec<_> = nodes.into_iter().flat_map(pool_rows).collect();
            Ok(session.output.rows(&rows)?)
        }
        NodeCommand::Compute(ComputeCommand::Top(options)) => usage::top_nodes(&options, session).await,
        NodeCommand::Compute(ComputeCommand::Usage { node, options }) => {
            usage::node_history(&node, &options, session).await
        }
        NodeCommand::Compute(ComputeCommand::Cordon { node }) => session.compute().cordon(&node, false).await,
        NodeCommand::Drain { node } => session.compute().drain(&node).await,
        NodeCommand::Compute(ComputeCommand::Uncordon { node }) => {
            session.compute().cordon(&node, true).await
        }
        NodeCommand::Remove { node } => {
            let request = session.request(RemoveMachineRequest { machine: node.clone() });
            check_response(client.remove_machine(request).await, || format!("node {node} was not removed"))?;
            for stranded in session.compute().detached_volumes(&node).await.unwrap_or_default() {
                remark(&format!(
                    "warning: the data of volume {} is still on {node}",
                    name_or_id(&stranded.name, &stranded.id)
                ));
            }
            Ok(report(&format!("removed {node}"))?)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_row_shows_usage_and_capacity() {
        let node = Machine {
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
        let row = NodeRow::from(node);
        assert_eq!(
            row.cells().join(" | "),
            "host-1 | a | cordoned | 2 | 3 of 8 | 2 GiB of 15 GiB | 20 GiB of 100 GiB | tcg | there is no /dev/kvm"
        );
        assert_eq!(serde_json::to_value(&row).unwrap()["capacity"]["memory_mib"], 15_360);
    }
}
