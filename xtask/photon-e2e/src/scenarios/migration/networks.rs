//! PrismNET itself moves, by the operator's commands: its guests talk, and their network changes, all the while.

use std::path::PathBuf;

use anyhow::Result;

use super::{
    super::{
        Run,
        networks::testbed::{Guest, Station, Traffic, keep_programs, until_known},
        say,
    },
    operator,
};
use crate::{cloud::Layout, faults::network::Network, isolated::Isolated};

const SERVICE: &str = "prismnet";
const PROJECT: &str = "default";

/// Its records begin in ChainFire, and end in FlareDB. Everything is on one machine, which is this thread's network namespace.
pub(in super::super) async fn networks_move_from_chainfire_to_flaredb_under_load(run: Run) -> Result<()> {
    Isolated::start(move || move_records(run.folder)).outcome().await
}

async fn move_records(folder: PathBuf) -> Result<()> {
    keep_programs()?;
    let mut network = Network::new(0)?;
    let layout = Layout { dns: false, nets: 1, net_machines: true, ..Layout::default() };
    let (cloud, _keys) = operator::start(&folder, layout).await?;
    until_known(&cloud, 1).await?;
    cloud.photon(&["net", "create", "net-1", "--subnet", "10.0.1.0/24,fd00:1::/64"])?;
    let mut guest = |number| Guest::plug_in(&cloud, &mut network, (PROJECT, 0), Station::new(1, number), "");
    let (one, other) = (guest(10)?, guest(11)?);
    let mut traffic = Traffic::start(&one, &other).await?;

    let mut migrator = cloud.start_photon(&["migrate", "run", SERVICE], &folder.join("migrate.log"))?;
    let port = one.station.port();
    let change =
        |text: &str| cloud.photon(&["net", "port", "update", &port, "--description", text]).map(drop);
    operator::until_moved(&cloud, SERVICE, &mut migrator, || change("moving")).await?;
    traffic.goes_on().await?;
    cloud.photon(&["migrate", "complete", SERVICE])?;
    change("moved")?;
    let late = guest(12)?;
    late.connect(other.at(false, Traffic::PORT)).await?;
    say(&format!("while the networks' records moved, {}", traffic.end().await?));
    Ok(())
}
