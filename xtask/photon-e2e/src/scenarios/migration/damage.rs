//! The old store's copy lags or is damaged after the cutover. `verify` must tell which, and a rollback must
//! mend it.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use chainfire_client::Client;
use chainfire_proto::{
    GATE, KeyRange,
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
    },
};
use flaredb_proto::limits::KEY_BYTES_MAX;
use metadata_store::{
    Commit, MetadataStore, Namespace, SERVICES, Write,
    migrate::{Migration, Moment, Phase, Step},
};

use super::{
    Clusters, PHASE_TIMEOUT,
    crash_point::MigratorAction,
    fill, join_migrator,
    kills::{run_until_crash, unlock, verify_copy},
    service::Service,
    spawn_migrator, wait_for_phase,
};
use crate::{
    cloud::{Cloud, Layout},
    etcd::{Etcd, free_ports},
    scenarios::{Run, prefixes::NAMES},
    wait::Timeout,
};

/// Several pages, and more than one transaction can write back.
const RECORDS: usize = 300;
/// FlareDB keeps this many revisions.
const HISTORY: usize = 20;
const SHORT_HISTORY: &str =
    "\n[storage]\nhistory_revisions_max = 20\nhistory_age_min_ms = 0\nhistory_check_ms = 100\n";

pub(in super::super) async fn damaged_chainfire_copy_is_found_and_mended(run: Run) -> Result<()> {
    let chainfire = Etcd::start_chainfire(&run.dir, &free_ports(1)?).await?;
    let clusters = start(&run.dir, chainfire).await?;
    Box::pin(lag_differs_from_damage(&clusters, SERVICES[0])).await
}

pub(in super::super) async fn chainfire_copy_is_mended_despite_load_and_kills(run: Run) -> Result<()> {
    let chainfire = Etcd::start_chainfire(&run.dir, &free_ports(1)?).await?;
    mend_despite_load_and_kills(&start(&run.dir, chainfire).await?, run.seed).await
}

pub(in super::super) async fn damaged_etcd_copy_is_found_and_mended(run: Run) -> Result<()> {
    let etcd = Etcd::start(&run.dir, 1, None).await?;
    let clusters = start(&run.dir, etcd).await?;
    Box::pin(lag_differs_from_damage(&clusters, SERVICES[0])).await?;
    mend_despite_load_and_kills(&clusters, run.seed).await
}

async fn start(dir: &Path, old_store: Etcd) -> Result<Clusters> {
    let layout =
        Layout { dns: false, services: NAMES, nodes: 1, flaredb_config: SHORT_HISTORY, ..Layout::default() };
    let cloud = Cloud::start(&dir.join("flaredb"), layout).await?;
    Ok(Clusters { dir: dir.to_owned(), cloud, chainfire: old_store })
}

async fn mend_despite_load_and_kills(clusters: &Clusters, seed: u64) -> Result<()> {
    let [_, second, third, ..] = SERVICES;
    Box::pin(interrupted_rollback_mends(clusters, second)).await.context("in an interrupted rollback")?;
    Box::pin(damage_is_found_under_load(clusters, third, seed)).await.context("under load")
}

async fn lag_differs_from_damage(clusters: &Clusters, namespace: Namespace) -> Result<()> {
    let moved = Moved::new(clusters, namespace).await?;
    moved.write(&[("old/000001", Some("1")), ("old/000002", None), ("new", Some("1"))]).await?;
    moved.expect(3, &[]).await?;
    moved.catch_up(clusters).await?;
    moved.expect(0, &[]).await?;

    // A page ends in a key that is too long for FlareDB.
    let long_keys: Vec<_> =
        (0..130).map(|number| format!("x{}{number}", "x".repeat(KEY_BYTES_MAX))).collect();
    for keys in long_keys.chunks(65) {
        moved.damage(&keys.iter().map(|key| (key.as_str(), Some("1"))).collect::<Vec<_>>()).await?;
    }
    let differing = moved.migration.verify().await?.differing;
    ensure!(differing == long_keys.len(), "{differing} records differ");
    for keys in long_keys.chunks(65) {
        moved.damage(&keys.iter().map(|key| (key.as_str(), None)).collect::<Vec<_>>()).await?;
    }

    moved.damage(&[("new", None), ("old/000002", Some("1")), ("old/000200", Some("1"))]).await?;
    moved.write(&[("old/000003", None), ("old/000250", Some("1"))]).await?;
    moved.old_store.compact(moved.old_store.revision().await?).await?;
    moved.expect(2, &["new", "old/000002", "old/000200"]).await?;

    // Without FlareDB's history, an extra record may be a deletion that is still to be replicated.
    moved.compact_flaredb(clusters).await?;
    moved.expect(4, &["new", "old/000200"]).await?;
    moved.catch_up(clusters).await?;
    moved.expect(0, &[]).await?;

    moved.damage(&[("a", Some("1")), ("new", Some("2")), ("old/000299", None)]).await?;
    moved.expect(0, &["a", "new", "old/000299"]).await?;
    let expected = moved.flaredb_records(clusters).await?;
    ensure!(moved.migration.roll_back().await? == Phase::Untouched, "the rollback did not finish");
    let mended = moved.migration.mended_records();
    ensure!(mended == 3, "{mended} records were mended");
    ensure!(moved.old_records().await? == expected, "the rollback left differences");
    Ok(())
}

/// The rollback is killed amid its writes, and again after them. More damage follows each time.
async fn interrupted_rollback_mends(clusters: &Clusters, namespace: Namespace) -> Result<()> {
    let moved = Moved::new(clusters, namespace).await?;
    let expected = moved.flaredb_records(clusters).await?;
    let keys: Vec<_> = (0..RECORDS).map(|number| format!("old/{number:06}")).collect();
    for keys in keys.chunks(100) {
        moved.damage(&keys.iter().map(|key| (key.as_str(), None)).collect::<Vec<_>>()).await?;
    }
    run_until_crash(clusters, MigratorAction::RollBack, namespace, (Step::BringBack, Moment::After)).await?;
    let differing = moved.migration.verify().await?.differing;
    ensure!(differing == RECORDS - 100, "{differing} records differ after the first transaction");
    moved.damage(&[("old/000000", Some("1"))]).await?;
    run_until_crash(clusters, MigratorAction::RollBack, namespace, (Step::Reopen, Moment::Before)).await?;
    moved.expect(0, &[]).await?;
    moved.damage(&[("extra", Some("1")), ("old/000001", None)]).await?;
    ensure!(moved.migration.run().await? == Phase::Untouched, "the rollback was not resumed");
    ensure!(moved.old_records().await? == expected, "the resumed rollback left differences");
    Ok(())
}

/// The service creates, changes and deletes records, while FlareDB compacts.
async fn damage_is_found_under_load(clusters: &Clusters, namespace: Namespace, seed: u64) -> Result<()> {
    let moved = Moved::new(clusters, namespace).await?;
    let mut migrator = spawn_migrator(clusters.migration(namespace).await?);
    let mut service = Service::start(clusters, namespace, seed).await?;
    for _ in 0..5 {
        service.wait_for_writes(30).await?;
        verify_copy(&moved.migration).await?;
    }
    moved.damage(&[("old/000100", None)]).await?;
    let differences = moved.migration.verify().await?.differences;
    let keys: Vec<_> = differences.into_iter().map(|difference| difference.key).collect();
    ensure!(keys == [moved.key("old/000100")], "{keys:?} differ");
    moved.migration.roll_back().await?;
    join_migrator(&mut migrator).await?;
    moved.store.fetch(&moved.key("old/000100")).await?;
    service.finish().await.map(drop)
}

/// A key below the service's prefix, with its new value or `None` to delete it.
type Change<'a> = (&'a str, Option<&'static str>);

/// A service's records after the cutover, with no migrator running.
struct Moved {
    namespace: Namespace,
    store: Arc<dyn MetadataStore>,
    migration: Migration,
    old_store: Client,
}

impl Moved {
    async fn new(clusters: &Clusters, namespace: Namespace) -> Result<Self> {
        let store = clusters.store(namespace).await?;
        fill(store.as_ref(), namespace, RECORDS, 40).await?;
        let migration = clusters.migration(namespace).await?;
        let mut migrator = spawn_migrator(clusters.migration(namespace).await?);
        wait_for_phase(&migration, Phase::Moved, &mut migrator).await?;
        migrator.shutdown().await;
        unlock(clusters, namespace).await?;
        Ok(Self { namespace, store, migration, old_store: clusters.chainfire.client().await? })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.namespace.prefix)
    }

    /// Writes as the service does.
    async fn write(&self, changes: &[Change<'_>]) -> Result<()> {
        let write = |(name, value): &Change<'_>| match *value {
            Some(value) => Write::Put { key: self.key(name), value: value.into() },
            None => Write::Delete { key: self.key(name) },
        };
        self.store
            .commit(Commit { writes: changes.iter().map(write).collect(), ..Commit::default() })
            .await?;
        Ok(())
    }

    /// Writes to the old store. ChainFire accepts that only with a compare of the gate.
    async fn damage(&self, changes: &[Change<'_>]) -> Result<()> {
        let operation = |(name, value): &Change<'_>| {
            let key = self.key(name).into();
            let request = match *value {
                Some(value) => {
                    Request::RequestPut(PutRequest { key, value: value.into(), ..PutRequest::default() })
                }
                None => {
                    Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
                }
            };
            RequestOp { request: Some(request) }
        };
        let gate_exists = Compare {
            result: CompareResult::Greater.into(),
            target: CompareTarget::Mod.into(),
            key: self.key(GATE).into(),
            target_union: Some(TargetUnion::ModRevision(0)),
            ..Compare::default()
        };
        let success = changes.iter().map(operation).collect();
        let txn = TxnRequest { compare: vec![gate_exists], success, failure: Vec::new() };
        ensure!(self.old_store.txn(txn).await?.succeeded, "the old store has no gate");
        Ok(())
    }

    /// Runs a migrator until nothing lags.
    async fn catch_up(&self, clusters: &Clusters) -> Result<()> {
        let mut migrator = spawn_migrator(clusters.migration(self.namespace).await?);
        let timeout = Timeout::new("the copy to catch up", PHASE_TIMEOUT);
        while self.migration.compare_clusters().await?.lagging > 0 {
            timeout.tick().await?;
        }
        migrator.shutdown().await;
        unlock(clusters, self.namespace).await
    }

    /// Rewrites one more record until FlareDB has compacted all earlier changes.
    async fn compact_flaredb(&self, clusters: &Clusters) -> Result<()> {
        let namespaces = clusters.cloud.rdb().await?.namespaces();
        let revision = namespaces.describe(self.namespace.name).await?.revision;
        for _ in 0..2 * HISTORY {
            self.write(&[("counter", Some("1"))]).await?;
        }
        let timeout = Timeout::new("FlareDB to compact", PHASE_TIMEOUT);
        while namespaces.describe(self.namespace.name).await?.oldest_revision <= revision {
            timeout.tick().await?;
        }
        Ok(())
    }

    async fn expect(&self, lagging: usize, differing: &[&str]) -> Result<()> {
        let comparison = self.migration.compare_clusters().await?;
        let verified = &comparison.verified;
        let keys: Vec<_> = verified.differences.iter().map(|difference| difference.key.clone()).collect();
        let expected: Vec<_> = differing.iter().map(|name| self.key(name)).collect();
        ensure!(
            comparison.lagging == lagging && keys == expected,
            "expected {lagging} lagging records and the differences {expected:?}: {comparison:?}"
        );
        let digests_match = verified.source.root() == verified.target.root();
        ensure!(digests_match == differing.is_empty(), "wrong digests: {comparison:?}");
        Ok(())
    }

    async fn flaredb_records(&self, clusters: &Clusters) -> Result<BTreeMap<Bytes, Bytes>> {
        let request =
            flaredb_client::ScanRequest { namespace: self.namespace.name.to_owned(), ..Default::default() };
        let page = clusters.cloud.rdb().await?.scan_page(request).await?;
        ensure!(page.next_key.is_empty(), "the records need more than one page");
        Ok(page.records.into_iter().map(|record| (record.key, record.value)).collect())
    }

    async fn old_records(&self) -> Result<BTreeMap<Bytes, Bytes>> {
        let (key, range_end) = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec()).into_request();
        let response =
            self.old_store.range(RangeRequest { key, range_end, ..RangeRequest::default() }).await?;
        Ok(response.kvs.into_iter().map(|record| (record.key, record.value)).collect())
    }
}
