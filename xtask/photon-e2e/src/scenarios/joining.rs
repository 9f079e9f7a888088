//! Nodes join, stay in and leave a cloud. Each node is a network namespace with its own directory and mounts.

mod certificates;
mod node;
mod replacement;

use std::{net::TcpListener, path::PathBuf};

use anyhow::{Result, ensure};

use self::node::{NodeRole, Nodes};
pub(super) use self::{certificates::*, replacement::*};
use super::Run;
use crate::isolated::Isolated;

/// One `photon up` and two `photon up --join` form a cloud of three voters. A rejected node gets the reason,
/// and no credentials.
pub(super) async fn nodes_join_with_one_command(run: Run) -> Result<()> {
    Isolated::start(move || join_all(run.dir)).outcome().await
}

async fn join_all(dir: PathBuf) -> Result<()> {
    let mut nodes = Nodes::new(&dir, 3, None)?;
    nodes.bootstrap().await?;
    let token = nodes[0].create_join_token(NodeRole::Voter)?;
    nodes[1].up(&["--join", &token, "--name", "m2"]).await?;

    let third = &nodes[2];
    third.expect_join_rejected(&[&token, "--name", "m3"], "the join token was used")?;
    third.expect_join_rejected(&[&token[..60], "--name", "m3"], "it is not a join token")?;
    let token = nodes[0].create_join_token(NodeRole::Voter)?;
    third.expect_join_rejected(&[&token, "--name", "m1"], "there is a node \"m1\" already")?;
    let busy_address = format!("{}:7001", third.address);
    let listener = third.namespace.run_inside(|| TcpListener::bind(&busy_address))?;
    third
        .expect_join_rejected(&[&token, "--name", "m3"], &format!("{busy_address} is in use on this node"))?;
    drop(listener);

    // The rejected attempts must not have consumed the token.
    nodes[2].up(&["--join", &token, "--name", "m3"]).await?;
    nodes[0].wait_until_ready(3, 3).await?;
    let voters = nodes[0].voters()?;
    ensure!(voters == ["m1", "m2", "m3"], "unexpected voters: {voters:?}");
    nodes.shut_down().await
}
