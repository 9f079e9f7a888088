//! A move that waits, and a source that forgets meanwhile what was still to be followed.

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
    House,
    crash_point::MigratorAction,
    ended, fill,
    kills::{killed, verified},
    refusals::refused,
    service::Service,
    start, until,
};
use crate::{scenarios::Run, wait::Timeout};

/// So many pages, of which one is left to copy at most when the migrator was killed.
const RECORDS: usize = 150;
const PAGES: usize = 2;
const WRITES: u64 = 200;
const REPORTED_AT_MOST: Duration = Duration::from_secs(10);

/// Whoever runs a paused move waits, and says so. When it goes on, ChainFire's history begins behind what was copied.
pub(in super::super) async fn paused_move_goes_on_although_chainfire_has_compacted(run: Run) -> Result<()> {
    let (house, namespace) = (House::start(&run.folder, 1).await?, SERVICES[0]);
    let store = house.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(&house, namespace, run.seed).await?;
    for step in [Step::CopyPage, Step::EndCopy, Step::Compare] {
        paused(&house, namespace, step, &mut service).await.with_context(|| format!("after {step:?}"))?;
    }
    service.end().await.map(drop)
}

async fn paused(house: &House, namespace: Namespace, step: Step, service: &mut Service) -> Result<()> {
    killed(house, MigratorAction::Run, namespace, (step, Moment::After)).await?;
    let looking = house.migration(namespace).await?;
    looking.pause().await?;
    let pages = Arc::new(AtomicUsize::new(0));
    let copied = Arc::clone(&pages);
    let migration = house.migration(namespace).await?.observed(move |step, moment| {
        copied.fetch_add(usize::from((step, moment) == (Step::CopyPage, Moment::After)), Ordering::SeqCst);
    });
    let mut migrator = start(migration);
    until_reported(&looking).await?;
    service.run_on(WRITES).await?;
    let status = looking.status().await?;
    ensure!(status.paused && status.phase == Phase::Copying, "{status:?}");
    let client = house.keys.client().await?;
    client.compact(client.revision().await?).await?;
    pages.store(0, Ordering::SeqCst);
    looking.resume().await?;
    until(&looking, Phase::Moved, &mut migrator).await?;
    let pages = pages.load(Ordering::SeqCst);
    ensure!(pages >= PAGES, "{pages} pages were copied, so the compaction was none for the move");
    verified(&looking).await?;
    refused(looking.pause().await, "a move that is moved cannot be paused")?;
    looking.roll_back().await?;
    ended(&mut migrator).await.map(drop)
}

async fn until_reported(looking: &Migration) -> Result<()> {
    let patience = Timeout::new("the migrator's report", REPORTED_AT_MOST);
    while looking.status().await?.report.is_none() {
        patience.look_again().await?;
    }
    Ok(())
}
