//! Migrates a running PrismNET with the CLI, while guests exchange traffic and their network changes.

use std::path::PathBuf;

use anyhow::Result;

use super::{
    super::{
        Run,
        networks::testbed::{Guest, NetIdentity, Traffic, mount_private_bpffs, wait_for_net_nodes},
        print_note,
    },
    operator,
};
use crate::{cloud::Layout, faults::network::Network, isolated::Isolated};

const SERVICE: &str = "prismnet";
const PROJECT: &str = "default";

/// Runs on a single node, which is this thread's network namespace.
pub(in super::super) async fn networks_move_from_chainfire_to_flaredb_under_load(run: Run) -> Result<()> {
    Isolated::start(move || move_records(run.dir)).outcome().await
}

async fn move_records(dir: PathBuf) -> Result<()> {
    mount_private_bpffs()?;
    let mut network = Network::new(0)?;
    let layout = Layout { dns: false, nets: 1, has_node_agents: true, ..Layout::default() };
    let (cloud, _chainfire) = operator::start(&dir, layout).await?;
    wait_for_net_nodes(&cloud, 1).await?;
    cloud.photon(&["net", "create", "net-1", "--subnet", "10.0.1.0/24,fd00:1::/64"])?;
    let mut guest =
        |number| Guest::plug_in(&cloud, &mut network, (PROJECT, 0), NetIdentity::new(1, number), "");
    let client = guest(10)?;
    let server = guest(11)?;
    let mut traffic = Traffic::start(&client, &server).await?;

    let mut migrator = cloud.start_photon(&["migrate", "run", SERVICE], &dir.join("migrate.log"))?;
    let port = client.identity.port_name();
    let set_description =
        |text: &str| cloud.photon(&["net", "port", "update", &port, "--description", text]).map(drop);
    operator::wait_until_moved(&cloud, SERVICE, &mut migrator, || set_description("moving")).await?;
    traffic.ensure_no_loss().await?;
    cloud.photon(&["migrate", "complete", SERVICE])?;
    set_description("moved")?;
    let new_guest = guest(12)?;
    new_guest.connect(server.socket_addr(false, Traffic::PORT)).await?;
    print_note(&format!("while the networks' records moved, {}", traffic.finish().await?));
    Ok(())
}
