//! A cluster whose disks are all in one process, for tests.

use std::{sync::Arc, time::Duration};

use crate::storage::placement::{ErasureCode, GROUPS};
use bytes::Bytes;
use lightningstor_extents::{DataId, Disk, DiskId, OpenError, Options};
use metadata_store::EmbeddedStore;
use photon_runtime::{Health, add_sealing_key, feature_level::FeatureGate};
pub(crate) use photon_testkit::wait_until as wait_for;
use tempfile::TempDir;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    Config,
    accounting::budgets::{Budgets, Defaults},
    background::{
        planner::Planner,
        repair::{Repair, scrub},
        throttle::Throttle,
    },
    catalog::Catalog,
    commits::Commits,
    metadata::{NAMESPACE, ServiceStore},
    objects::{Objects, quota_usage::QuotaUsage},
    storage::{
        blocks::{Block, Blocks},
        cluster::{Cluster, DiskRegistrar, NodeLocation, PlacementController, View},
        data::{DataStore, InlineLimit},
        disks::{Disks, LocalDisk, Peers},
        folders::{Folder, Folders},
        hashing::Hashing,
        survey::Survey,
    },
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A running cluster, which stops when dropped.
pub(crate) struct TestCluster {
    pub(crate) store: ServiceStore,
    pub(crate) commits: Commits,
    pub(crate) blocks: Blocks,
    pub(crate) dir: TempDir,
    pub(crate) reached: Arc<Notify>,
    _tasks: JoinSet<()>,
}

impl TestCluster {
    /// Starts a cluster with `disk_count` empty disks that stores data with `code`.
    pub(crate) async fn new(disk_count: usize, code: ErasureCode) -> Self {
        Self::open(TempDir::new().unwrap(), disk_count, code, None).await
    }

    /// Like [`Self::new`], but the disk at index `full_disk` has no free space.
    pub(crate) async fn with_full_disk(disk_count: usize, code: ErasureCode, full_disk: usize) -> Self {
        Self::open(TempDir::new().unwrap(), disk_count, code, Some(full_disk)).await
    }

    /// Restarts the cluster in the same directory with its first `disk_count` disks, which may be more or
    /// fewer than before.
    pub(crate) async fn restart(self, disk_count: usize, code: ErasureCode) -> Self {
        self.restart_with_full_disk(disk_count, code, None).await
    }

    /// Like [`Self::restart`], but the disk at index `full_disk` then has no free space.
    pub(crate) async fn restart_with_full_disk(
        self,
        disk_count: usize,
        code: ErasureCode,
        full_disk: Option<usize>,
    ) -> Self {
        let Self { store, commits, blocks, dir, _tasks: mut tasks, .. } = self;
        tasks.shutdown().await;
        drop((store, commits, blocks));
        Self::open(dir, disk_count, code, full_disk).await
    }

    async fn open(dir: TempDir, disk_count: usize, code: ErasureCode, full_disk: Option<usize>) -> Self {
        let metadata = dir.path().join("metadata");
        // After a restart, aborted tasks may briefly keep the store and the disks open.
        let store = loop {
            match EmbeddedStore::open(&metadata, NAMESPACE, TIMEOUT).await {
                Err(error) if format!("{error:?}").contains("InUse") => {
                    sleep(Duration::from_millis(20)).await
                }
                result => break ServiceStore::over(Arc::new(result.unwrap())),
            }
        };
        let open = |number| {
            let free_bytes_min = if full_disk == Some(number) { u64::MAX / 2 } else { 0 };
            let options = Options { extent_bytes: 8 << 20, free_bytes_min };
            Disk::open(&dir.path().join(format!("disk-{number}")), &options)
        };
        let mut local_disks = Vec::new();
        while local_disks.len() < disk_count {
            match open(local_disks.len()) {
                Err(OpenError::InUse { .. }) => sleep(Duration::from_millis(20)).await,
                result => local_disks.push(LocalDisk::new(result.unwrap())),
            }
        }
        let stop = CancellationToken::new();
        let (commits, committer) = Commits::new(store.clone(), "site");
        let cluster = Cluster::new(store.clone());
        let blocks = Blocks::new(Disks::new(local_disks.clone(), cluster.clone(), Peers::new(None)), code);
        let address: Arc<str> = "http://127.0.0.1:1".into();
        let (leadership, is_leader) = watch::channel(false);
        let controller = PlacementController {
            blocks: blocks.clone(),
            own_address: Arc::clone(&address),
            // Local disks never become unresponsive.
            away_after: Duration::ZERO,
            leadership,
            // Not the shared notifier, so a disk stays away until a test signals that it is reachable again.
            leader_contact: Arc::default(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(committer.run(stop.clone()));
        tasks.spawn(cluster.run(stop.clone()));
        tasks.spawn(controller.run(stop.clone()));
        let planner =
            Planner::new(blocks.clone(), FeatureGate::open(), FeatureGate::open(), &Health::default());
        tasks.spawn(planner.run(is_leader, stop.clone()));
        tasks.spawn(Repair::new(blocks.clone(), u64::MAX).run(stop.clone()));
        for disk in &local_disks {
            tasks.spawn(scrub(
                disk.clone(),
                Throttle::new(u64::MAX),
                Duration::from_millis(100),
                stop.clone(),
            ));
        }
        let reached = Arc::new(Notify::new());
        let location = NodeLocation { address, zone: String::new() };
        let folder = |disk: LocalDisk| Folder {
            path: disk.disk().folder().to_owned(),
            device: disk.id(),
            objection: None,
            disk,
        };
        let joining = DiskRegistrar {
            blocks: blocks.clone(),
            folders: Folders { opened: local_disks.into_iter().map(folder).collect(), ..Folders::default() },
            location,
            leader_contact: Arc::clone(&reached),
        };
        tasks.spawn(async move { joining.run(&Health::default().condition("disks")).await });
        let test_cluster = Self { store, commits, blocks, dir, reached, _tasks: tasks };
        test_cluster
            .wait_for_view(|view| test_cluster.disks().iter().all(|disk| view.disks.contains_key(&disk.id())))
            .await;
        let mut views = test_cluster.blocks.disks().cluster().views();
        while test_cluster.survey().await.next_promise().is_some() {
            timeout(TIMEOUT, views.changed()).await.expect("the promise does not settle").unwrap();
        }
        test_cluster
    }

    /// Creates an object layer on top of this cluster.
    pub(crate) fn objects(&self) -> Objects {
        self.objects_with(FeatureGate::open())
    }

    pub(crate) fn objects_with(&self, gate: FeatureGate) -> Objects {
        let sealing = add_sealing_key("", "tests").unwrap().parse().unwrap();
        let store = self.store.clone();
        let commits = self.commits.clone();
        let catalog = Catalog::new(store.clone(), sealing);
        let quota_usage = QuotaUsage::new(store.clone(), commits.clone());
        let hashing = Hashing::start().unwrap();
        let data =
            DataStore::new(self.blocks.clone(), commits.clone(), hashing, InlineLimit::new(store.clone()));
        let budgets = Arc::new(Budgets::new(store.clone(), Defaults::from(&Config::default()), gate.clone()));
        Objects { store, catalog, quota_usage, budgets, commits, data, applications_gate: gate }
    }

    pub(crate) fn disks(&self) -> &[LocalDisk] {
        self.blocks.disks().local()
    }

    pub(crate) fn id(&self, number: usize) -> DiskId {
        self.disks()[number].id()
    }

    pub(crate) async fn wait_for_view(&self, predicate: impl Fn(&View) -> bool) {
        let mut views = self.blocks.disks().cluster().views();
        let result = timeout(TIMEOUT, views.wait_for(|view| predicate(view))).await;
        assert!(result.is_ok(), "timed out waiting for the view: {:?}", self.blocks.disks().cluster().view());
    }

    pub(crate) async fn survey(&self) -> Survey {
        Survey::take(&self.blocks).await
    }

    /// Waits until the scheme is recorded, no disk is still being filled, and the placement map has converged.
    pub(crate) async fn settled(&self) {
        let mut views = self.blocks.disks().cluster().views();
        loop {
            let Survey { view, model, .. } = self.survey().await;
            let has_scheme = view.scheme.as_ref().is_some_and(|record| {
                record.is_set_by_operator || model.scheme.code == self.blocks.configured_code()
            });
            if has_scheme
                && !(0..GROUPS).any(|group| model.is_filling(group))
                && model.next_map() == *model.map
            {
                return;
            }
            timeout(TIMEOUT, views.changed()).await.expect("the placement does not settle").unwrap();
        }
    }

    /// Writes a block of the given size, and returns it with its content.
    pub(crate) async fn write(&self, bytes: usize) -> (Block, Bytes) {
        let data = DataId(Uuid::now_v7().into_bytes());
        let block = Block { data, number: 0, code: self.blocks.code(), bytes };
        let content: Bytes = data.0.iter().copied().cycle().take(bytes).collect();
        self.blocks.write(block, &content).await.unwrap();
        (block, content)
    }

    /// Asserts that each block reads back with the given content.
    pub(crate) async fn check(&self, blocks: &[(Block, Bytes)]) {
        for (block, content) in blocks {
            let actual = self.blocks.read(*block, 0..block.bytes).await.unwrap();
            assert_eq!(actual, content, "{block:?}");
        }
    }
}
