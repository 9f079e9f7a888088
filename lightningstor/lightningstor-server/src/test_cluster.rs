//! A cluster whose disks are all in one process, for tests.

use std::{sync::Arc, time::Duration};

use crate::placement::{ErasureCode, next};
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
    blocks::{Block, Blocks},
    budgets::{Budgets, Defaults},
    catalog::Catalog,
    cluster::{Cluster, Joining, OwnPlace, PlacementController, View},
    commits::Commits,
    data::Data,
    disks::{Disks, LocalDisk, Peers},
    hashing::Hashing,
    metadata::{NAMESPACE, ServiceStore},
    objects::Objects,
    quota_usage::QuotaUsage,
    repair::{Repair, scrub},
    throttle::Throttle,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster. It ends when it is dropped.
pub(crate) struct TestCluster {
    pub(crate) store: ServiceStore,
    pub(crate) commits: Commits,
    pub(crate) blocks: Blocks,
    pub(crate) folder: TempDir,
    pub(crate) reached: Arc<Notify>,
    _running: JoinSet<()>,
}

impl TestCluster {
    /// So many new disks, with data as `wanted`.
    pub(crate) async fn new(disks: usize, wanted: ErasureCode) -> Self {
        Self::open(TempDir::new().unwrap(), disks, wanted, None).await
    }

    /// The same, where one of the disks takes nothing.
    pub(crate) async fn with_full(disks: usize, wanted: ErasureCode, full: usize) -> Self {
        Self::open(TempDir::new().unwrap(), disks, wanted, Some(full)).await
    }

    /// Ends, and begins anew with more or fewer disks: the first ones of the folder.
    pub(crate) async fn restart(self, disks: usize, wanted: ErasureCode) -> Self {
        let Self { store, commits, blocks, folder, _running: mut running, .. } = self;
        running.shutdown().await;
        drop((store, commits, blocks));
        Self::open(folder, disks, wanted, None).await
    }

    async fn open(folder: TempDir, disks: usize, wanted: ErasureCode, full: Option<usize>) -> Self {
        let metadata = folder.path().join("metadata");
        // Tasks that were ended may still hold what there was before.
        let store = loop {
            match EmbeddedStore::open(&metadata, NAMESPACE, TIMEOUT).await {
                Err(error) if format!("{error:?}").contains("InUse") => {
                    sleep(Duration::from_millis(20)).await
                }
                opened => break ServiceStore::over(Arc::new(opened.unwrap())),
            }
        };
        let open = |number| {
            let free_bytes_min = if full == Some(number) { u64::MAX / 2 } else { 0 };
            let options = Options { extent_bytes: 8 << 20, free_bytes_min };
            Disk::open(&folder.path().join(format!("disk-{number}")), &options)
        };
        let mut own = Vec::new();
        while own.len() < disks {
            match open(own.len()) {
                Err(OpenError::InUse { .. }) => sleep(Duration::from_millis(20)).await,
                opened => own.push(LocalDisk::new(opened.unwrap())),
            }
        }
        let stop = CancellationToken::new();
        let (commits, committer) = Commits::new(store.clone(), "site");
        let cluster = Cluster::new(store.clone());
        let blocks = Blocks::new(Disks::new(own.clone(), cluster.clone(), Peers::new(None)), wanted);
        let address: Arc<str> = "http://127.0.0.1:1".into();
        let controller = PlacementController {
            blocks: blocks.clone(),
            own_address: Arc::clone(&address),
            // None is ever silent here.
            away_after: Duration::ZERO,
            acting: watch::Sender::new(false),
            // Disks stay away here until a test says that they are reached again.
            reached: Arc::default(),
        };
        let mut running = JoinSet::new();
        running.spawn(committer.run(stop.clone()));
        running.spawn(cluster.clone().run(stop.clone()));
        running.spawn(controller.run(stop.clone()));
        let pace = Arc::new(Throttle::new(u64::MAX));
        for disk in &own {
            let repair = Repair { disk: disk.clone(), blocks: blocks.clone(), pace: Arc::clone(&pace) };
            running.spawn(repair.run(stop.clone()));
            running.spawn(scrub(
                disk.clone(),
                Throttle::new(u64::MAX),
                Duration::from_millis(100),
                stop.clone(),
            ));
        }
        let reached = Arc::new(Notify::new());
        let place = OwnPlace { address, zone: String::new() };
        let joining = Joining {
            store: store.clone(),
            cluster,
            disks: own,
            unopened: Vec::new(),
            place,
            reached: Arc::clone(&reached),
        };
        running.spawn(async move { joining.run(&Health::default().condition("disks")).await });
        let site = Self { store, commits, blocks, folder, reached, _running: running };
        site.until(|view| site.disks().iter().all(|disk| view.disks.contains_key(&disk.id()))).await;
        site
    }

    /// Objects with their data on these disks.
    pub(crate) fn objects(&self) -> Objects {
        self.objects_with(FeatureGate::open())
    }

    pub(crate) fn objects_with(&self, gate: FeatureGate) -> Objects {
        let sealing = add_sealing_key("", "tests").unwrap().parse().unwrap();
        let (store, commits) = (self.store.clone(), self.commits.clone());
        let catalog = Catalog::new(store.clone(), sealing);
        let quota_usage = QuotaUsage::new(store.clone(), commits.clone());
        let data = Data::new(self.blocks.clone(), commits.clone(), Hashing::start().unwrap());
        let budgets = Arc::new(Budgets::new(store.clone(), Defaults::from(&Config::default()), gate));
        Objects { store, catalog, quota_usage, budgets, commits, data }
    }

    pub(crate) fn disks(&self) -> &[LocalDisk] {
        self.blocks.disks().own()
    }

    pub(crate) fn id(&self, number: usize) -> DiskId {
        self.disks()[number].id()
    }

    pub(crate) async fn until(&self, is_so: impl Fn(&View) -> bool) {
        let mut views = self.blocks.disks().cluster().views();
        let so = timeout(TIMEOUT, views.wait_for(|view| is_so(view))).await;
        assert!(so.is_ok(), "in vain: {:?}", self.blocks.disks().cluster().view());
    }

    /// Waits until all disks are known, none lacks anything, and no better map is known.
    pub(crate) async fn settled(&self) {
        self.until(|view| {
            let are_known = self.disks().iter().all(|disk| view.disks.contains_key(&disk.id()));
            let is_filling = view.map.groups().iter().flatten().flatten().any(|slot| slot.is_filling);
            are_known && !is_filling && next(&view.map, &view.members()).is_none()
        })
        .await;
    }

    /// Writes a block of so many bytes.
    pub(crate) async fn write(&self, bytes: usize) -> (Block, Bytes) {
        let data = DataId(Uuid::now_v7().into_bytes());
        let block = Block { data, number: 0, code: self.blocks.code(), bytes };
        let sent: Bytes = data.0.iter().copied().cycle().take(bytes).collect();
        self.blocks.write(block, &sent).await.unwrap();
        (block, sent)
    }

    /// Reads all of these, and checks them.
    pub(crate) async fn check(&self, written: &[(Block, Bytes)]) {
        for (block, sent) in written {
            let read = self.blocks.read(*block, 0..block.bytes).await.unwrap();
            assert_eq!(read, sent, "{block:?}");
        }
    }
}
