//! Offline copies between real stores, and the guard against an empty store.

use std::{fs, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use metadata_store::{
    MetadataStore, Namespace, SERVICES,
    migrate::{
        Moment, Phase, Step,
        offline::{CopyError, OfflineCopy, Store},
    },
};
use serde_json::json;
use tokio::{runtime::Handle, task::block_in_place};

use super::{Clusters, fill, join_migrator, operator, spawn_migrator, wait_for_phase};
use crate::{
    cloud::{Cloud, Layout},
    dns::lookup,
    scenarios::Run,
    wait::Timeout,
};

const NAMESPACE: Namespace = SERVICES[0];
/// More than one page.
const RECORDS: usize = 1_100;
/// FlashDNS's process follows the three database nodes.
const DNS: usize = 3;
const ZONE: &str = "copied.example";

/// After a completed migration, records take all six routes. Writes during a copy are never lost.
pub(in super::super) async fn offline_copy_covers_every_pair_of_backends(run: Run) -> Result<()> {
    let clusters = Clusters::start(&run.dir, 1).await?;
    let service = clusters.store(NAMESPACE).await?;
    fill(service.as_ref(), NAMESPACE, RECORDS, 40).await?;
    let chainfire = Store::chainfire(clusters.chainfire.client().await?, clusters.chainfire.urls());
    let flaredb = Store::flaredb(clusters.cloud.rdb().await?, clusters.cloud.database_urls());
    let embedded = Store::embedded(&run.dir.join("embedded"));
    let copy = |source: &Store, target: &Store| OfflineCopy::new(NAMESPACE, source.clone(), target.clone());
    let migration = clusters.migration(NAMESPACE).await?;
    let mut migrator = spawn_migrator(migration.clone());
    wait_for_phase(&migration, Phase::Moved, &mut migrator).await?;
    migration.complete().await?;
    join_migrator(&mut migrator).await?;

    let result = copy(&flaredb, &chainfire).observed(write_before(Step::Compare, &service)).run().await;
    ensure!(matches!(result, Err(CopyError::SourceChanged)), "{result:?}");
    let expected = copy(&flaredb, &chainfire).observed(write_before(Step::Close, &service)).run().await?;
    ensure!(expected.records() == u64::try_from(RECORDS)? + 2, "{expected:?}");

    for (source, target) in [
        (&chainfire, &embedded),
        (&embedded, &chainfire),
        (&chainfire, &flaredb),
        (&flaredb, &embedded),
        (&embedded, &flaredb),
        (&flaredb, &chainfire),
    ] {
        let route = format!("{} to {}", source.location(), target.location());
        let digest = copy(source, target).run().await.context(route.clone())?;
        ensure!(digest.root() == expected.root(), "{route}: {digest:?}");
        let second_copy = copy(source, target).run().await;
        ensure!(matches!(second_copy, Err(CopyError::StaleSource(_))), "{route}: {second_copy:?}");
        if target.location() == embedded.location() {
            let write = service.create("/fiberlb/lost", "{}".into()).await;
            ensure!(write.is_err(), "{route}: the source accepted a write");
            ensure!(migration.roll_back().await.is_err(), "{route}: a rollback reopened outdated records");
        }
    }

    let mut migrator = spawn_migrator(migration.clone());
    wait_for_phase(&migration, Phase::Moved, &mut migrator).await?;
    service.fetch("/fiberlb/Close").await?;
    Ok(())
}

/// Acts as a service that was not stopped.
fn write_before(at: Step, store: &Arc<dyn MetadataStore>) -> impl Fn(Step, Moment) + Send + Sync + use<> {
    let store = Arc::clone(store);
    move |step, moment| {
        if (step, moment) == (at, Moment::Before) {
            let key = format!("/fiberlb/{at:?}");
            let result = block_in_place(|| Handle::current().block_on(store.create(&key, "{}".into())));
            assert!(result.is_ok(), "{result:?}");
        }
    }
}

/// FlashDNS refuses each new backend until the command has copied its zone there.
pub(in super::super) async fn flashdns_refuses_each_backend_until_offline_copy(run: Run) -> Result<()> {
    let (mut cloud, chainfire) = operator::start(&run.dir, Layout::default()).await?;
    cloud.photon(&["dns", "zone", "create", ZONE])?;
    let dir = run.dir.join("embedded");
    let embedded = format!("embedded:{}", dir.display());
    let routes = [
        ("chainfire", embedded.as_str(), format!("data_dir = {}", json!(dir))),
        (embedded.as_str(), "flaredb", format!("endpoints = {}", json!(cloud.database_urls()))),
        ("flaredb", "chainfire", format!("endpoints = {}", json!(chainfire.urls()))),
    ];
    for (source, target, address) in routes {
        let backend = target.split_once(':').map_or(target, |(backend, _)| backend);
        cloud.stop_node(DNS)?;
        set_metadata(&cloud, &format!("backend = \"{backend}\"\n{address}"))?;
        expect_refusal(&cloud).await.with_context(|| format!("on {backend}"))?;

        cloud.photon(&["migrate", "copy", "flashdns", "--from", source, "--to", target])?;
        cloud.start_node(DNS)?;
        cloud.ready().await?;
        cloud.photon(&["dns", "record", "create", ZONE, backend, "A", "192.0.2.1"])?;
    }
    for name in ["embedded", "flaredb", "chainfire"] {
        let answer = lookup(cloud.dns_port(), &format!("{name}.{ZONE}"))?;
        ensure!(answer == ["192.0.2.1"], "{name}: {answer:?}");
    }
    Ok(())
}

fn set_metadata(cloud: &Cloud, settings: &str) -> Result<()> {
    let file = cloud.config_file(0).with_file_name("flashdns.toml");
    let config = fs::read_to_string(&file)?;
    let (before, section) = config.split_once("[metadata]").context("no [metadata] section")?;
    let (_, after) = section.split_once("\n[").context("no section after [metadata]")?;
    Ok(fs::write(file, format!("{before}[metadata]\n{settings}\n\n[{after}"))?)
}

async fn expect_refusal(cloud: &Cloud) -> Result<()> {
    let mut process = cloud.start_another(DNS)?;
    let timeout = Timeout::new("FlashDNS to refuse the store", Duration::from_secs(20));
    while process.ended()?.is_none() {
        timeout.tick().await?;
    }
    let output = process.log_tail();
    ensure!(output.contains("photon migrate copy"), "{output}");
    Ok(())
}
