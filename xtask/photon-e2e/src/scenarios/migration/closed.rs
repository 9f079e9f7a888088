//! ChainFire is closed and FlareDB not open yet. Nothing may end there: the service waits.

use anyhow::{Context as _, Result, ensure};
use chainfire_proto::etcdserverpb::PutRequest;
use flaredb_client::RdbClient;
use flaredb_proto::v1::BeginImportRequest;
use metadata_store::{
    Namespace, SERVICES,
    migrate::{Migration, Moment, Phase, Step},
};
use tokio::{runtime::Handle, task::block_in_place};

use super::{
    House,
    crash_point::MigratorAction,
    ended, fill,
    kills::{killed, verified},
    refusals::refused,
    service::Service,
    start, until,
};
use crate::scenarios::Run;

const RECORDS: usize = 200;
const WRITES: u64 = 200;

/// The migrator dies there. An operator takes the move back, or another migrator goes on with it.
pub(in super::super) async fn closed_move_ends_or_is_taken_back_whatever_chainfire_has_forgotten(
    run: Run,
) -> Result<()> {
    let (house, namespace) = (House::start(&run.folder, 1).await?, SERVICES[0]);
    let store = house.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(&house, namespace, run.seed).await?;
    let looking = house.migration(namespace).await?;
    closed(&house, &looking, namespace).await?;
    ensure!(looking.roll_back().await? == Phase::Copying, "the move was not taken back");
    service.run_on(WRITES).await.context("after the move was taken back")?;
    closed(&house, &looking, namespace).await?;
    let mut migrator = start(house.migration(namespace).await?);
    until(&looking, Phase::Moved, &mut migrator).await?;
    verified(&looking).await?;
    service.run_on(WRITES).await.context("after the move")?;
    looking.roll_back().await?;
    ended(&mut migrator).await?;
    service.end().await.map(drop)
}

/// Leaves a move there, with a ChainFire that has forgotten how it came to that.
async fn closed(house: &House, looking: &Migration, namespace: Namespace) -> Result<()> {
    killed(house, MigratorAction::Run, namespace, (Step::Close, Moment::After)).await?;
    let phase = looking.phase().await?;
    ensure!(phase == Phase::Closed, "the move is {phase}");
    let client = house.keys.client().await?;
    client.put(PutRequest { key: "/somebody/else".into(), ..PutRequest::default() }).await?;
    Ok(client.compact(client.revision().await?).await.map(drop)?)
}

/// FlareDB refuses to be opened, and that does not pass.
pub(in super::super) async fn move_that_fails_when_chainfire_is_closed_lets_the_service_go_on(
    run: Run,
) -> Result<()> {
    let (house, namespace) = (House::start(&run.folder, 1).await?, SERVICES[0]);
    let store = house.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(&house, namespace, run.seed).await?;
    let (database, runtime) = (house.cloud.rdb().await?, Handle::current());
    let failing = house.migration(namespace).await?.observed(move |step, moment| {
        if (step, moment) == (Step::Open, Moment::Before)
            && let Err(error) = block_in_place(|| runtime.block_on(fence(&database, namespace)))
        {
            tracing::error!("nothing is in the way of the move: {error:#}");
        }
    });
    refused(failing.run().await, "another migrator now owns")?;
    let phase = failing.phase().await?;
    ensure!(phase == Phase::Copying, "the move is {phase}");
    service.run_on(WRITES).await.context("after the move had failed")?;
    service.end().await.map(drop)
}

/// Has FlareDB take whoever moves the records for one that has lost the lock.
async fn fence(database: &RdbClient, namespace: Namespace) -> Result<()> {
    let known = database.namespaces().describe(namespace.name).await?;
    let moving = known.r#move.context("nothing is being moved")?;
    let request = BeginImportRequest {
        namespace: known.name,
        key_prefix: known.key_prefix,
        epoch: moving.epoch + 1,
        endpoints: moving.endpoints,
        revision: known.revision,
        anew: false,
        opened_at: moving.opened_at,
    };
    database.moves().begin_import(request).await?;
    Ok(())
}
