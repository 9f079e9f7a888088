//! `photon vm move` and `photon vm machine drain`: instances that go to other machines.

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use photon_runtime::output::remark;
use plasmavmc_proto::v1::{Instance, MoveInstanceRequest, MoveMode, Power, Volume};
use tonic::Status;

use super::{
    Session, answer, called, instance,
    operation::{self, Wait},
    power::{Which, WhichEnds},
    transfer, volume,
};
use crate::outcome::report;

/// Which instance goes where.
#[derive(Debug, Args)]
pub(super) struct Move {
    #[command(flatten)]
    ends: WhichEnds,
    /// Destination node, as shown by `photon vm machine list`. Default: one with capacity. Naming the current node keeps the instance
    /// there.
    #[arg(default_value = "", hide_default_value = true)]
    machine: String,
    /// Migration mode. Default: live if both nodes support it; restart otherwise, or with --now or --patience.
    #[arg(long, value_enum, ignore_case = true)]
    mode: Option<Mode>,
    /// Cancel a migration in progress. The instance stays on its node.
    #[arg(long, conflicts_with_all = ["machine", "mode"])]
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

/// Moves an instance, and waits until it is there.
///
/// # Errors
/// The call's status, or why it does not get there, under a sentence that says so.
pub(super) async fn run(Move { ends, machine, mode, cancel }: Move, session: &Session) -> Result<()> {
    let Which { instance: named, wait } = &ends.which;
    let request = MoveInstanceRequest {
        project: session.project(),
        instance: named.clone(),
        machine: if cancel { instance::find(named, session).await?.machine } else { machine },
        mode: mode.map_or(0, |mode| mode as i32),
        patience_s: ends.patience_s(),
    };
    instance::print(go(request, wait, session).await?, session).await
}

/// Has all instances leave a machine, one after the other, and no new ones come.
///
/// # Errors
/// Those of the call, and when some are still there.
pub(super) async fn drain(machine: &str, session: &Session) -> Result<()> {
    let mut left = Vec::new();
    for Instance { id, name, .. } in instance::all_of(&session.project, machine, session).await? {
        let (name, request) =
            (called(&name, &id), MoveInstanceRequest { instance: id, ..Default::default() });
        match go(request, &Wait { no_wait: false }, session).await {
            Ok(moved) => {
                let machine = moved.map(|instance| instance.machine).unwrap_or_default();
                report(&format!("moved {name} to {machine}"))?;
            }
            Err(error) => {
                remark(&format!("{name} stays: {}", reason(&error)));
                left.push(name);
            }
        }
    }
    for Volume { id, name, .. } in volume::detached_at(machine, session).await? {
        let name = format!("volume {}", called(&name, &id));
        match transfer::move_volume(&id, String::new(), session).await {
            Ok(()) => report(&format!("moved {name}"))?,
            Err(error) => {
                remark(&format!("{name} stays: {}", reason(&error)));
                left.push(name);
            }
        }
    }
    match left.as_slice() {
        [] => Ok(report(&format!("no instances are left at {machine}"))?),
        left => bail!(
            "{} of its instances and volumes are still at node {machine}: {}",
            left.len(),
            left.join(", ")
        ),
    }
}

fn reason(error: &anyhow::Error) -> String {
    error
        .downcast_ref::<Status>()
        .map_or_else(|| error.root_cause().to_string(), |status| status.message().to_owned())
}

async fn go(request: MoveInstanceRequest, wait: &Wait, session: &Session) -> Result<Option<Instance>> {
    let named = request.instance.clone();
    let failed = || format!("instance {named} is not moved");
    let begun = session.client.instances().move_instance(session.request(request)).await;
    let begun = answer(begun, failed)?;
    if let Some(instance) =
        begun.instance.as_ref().filter(|it| it.move_mode() == MoveMode::Restart && it.power() != Power::Off)
    {
        remark(&format!("{} is restarted on {}", instance.name, instance.destination));
    }
    operation::until_done(begun, wait, session).await.with_context(failed)
}
