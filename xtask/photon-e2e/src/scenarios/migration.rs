//! Migrates a service's records from ChainFire to FlareDB and back, while the service reads, writes and
//! watches.

mod balancing;
mod closed;
pub(crate) mod crash_point;
mod damage;
mod dns;
mod faults;
mod instances;
mod kills;
mod networks;
mod objects;
mod offline;
mod operator;
mod pauses;
mod refusals;
mod service;
mod speed;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use chainfire_client::Client;
use flaredb_proto::v1::LeaveRequest;
use futures::future::try_join_all;
use metadata_store::{
    Backend, Commit, MetadataStore, Namespace, SERVICES, Write,
    migrate::{Migration, Phase},
};
use tokio::{task::JoinSet, time::timeout};

use self::service::Service;
pub(super) use self::{
    balancing::load_balancers_move_from_chainfire_to_flaredb_under_load,
    closed::{closed_migration_resumes_or_rolls_back_after_compaction, failed_cutover_reopens_chainfire},
    damage::{
        chainfire_copy_is_mended_despite_load_and_kills, damaged_chainfire_copy_is_found_and_mended,
        damaged_etcd_copy_is_found_and_mended,
    },
    dns::flashdns_serves_queries_and_edits_during_migration,
    faults::migration_and_rollback_survive_faults,
    instances::instances_move_from_chainfire_to_flaredb_under_load,
    kills::migration_resumes_after_kill_at_every_step,
    networks::networks_move_from_chainfire_to_flaredb_under_load,
    objects::objects_move_from_chainfire_to_flaredb_while_they_are_written,
    offline::{flashdns_refuses_each_backend_until_offline_copy, offline_copy_covers_every_pair_of_backends},
    pauses::paused_migration_resumes_after_compaction,
    refusals::{migration_plan_is_read_only_and_conflicts_are_rejected, records_move_from_etcd_and_back},
    speed::hundred_thousand_records_migrate_versus_make_mirror,
};
use super::{Run, prefixes::NAMES, print_note};
use crate::{
    cloud::{Cloud, Layout},
    etcd::{Etcd, free_ports},
    wait::Timeout,
};

const PHASE_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of records created before the migration.
const RECORDS: usize = 1_000;
const BATCH: usize = 100;
/// The number of writes to wait for between two steps.
const WRITES: u64 = 300;

/// A FlareDB and a ChainFire cluster, with certificates for all five services.
struct Clusters {
    dir: PathBuf,
    cloud: Cloud,
    chainfire: Etcd,
}

impl Clusters {
    async fn start(dir: &Path, nodes: usize) -> Result<Clusters> {
        let layout = Layout { dns: false, services: NAMES, nodes, ..Layout::default() };
        let cloud = Cloud::start(&dir.join("flaredb"), layout).await?;
        let chainfire = Etcd::start_chainfire(dir, &free_ports(nodes)?).await?;
        Ok(Clusters { dir: dir.to_owned(), cloud, chainfire })
    }

    /// Opens the store as a service configured for ChainFire would.
    async fn store(&self, namespace: Namespace) -> Result<Arc<dyn MetadataStore>> {
        self.cloud.store_at(Backend::Chainfire, self.chainfire.urls(), namespace).await
    }

    /// Performs the first step of a rollback without checking the phase, to simulate a race with `complete`.
    async fn leave(&self, namespace: Namespace) -> Result<()> {
        let database = self.cloud.rdb().await?;
        let info = database.namespaces().describe(namespace.name).await?;
        let request = LeaveRequest {
            namespace: info.name,
            epoch: info.r#move.map_or(0, |state| state.epoch),
            endpoints: self.chainfire.urls(),
        };
        database.moves().leave(request).await?;
        Ok(())
    }

    async fn migration(&self, namespace: Namespace) -> Result<Migration> {
        let target = (self.cloud.rdb().await?, self.cloud.database_urls());
        Ok(Migration::new(namespace, (self.chainfire.client().await?, self.chainfire.urls()), target))
    }
}

/// Migrates each service under load, rolls it back, migrates it again and completes the migration.
pub(super) async fn records_migrate_under_write_load(run: Run) -> Result<()> {
    let clusters = Clusters::start(&run.dir, 3).await?;
    let mut pauses = Vec::new();
    for namespace in SERVICES {
        let result = run_three_cutovers(&clusters, namespace, run.seed).await;
        pauses.extend(result.with_context(|| format!("moving {}", namespace.name))?);
    }
    pauses.sort();
    let percentile =
        |percent: usize| pauses.get((pauses.len() - 1) * percent / 100).map_or(0, Duration::as_millis);
    print_note(&format!(
        "{} cutovers; longest write pause per cutover: p50 {} ms, max {} ms",
        pauses.len(),
        percentile(50),
        percentile(100)
    ));
    Ok(())
}

/// Migrates, rolls back and migrates again. Returns the longest write latency during each of the three
/// cutovers.
async fn run_three_cutovers(clusters: &Clusters, namespace: Namespace, seed: u64) -> Result<[Duration; 3]> {
    let store = clusters.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(clusters, namespace, seed).await?;
    service.wait_for_writes(WRITES).await?;
    // Discard the latencies from before the migration.
    service.take_latency();
    let mut migrator = spawn_migrator(clusters.migration(namespace).await?);
    let migration = clusters.migration(namespace).await?;
    wait_for_phase(&migration, Phase::Moved, &mut migrator).await?;
    service.wait_for_writes(WRITES).await?;
    let forward = service.take_latency();
    migration.roll_back().await?;
    ensure!(
        join_migrator(&mut migrator).await? == Phase::Untouched,
        "the migrator continued after the rollback"
    );
    service.wait_for_writes(WRITES).await?;
    let rollback = service.take_latency();
    let mut migrator = spawn_migrator(clusters.migration(namespace).await?);
    wait_for_phase(&migration, Phase::Moved, &mut migrator).await?;
    service.wait_for_writes(WRITES).await?;
    let second_forward = service.take_latency();
    migration.complete().await?;
    ensure!(join_migrator(&mut migrator).await? == Phase::Completed, "the move was not completed");
    service.wait_for_writes(WRITES).await?;
    let stats = service.finish().await?;
    // Watchers see a rollback as compacted history, so each relists once.
    ensure!(stats.lists == 2, "the records were listed {} times", stats.lists);
    print_note(&format!(
        "{}: {} writes; max latency {} ms in the migration, {} ms in the rollback, {} ms in the second migration",
        namespace.name,
        stats.writes,
        forward.longest.as_millis(),
        rollback.longest.as_millis(),
        second_forward.longest.as_millis()
    ));
    ensure_only_gate_remains(&clusters.chainfire.client().await?, namespace).await?;
    Ok([forward.longest, rollback.longest, second_forward.longest])
}

/// One operator's rollback passes its phase check just before another operator completes the migration. It
/// must still restore every record.
pub(super) async fn rollback_survives_race_with_complete(run: Run) -> Result<()> {
    let clusters = Clusters::start(&run.dir, 1).await?;
    let namespace = SERVICES[0];
    let store = clusters.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let migration = clusters.migration(namespace).await?;
    let mut migrator = spawn_migrator(clusters.migration(namespace).await?);
    wait_for_phase(&migration, Phase::Moved, &mut migrator).await?;
    let new_key = format!("{}new", namespace.prefix);
    store.create(&new_key, "{}".into()).await?;
    migration.complete().await?;
    join_migrator(&mut migrator).await?;
    ensure_only_gate_remains(&clusters.chainfire.client().await?, namespace).await?;
    clusters.leave(namespace).await?;
    ensure!(migration.roll_back().await? == Phase::Untouched, "the rollback did not finish");
    let status = migration.status().await?;
    let records = u64::try_from(RECORDS)? + 1;
    ensure!(status.source_records == records, "{} of {records} records were restored", status.source_records);
    store.fetch(&new_key).await?;
    Ok(())
}

/// Creates `records` records with values of `value_bytes` bytes.
async fn fill(
    store: &dyn MetadataStore,
    namespace: Namespace,
    records: usize,
    value_bytes: usize,
) -> Result<()> {
    let value = Bytes::from(format!("{{\"filling\":\"{}\"}}", "x".repeat(value_bytes.saturating_sub(14))));
    let batch = async |first: usize| {
        let put =
            |number| Write::Put { key: format!("{}old/{number:06}", namespace.prefix), value: value.clone() };
        let writes = (first..(first + BATCH).min(records)).map(put).collect();
        store.commit(Commit { writes, ..Commit::default() }).await
    };
    let offsets: Vec<_> = (0..records).step_by(BATCH).collect();
    for offsets in offsets.chunks(8) {
        try_join_all(offsets.iter().map(|first| batch(*first))).await?;
    }
    Ok(())
}

fn spawn_migrator(migration: Migration) -> JoinSet<Result<Phase>> {
    let mut migrator = JoinSet::new();
    migrator.spawn(async move { Ok(migration.run().await?) });
    migrator
}

async fn join_migrator(migrator: &mut JoinSet<Result<Phase>>) -> Result<Phase> {
    let result = timeout(PHASE_TIMEOUT, migrator.join_next()).await.context("the migrator did not finish")?;
    result.context("there is no migrator")??
}

async fn wait_for_phase(
    migration: &Migration,
    phase: Phase,
    migrator: &mut JoinSet<Result<Phase>>,
) -> Result<()> {
    let timeout = Timeout::new("the next phase", PHASE_TIMEOUT);
    while migration.phase().await? != phase {
        if let Some(result) = migrator.try_join_next() {
            bail!("the migrator exited: {:?}", result?);
        }
        timeout.tick().await?;
    }
    Ok(())
}

async fn ensure_only_gate_remains(client: &Client, namespace: Namespace) -> Result<()> {
    use chainfire_proto::{KeyRange, etcdserverpb::RangeRequest};
    let (key, range_end) = KeyRange::prefix(namespace.prefix.as_bytes().to_vec()).into_request();
    let records = client.range(RangeRequest { key, range_end, ..RangeRequest::default() }).await?.kvs;
    let remaining_keys: Vec<_> =
        records.iter().map(|record| String::from_utf8_lossy(&record.key).into_owned()).collect();
    ensure!(
        remaining_keys == [format!("{}{}", namespace.prefix, chainfire_proto::GATE)],
        "ChainFire still has {remaining_keys:?}"
    );
    Ok(())
}
