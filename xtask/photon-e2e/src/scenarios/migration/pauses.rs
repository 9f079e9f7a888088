//! Pauses a migration, and meanwhile compacts the source history that it has yet to replay.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use metadata_store::{
    Namespace, SERVICES,
    migrate::{Migration, Moment, Phase, Step},
};

use super::{
    Clusters,
    crash_point::MigratorAction,
    fill, join_migrator,
    kills::{run_until_crash, verify_copy},
    refusals::expect_error,
    service::Service,
    spawn_migrator, wait_for_phase,
};
use crate::{scenarios::Run, wait::Timeout};

/// Fills [`PAGES`] pages, of which at most one remains to be copied when the migrator is killed.
const RECORDS: usize = 150;
const PAGES: usize = 2;
const WRITES: u64 = 200;
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// A paused migrator waits and reports its status. When it resumes, the revision that it copied has been
/// compacted, so it must copy again.
pub(in super::super) async fn paused_migration_resumes_after_compaction(run: Run) -> Result<()> {
    let clusters = Clusters::start(&run.dir, 1).await?;
    let namespace = SERVICES[0];
    let store = clusters.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(&clusters, namespace, run.seed).await?;
    for step in [Step::CopyPage, Step::EndCopy, Step::Compare] {
        pause_compact_and_resume(&clusters, namespace, step, &mut service)
            .await
            .with_context(|| format!("after {step:?}"))?;
    }
    service.finish().await.map(drop)
}

async fn pause_compact_and_resume(
    clusters: &Clusters,
    namespace: Namespace,
    step: Step,
    service: &mut Service,
) -> Result<()> {
    run_until_crash(clusters, MigratorAction::Run, namespace, (step, Moment::After)).await?;
    let control = clusters.migration(namespace).await?;
    control.pause().await?;
    let pages = Arc::new(AtomicUsize::new(0));
    let page_counter = Arc::clone(&pages);
    let migration = clusters.migration(namespace).await?.observed(move |step, moment| {
        page_counter
            .fetch_add(usize::from((step, moment) == (Step::CopyPage, Moment::After)), Ordering::SeqCst);
    });
    let mut migrator = spawn_migrator(migration);
    wait_for_report(&control).await?;
    service.wait_for_writes(WRITES).await?;
    let status = control.status().await?;
    ensure!(status.paused && status.phase == Phase::Copying, "{status:?}");
    let client = clusters.chainfire.client().await?;
    client.compact(client.revision().await?).await?;
    pages.store(0, Ordering::SeqCst);
    control.resume().await?;
    wait_for_phase(&control, Phase::Moved, &mut migrator).await?;
    let pages = pages.load(Ordering::SeqCst);
    ensure!(pages >= PAGES, "{pages} pages were copied, so the compaction did not force a new copy");
    verify_copy(&control).await?;
    expect_error(control.pause().await, "a migration that is moved cannot be paused")?;
    control.roll_back().await?;
    join_migrator(&mut migrator).await.map(drop)
}

async fn wait_for_report(control: &Migration) -> Result<()> {
    let timeout = Timeout::new("the migrator's report", REPORT_TIMEOUT);
    while control.status().await?.report.is_none() {
        timeout.tick().await?;
    }
    Ok(())
}
