//! Failures after ChainFire is closed and before FlareDB is opened. The service is blocked in this phase, so
//! a migration must never get stuck in it.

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
    Clusters,
    crash_point::MigratorAction,
    fill, join_migrator,
    kills::{run_until_crash, verify_copy},
    refusals::expect_error,
    service::Service,
    spawn_migrator, wait_for_phase,
};
use crate::scenarios::Run;

const RECORDS: usize = 200;
const WRITES: u64 = 200;

/// The migrator dies in the closed phase. Both a rollback and a new migrator must be able to leave it.
pub(in super::super) async fn closed_migration_resumes_or_rolls_back_after_compaction(
    run: Run,
) -> Result<()> {
    let clusters = Clusters::start(&run.dir, 1).await?;
    let namespace = SERVICES[0];
    let store = clusters.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(&clusters, namespace, run.seed).await?;
    let migration = clusters.migration(namespace).await?;
    close_and_compact(&clusters, &migration, namespace).await?;
    ensure!(migration.roll_back().await? == Phase::Copying, "the migration was not rolled back");
    service.wait_for_writes(WRITES).await.context("after the rollback")?;
    close_and_compact(&clusters, &migration, namespace).await?;
    let mut migrator = spawn_migrator(clusters.migration(namespace).await?);
    wait_for_phase(&migration, Phase::Moved, &mut migrator).await?;
    verify_copy(&migration).await?;
    service.wait_for_writes(WRITES).await.context("after the move")?;
    migration.roll_back().await?;
    join_migrator(&mut migrator).await?;
    service.finish().await.map(drop)
}

/// Kills a migrator in the closed phase, then compacts ChainFire's history.
async fn close_and_compact(clusters: &Clusters, migration: &Migration, namespace: Namespace) -> Result<()> {
    run_until_crash(clusters, MigratorAction::Run, namespace, (Step::Close, Moment::After)).await?;
    let phase = migration.phase().await?;
    ensure!(phase == Phase::Closed, "the move is {phase}");
    let client = clusters.chainfire.client().await?;
    client.put(PutRequest { key: "/somebody/else".into(), ..PutRequest::default() }).await?;
    Ok(client.compact(client.revision().await?).await.map(drop)?)
}

/// FlareDB permanently rejects the open step, so the migrator must reopen ChainFire.
pub(in super::super) async fn failed_cutover_reopens_chainfire(run: Run) -> Result<()> {
    let clusters = Clusters::start(&run.dir, 1).await?;
    let namespace = SERVICES[0];
    let store = clusters.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(&clusters, namespace, run.seed).await?;
    let database = clusters.cloud.rdb().await?;
    let runtime = Handle::current();
    let migration = clusters.migration(namespace).await?.observed(move |step, moment| {
        if (step, moment) == (Step::Open, Moment::Before)
            && let Err(error) = block_in_place(|| runtime.block_on(fence(&database, namespace)))
        {
            tracing::error!("cannot fence the migrator: {error:#}");
        }
    });
    expect_error(migration.run().await, "another migrator now owns")?;
    let phase = migration.phase().await?;
    ensure!(phase == Phase::Copying, "the move is {phase}");
    service.wait_for_writes(WRITES).await.context("after the move had failed")?;
    service.finish().await.map(drop)
}

/// Raises the migration epoch in FlareDB, so that the current migrator appears to have lost its lock.
async fn fence(database: &RdbClient, namespace: Namespace) -> Result<()> {
    let info = database.namespaces().describe(namespace.name).await?;
    let state = info.r#move.context("no migration is in progress")?;
    let request = BeginImportRequest {
        namespace: info.name,
        key_prefix: info.key_prefix,
        epoch: state.epoch + 1,
        endpoints: state.endpoints,
        revision: info.revision,
        anew: false,
        opened_at: state.opened_at,
    };
    database.moves().begin_import(request).await?;
    Ok(())
}
