//! Kills the migrator before and after each of its steps, while a service writes. A new migrator must reach
//! the same result as an uninterrupted one.

use std::{iter::repeat, os::unix::process::ExitStatusExt as _, time::Duration};

use anyhow::{Context as _, Result, ensure};
use chainfire_proto::etcdserverpb::RangeRequest;
use metadata_store::{
    Namespace, SERVICES,
    migrate::{Migration, Moment, Phase, Step},
};
use nix::sys::signal::Signal;

use super::{
    Clusters,
    crash_point::{self, MigratorAction},
    ensure_only_gate_remains, fill,
    service::Service,
    spawn_migrator, wait_for_phase,
};
use crate::{
    scenarios::{Run, print_note},
    wait::Timeout,
};

/// More than a page.
const RECORDS: usize = 500;
const KILL_TIMEOUT: Duration = Duration::from_secs(20);
const MIGRATION_STEPS: [Step; 9] = [
    Step::Lock,
    Step::Begin,
    Step::CopyPage,
    Step::EndCopy,
    Step::Follow,
    Step::Compare,
    Step::Close,
    Step::CompareLast,
    Step::Open,
];
const ROLLBACK_STEPS: [Step; 5] = [Step::Leave, Step::BringBack, Step::Compare, Step::Reopen, Step::Unlock];
const COMPLETION_STEPS: [Step; 2] = [Step::EndWayBack, Step::Clear];

/// The point at which a migrator is killed.
pub(super) type CrashPoint = (Step, Moment);

/// Pairs each migration crash point with a rollback crash point, until the latter run out.
pub(super) fn crash_point_pairs() -> impl Iterator<Item = (CrashPoint, Option<CrashPoint>)> {
    crash_points(&MIGRATION_STEPS).zip(crash_points(&ROLLBACK_STEPS).map(Some).chain(repeat(None)))
}

fn crash_points(steps: &'static [Step]) -> impl Iterator<Item = CrashPoint> + Clone {
    steps.iter().flat_map(|step| [(*step, Moment::Before), (*step, Moment::After)])
}

/// Fails if any crash point is not reached.
pub(in super::super) async fn migration_resumes_after_kill_at_every_step(run: Run) -> Result<()> {
    let clusters = Clusters::start(&run.dir, 1).await?;
    let [first, others @ ..] = SERVICES;
    let mut kills = 0;
    let store = clusters.store(first).await?;
    fill(store.as_ref(), first, RECORDS, 40).await?;
    let service = Service::start(&clusters, first, run.seed).await?;
    for (forward, rollback) in crash_point_pairs() {
        migrate_and_roll_back(&clusters, first, forward, rollback).await?;
        kills += 1 + usize::from(rollback.is_some());
    }
    let writes = service.finish().await?.writes;
    for (namespace, point) in others.into_iter().zip(crash_points(&COMPLETION_STEPS)) {
        complete_with_crash(&clusters, namespace, point)
            .await
            .with_context(|| format!("killed at {point:?}"))?;
        kills += 1;
    }
    print_note(&format!(
        "{kills} migrators were killed; none of {writes} writes was lost, and all root hashes matched"
    ));
    Ok(())
}

/// Migrates to FlareDB and rolls back, killing and replacing the migrator at each crash point. Verifies in
/// between that both clusters match.
pub(super) async fn migrate_and_roll_back(
    clusters: &Clusters,
    namespace: Namespace,
    forward: CrashPoint,
    rollback: Option<CrashPoint>,
) -> Result<()> {
    migrate_with_crash(clusters, namespace, forward)
        .await
        .with_context(|| format!("migration, killed at {forward:?}"))?;
    roll_back_with_crash(clusters, namespace, rollback)
        .await
        .with_context(|| format!("rollback, killed at {rollback:?}"))
}

async fn migrate_with_crash(clusters: &Clusters, namespace: Namespace, point: CrashPoint) -> Result<()> {
    run_until_crash(clusters, MigratorAction::Run, namespace, point).await?;
    let migration = clusters.migration(namespace).await?;
    wait_for_phase(&migration, Phase::Moved, &mut spawn_migrator(clusters.migration(namespace).await?))
        .await?;
    unlock(clusters, namespace).await?;
    verify_copy(&migration).await
}

/// Checks that both clusters have the same records, except for changes that are not replicated back yet.
pub(super) async fn verify_copy(migration: &Migration) -> Result<()> {
    let comparison = migration.verify().await?;
    comparison.check()?;
    ensure!(comparison.source.root() == comparison.target.root(), "{comparison:?}");
    Ok(())
}

async fn roll_back_with_crash(
    clusters: &Clusters,
    namespace: Namespace,
    point: Option<CrashPoint>,
) -> Result<()> {
    if let Some(point) = point {
        run_until_crash(clusters, MigratorAction::RollBack, namespace, point).await?;
    }
    let migration = clusters.migration(namespace).await?;
    if migration.phase().await? != Phase::Untouched {
        migration.roll_back().await?;
    }
    Ok(())
}

async fn complete_with_crash(clusters: &Clusters, namespace: Namespace, point: CrashPoint) -> Result<()> {
    fill(clusters.store(namespace).await?.as_ref(), namespace, RECORDS, 40).await?;
    let migration = clusters.migration(namespace).await?;
    wait_for_phase(&migration, Phase::Moved, &mut spawn_migrator(clusters.migration(namespace).await?))
        .await?;
    unlock(clusters, namespace).await?;
    run_until_crash(clusters, MigratorAction::Complete, namespace, point).await?;
    ensure!(migration.complete().await? == Phase::Completed, "the move was not completed");
    let records = migration.status().await?.target_records;
    ensure!(records == u64::try_from(RECORDS)?, "{records} records are left of {RECORDS}");
    ensure_only_gate_remains(&clusters.chainfire.client().await?, namespace).await
}

/// Runs a migrator until it dies at `point`, then releases its lock.
pub(super) async fn run_until_crash(
    clusters: &Clusters,
    action: MigratorAction,
    namespace: Namespace,
    point: CrashPoint,
) -> Result<()> {
    let mut victim = crash_point::start(clusters, action, namespace.name, point)?;
    let timeout = Timeout::new("the migrator to exit", KILL_TIMEOUT);
    let status = loop {
        if let Some(status) = victim.ended()? {
            break status;
        }
        timeout.tick().await?;
    };
    let is_killed = status.signal() == Some(Signal::SIGKILL as i32);
    ensure!(is_killed, "the migrator exited with {status}: {}", victim.log_tail());
    unlock(clusters, namespace).await
}

/// Revokes a dead migrator's lock instead of waiting for its lease to expire.
pub(super) async fn unlock(clusters: &Clusters, namespace: Namespace) -> Result<()> {
    let client = clusters.chainfire.client().await?;
    let key = format!("/metadata-moves/{}/lock", namespace.name).into();
    let lock = client.range(RangeRequest { key, ..RangeRequest::default() }).await?.kvs.pop();
    if let Some(lock) = lock {
        client.revoke(lock.lease).await?;
    }
    Ok(())
}
