//! `photon node maintenance`: readies a node to be switched off for a while. Its objects and its vote stay.

use anyhow::{Result, ensure};

use super::{Meant, voters};
use crate::{
    connect::PlasmaVmc,
    context::Context,
    failure::Misuse,
    outcome::report,
    output::Output,
    vm::{
        Session,
        machine::{self, MachineVerb},
    },
};

pub(super) fn session(context: &Context, timeout_s: u64) -> Result<Session> {
    Ok(Session { client: PlasmaVmc::of(context, timeout_s)?, project: String::new(), output: Output::Table })
}

pub(super) async fn run(meant: &Meant<'_>, cancel: bool) -> Result<()> {
    let name = &meant.machine.name;
    if meant.machine.voter && !cancel {
        let (others, away) = voters::others(meant).await;
        let fix = if away.is_empty() {
            "join more voters".to_owned()
        } else {
            format!("start {}", away.join(" and "))
        };
        ensure!(
            2 * (others - away.len()) > others + 1,
            Misuse(format!("without {name}, the cloud has no quorum; first {fix}"))
        );
    }
    move_instances(meant, cancel).await?;
    Ok(match cancel {
        true => report(&format!("{name} is used again")),
        false => report(&format!(
            "{name} can be switched off; afterwards: photon node maintenance {name} --cancel"
        )),
    }?)
}

/// Cordons a node and moves its instances away, or uncordons it.
pub(super) async fn move_instances(meant: &Meant<'_>, cancel: bool) -> Result<()> {
    let (session, machine) = (session(meant.context, meant.timeout_s)?, meant.machine.name.clone());
    if machine::all(&session).await?.iter().all(|known| known.name != machine) {
        return Ok(());
    }
    machine::run(
        if cancel { MachineVerb::Uncordon { machine } } else { MachineVerb::Drain { machine } },
        &session,
    )
    .await
}
