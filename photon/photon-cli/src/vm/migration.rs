//! `photon vm move`: migrates an instance to another node.

use anyhow::Result;
use clap::{Args, ValueEnum};
use plasmavmc_proto::v1::{MoveInstanceRequest, MoveMode};

use super::{
    Session, instance,
    power::{ShutdownArgs, TargetArgs},
};

/// Arguments of `photon vm move`.
#[derive(Debug, Args)]
pub(super) struct Move {
    #[command(flatten)]
    shutdown: ShutdownArgs,
    /// Destination node, as shown by `photon node list --service vm`. Default: one with capacity. Naming the current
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
    session.announce("Instances/MoveInstance", &request).await;
    let migrated = session.compute().move_instance(request, !wait.no_wait).await?;
    instance::print(migrated, session).await
}
