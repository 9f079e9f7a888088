//! `photon vm move` and `photon vm node drain`: migrate instances to other nodes.

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use photon_runtime::output::remark;
use plasmavmc_proto::v1::{Instance, MoveInstanceRequest, MoveMode, Power, Volume};
use tonic::Status;

use super::{
    Session, check_response, instance, name_or_id,
    operation::{self, Wait},
    power::{ShutdownArgs, TargetArgs},
    transfer, volume,
};
use crate::outcome::report;

/// Arguments of `photon vm move`.
#[derive(Debug, Args)]
pub(super) struct Move {
    #[command(flatten)]
    shutdown: ShutdownArgs,
    /// Destination node, as shown by `photon vm node list`. Default: one with capacity. Naming the current
    /// node keeps the instance there.
    #[arg(default_value = "", hide_default_value = true)]
    node: String,
    /// Migration mode. Default: live if both nodes support it; restart otherwise, or with --now or
    /// --timeout.
    #[arg(long, value_enum, ignore_case = true)]
    mode: Option<Mode>,
    /// Cancel a migration in progress. The instance stays on its node.
    #[arg(long, conflicts_with_all = ["node", "mode"])]
    cancel: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Mode {
    /// Copy memory while the instance runs.
    Live = MoveMode::Live as isize,
    /// Pause the instance while copying memory.
    Paused = MoveMode::Paused as isize,
    /// Shut the instance down and boot it on the destination.
    Restart = MoveMode::Restart as isize,
}

/// Migrates an instance and waits for the migration to finish.
pub(super) async fn run(Move { shutdown, node, mode, cancel }: Move, session: &Session) -> Result<()> {
    let TargetArgs { instance: name_or_id, wait } = &shutdown.target;
    let request = MoveInstanceRequest {
        project: session.project(),
        instance: name_or_id.clone(),
        machine: if cancel { instance::find(name_or_id, session).await?.machine } else { node },
        mode: mode.map_or(0, |mode| mode as i32),
        patience_s: shutdown.shutdown_timeout_s(),
    };
    let migrated = migrate(request, wait, session).await?;
    instance::print(migrated, session).await
}

/// Moves all instances and detached volumes off a node, one at a time. Fails if any remain.
pub(super) async fn drain(node: &str, session: &Session) -> Result<()> {
    let mut remaining = Vec::new();
    for Instance { id, name, .. } in instance::list_all(&session.project, node, session).await? {
        let name = name_or_id(&name, &id);
        let request = MoveInstanceRequest { instance: id, ..Default::default() };
        match migrate(request, &Wait { no_wait: false }, session).await {
            Ok(moved) => {
                let destination = moved.map(|instance| instance.machine).unwrap_or_default();
                report(&format!("moved {name} to {destination}"))?;
            }
            Err(error) => {
                remark(&format!("{name} stays: {}", failure_reason(&error)));
                remaining.push(name);
            }
        }
    }
    for Volume { id, name, .. } in volume::list_detached_on(node, session).await? {
        let name = format!("volume {}", name_or_id(&name, &id));
        match transfer::move_volume(&id, String::new(), session).await {
            Ok(()) => report(&format!("moved {name}"))?,
            Err(error) => {
                remark(&format!("{name} stays: {}", failure_reason(&error)));
                remaining.push(name);
            }
        }
    }
    match remaining.as_slice() {
        [] => Ok(report(&format!("no instances are left at {node}"))?),
        remaining => bail!(
            "{} of its instances and volumes are still at node {node}: {}",
            remaining.len(),
            remaining.join(", ")
        ),
    }
}

fn failure_reason(error: &anyhow::Error) -> String {
    error
        .downcast_ref::<Status>()
        .map_or_else(|| error.root_cause().to_string(), |status| status.message().to_owned())
}

async fn migrate(request: MoveInstanceRequest, wait: &Wait, session: &Session) -> Result<Option<Instance>> {
    let name_or_id = request.instance.clone();
    let error_context = || format!("instance {name_or_id} was not moved");
    let response = session.client.instances().move_instance(session.request(request)).await;
    let pending = check_response(response, error_context)?;
    if let Some(instance) = pending
        .instance
        .as_ref()
        .filter(|instance| instance.move_mode() == MoveMode::Restart && instance.power() != Power::Off)
    {
        remark(&format!("{} is restarted on {}", instance.name, instance.destination));
    }
    operation::wait_until_done(pending, wait, session).await.with_context(error_context)
}
