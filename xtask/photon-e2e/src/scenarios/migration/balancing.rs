//! Migrates a running FiberLB with the CLI, while clients send requests and pool members change.

use anyhow::Result;

use super::{
    super::{
        Run,
        balancing::{Clients, NAME, create, start_members},
        print_note,
    },
    operator,
};
use crate::cloud::Layout;

const SERVICE: &str = "fiberlb";

pub(in super::super) async fn load_balancers_move_from_chainfire_to_flaredb_under_load(
    run: Run,
) -> Result<()> {
    let layout = Layout { dns: false, balancers: 1, ..Layout::default() };
    let (cloud, _chainfire) = operator::start(&run.dir, layout).await?;
    let members = start_members(&run.dir, &["one", "two"]).await?;
    let mut clients = Clients::start(create(&cloud, &members)?);
    clients.wait_for_responses_from(&["one", "two"]).await?;
    let mut migrator = cloud.start_photon(&["migrate", "run", SERVICE], &run.dir.join("migrate.log"))?;
    let set_weight = |weight: &str| {
        let args = ["lb", "member", "update", NAME, &members[0].address, "--weight", weight];
        cloud.photon(&args).map(drop)
    };
    operator::wait_until_moved(&cloud, SERVICE, &mut migrator, || set_weight("2")).await?;
    cloud.photon(&["migrate", "complete", SERVICE])?;
    set_weight("3")?;
    clients.wait_for_responses_from(&["one", "two"]).await?;
    let responses = clients.stop().await?;
    print_note(&format!(
        "{responses} requests were answered while the load balancer's records moved; none failed"
    ));
    Ok(())
}
