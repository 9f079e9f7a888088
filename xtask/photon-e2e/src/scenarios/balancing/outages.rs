//! Kills the database and the control API under load. The node keeps serving its last known configuration,
//! even after a restart.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};

use super::{Clients, NAME, Run, clients::request_member_name, create, print_note, start_members};
use crate::{
    cloud::{Cloud, Layout},
    s3::Connection,
    wait::wait_for,
};

/// Process indexes in the cloud.
const DATABASE: usize = 0;
const API: usize = 1;
const NODE: usize = 2;
/// A starting node waits briefly for the database before it uses its checkpoint.
const SERVE_TIMEOUT: Duration = Duration::from_secs(15);
/// The time allowed for the CLI to reflect a node's state.
const CLI_TIMEOUT: Duration = Duration::from_secs(15);
/// The node name of the process at [`NODE`].
const NODE_NAME: &str = "node-2";

/// One FiberLB process serves only the API, and the other carries the traffic.
pub(in crate::scenarios) async fn load_is_balanced_while_the_database_and_the_api_restart(
    run: Run,
) -> Result<()> {
    let layout = Layout { dns: false, balancers: 2, ..Layout::default() };
    let mut cloud = Cloud::prepare(&run.dir, layout)?;
    cloud.make_balancer_api_only(0)?;
    for process in [DATABASE, API, NODE] {
        cloud.start_node(process)?;
    }
    cloud.ready().await?;
    let members = start_members(&run.dir, &["one", "two"]).await?;
    let port = create(&cloud, &members)?;
    let mut clients = Clients::start(port);
    clients.wait_for_responses_from(&["one", "two"]).await?;
    cloud.kill_9(DATABASE)?;
    clients.wait_for_responses_from(&["one", "two"]).await?;
    cloud.kill_9(API)?;
    clients.wait_for_responses_from(&["one", "two"]).await?;
    cloud.start_node(DATABASE)?;
    cloud.restart(API).await?;
    clients.wait_for_responses_from(&["one", "two"]).await?;
    cloud.photon(&["lb", "member", "remove", NAME, &members[1].address])?;
    let response_count = clients.stop().await?;

    cloud.stop_node(NODE)?;
    cloud.kill_9(DATABASE)?;
    cloud.start_node(NODE)?;
    let probe = async || {
        let mut connection = Connection::open(&format!("127.0.0.1:{port}")).await.ok()?;
        request_member_name(&mut connection).await.ok()
    };
    let result = wait_for("an answer without the database", SERVE_TIMEOUT, probe).await;
    let (name, _) = result.context("after the node restarted")?;
    ensure!(name == "one", "{name} was removed before the restart, and has answered");
    cloud.restart(DATABASE).await?;
    check_wait_for_dead_node(&mut cloud, &run, &members[0].address).await?;
    print_note(&format!(
        "{response_count} requests were answered while the database and the API were killed; none failed"
    ));
    Ok(())
}

/// Checks that a command names the dead node that it is waiting for, and succeeds once that node is removed.
async fn check_wait_for_dead_node(cloud: &mut Cloud, run: &Run, member: &str) -> Result<()> {
    // Ensures that the API has a fresh status report from the node.
    cloud.photon(&["lb", "member", "update", NAME, member, "--weight", "3"])?;
    let is_listed = async || {
        let nodes = cloud.photon(&["lb", "machine", "list"]).ok()?;
        nodes.contains(NODE_NAME).then_some(())
    };
    wait_for("the node to be listed", CLI_TIMEOUT, is_listed).await?;
    cloud.kill_9(NODE)?;
    let log = run.dir.join("waiting.log");
    let mut command = cloud.start_photon(&["lb", "member", "update", NAME, member, "--weight", "2"], &log)?;
    let reports_waiting = async || {
        let output = fs::read_to_string(&log).ok()?;
        output.contains(&format!("waiting for {NODE_NAME}")).then_some(())
    };
    wait_for("the command to name the pending node", CLI_TIMEOUT, reports_waiting).await?;
    cloud.photon(&["lb", "machine", "remove", NODE_NAME])?;
    let has_exited = async || command.ended().ok().flatten();
    let status = wait_for("the command to exit after the node's removal", CLI_TIMEOUT, has_exited).await?;
    ensure!(status.success(), "the command exited with {status}: {}", command.log_tail());
    Ok(())
}
