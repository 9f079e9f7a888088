//! Machines join a cloud by one command each, stay in it, and leave it. Here they are network namespaces, each with a folder and mounts of its own.

mod certificates;
mod machine;
mod replacement;

use std::{net::TcpListener, path::PathBuf};

use anyhow::{Result, ensure};

use self::machine::{Machines, Part};
pub(super) use self::{certificates::*, replacement::*};
use super::Run;
use crate::isolated::Isolated;

/// One `up` and two `--join` make three machines that all hold the data. Who must not join is told why, and has nothing of the cloud.
pub(super) async fn machines_join_by_one_command(run: Run) -> Result<()> {
    Isolated::start(move || join_all(run.folder)).outcome().await
}

async fn join_all(folder: PathBuf) -> Result<()> {
    let mut machines = Machines::new(&folder, 3, None)?;
    machines.begin().await?;
    let token = machines[0].token(Part::Voter)?;
    machines[1].up(&["--join", &token, "--name", "m2"]).await?;

    let third = &machines[2];
    third.is_refused(&[&token, "--name", "m3"], "the join token was used")?;
    third.is_refused(&[&token[..60], "--name", "m3"], "it is not a join token")?;
    let token = machines[0].token(Part::Voter)?;
    third.is_refused(&[&token, "--name", "m1"], "there is a node \"m1\" already")?;
    let taken = format!("{}:7001", third.address);
    let listener = third.namespace.visit(|| TcpListener::bind(&taken))?;
    third.is_refused(&[&token, "--name", "m3"], &format!("{taken} is in use on this node"))?;
    drop(listener);

    // Nobody who was refused has used the token.
    machines[2].up(&["--join", &token, "--name", "m3"]).await?;
    machines[0].until_ready(3, 3).await?;
    let voters = machines[0].voters()?;
    ensure!(voters == ["m1", "m2", "m3"], "{voters:?} hold the data");
    machines.end().await
}
