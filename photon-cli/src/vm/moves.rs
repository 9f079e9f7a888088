//! `photon vm move` and `photon vm machine drain`: instances that go to other machines.

use anyhow::{Context as _, Result, bail};
use clap::Args;
use photon_runtime::output::remark;
use plasmavmc_proto::v1::{Instance, MoveInstanceRequest};

use super::{
    Session, answer, called, instance,
    operation::{self, Wait},
    power::{Which, WhichEnds},
};
use crate::outcome::report;

/// Which instance goes where.
#[derive(Debug, Args)]
pub(super) struct Move {
    #[command(flatten)]
    ends: WhichEnds,
    /// The machine that it goes to, as `photon vm machine list` shows it. Default: one that has room. Its own machine: it stays after all.
    #[arg(default_value = "", hide_default_value = true)]
    machine: String,
}

/// Moves an instance, and waits until it is there.
///
/// # Errors
/// The call's status, or why it does not get there, under a sentence that says so.
pub(super) async fn run(Move { ends, machine }: Move, session: &Session) -> Result<()> {
    let Which { instance: named, wait } = &ends.which;
    let request = MoveInstanceRequest {
        project: session.project(),
        instance: named.clone(),
        machine,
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
                remark(&format!("{name} stays: {error:#}"));
                left.push(name);
            }
        }
    }
    match left.as_slice() {
        [] => Ok(report(&format!("no instances are left at {machine}"))?),
        left => bail!("{} of its instances are still at machine {machine}: {}", left.len(), left.join(", ")),
    }
}

async fn go(request: MoveInstanceRequest, wait: &Wait, session: &Session) -> Result<Option<Instance>> {
    let named = request.instance.clone();
    let failed = || format!("instance {named} is not moved");
    let begun = session.client.instances().move_instance(session.request(request)).await;
    operation::until_done(answer(begun, failed)?, wait, session).await.with_context(failed)
}
