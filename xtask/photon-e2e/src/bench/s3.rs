//! LightningSTOR beside MinIO, SeaweedFS and radosgw: objects written and read, each side a whole store on one machine with one disk.
//!
//! Whatever a side needs counts as its own: for ours LightningSTOR and the FlareDB that has its metadata, for radosgw a
//! gateway, an OSD, a monitor and a manager; their memory is added up, since each does another part of the work. All but
//! SeaweedFS have an object on the disk before they answer. All speak plaintext with clients, who keep their connections.

mod clients;
mod radosgw;
mod requests;
mod scale;
mod standalone;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result};

use self::{
    clients::{KEPT, Operation, Round, keep},
    radosgw::Radosgw,
    requests::{BUCKET, Objects},
};
use super::{Options, Row, Side, Usage, load, workload};
use crate::{
    cloud::{Cloud, Layout},
    process::{self, Process},
    s3::{Asked, Key},
};

/// What is measured: on objects of so many bytes.
const OPERATIONS: [(Operation, usize, &str); 4] = [
    (Operation::Put, 4 << 10, "put 4 KiB"),
    (Operation::Get, 4 << 10, "get 4 KiB"),
    (Operation::Put, 1 << 20, "put 1 MiB"),
    (Operation::Get, 1 << 20, "get 1 MiB"),
];

/// One side.
struct Store {
    /// With its durability, as results show it.
    name: &'static str,
    key: Arc<Key>,
    pids: Vec<u32>,
}

/// All sides, which run as long as this value.
struct Sides {
    ours: Store,
    peers: Vec<Store>,
    /// Where they keep their data.
    disk: PathBuf,
    _servers: (Cloud, Option<Radosgw>, [Process; 2]),
}

/// Measures everything that is asked for, the sides in turn.
///
/// # Errors
/// When a server does not start, or any request does not succeed.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    if options.filter == scale::NAME {
        return scale::measure(options).await;
    }
    let wanted: Vec<_> =
        OPERATIONS.into_iter().filter(|(_, _, name)| name.contains(&options.filter)).collect();
    let mut rows = Vec::new();
    if wanted.is_empty() {
        return Ok(rows);
    }
    let folder = tempfile::tempdir()?;
    let sides = Sides::start(folder.path(), options.nodes).await?;
    for (operation, bytes, name) in wanted {
        let objects = Arc::new(Objects::of(bytes));
        // Also before writes: what a store makes for its first objects is then there, such as radosgw's pools.
        for store in sides.peers.iter().chain([&sides.ours]) {
            keep(&store.key, &objects, 0..KEPT).await.context(store.name)?;
        }
        for &clients in &options.clients {
            let round = Round {
                operation,
                objects: &objects,
                clients,
                kept: KEPT,
                number: 0,
                seconds: options.seconds,
            };
            rows.extend(sides.rows(name, round, options.rounds).await?);
        }
    }
    Ok(rows)
}

impl Sides {
    /// The stores, each with an empty bucket.
    async fn start(folder: &Path, nodes: usize) -> Result<Self> {
        let (minio, minio_key) = standalone::minio(&folder.join("minio")).await?;
        let (seaweedfs, seaweedfs_key) = standalone::seaweedfs(&folder.join("seaweedfs")).await?;
        let mut peers = vec![
            Store { name: "MinIO (synced)", key: Arc::new(minio_key), pids: vec![minio.pid()] },
            Store {
                name: "SeaweedFS (not synced)",
                key: Arc::new(seaweedfs_key),
                pids: vec![seaweedfs.pid()],
            },
        ];
        let radosgw = match radosgw::installed() {
            Ok(()) => Some(Radosgw::start(&folder.join("radosgw")).await?),
            Err(error) => {
                tracing::warn!(%error, "radosgw is left out");
                None
            }
        };
        peers.extend(radosgw.iter().map(|ceph| Store {
            name: "radosgw (synced)",
            key: Arc::new(ceph.key()),
            pids: ceph.pids(),
        }));
        let (cloud, ours) = Store::ours(folder, nodes).await?;
        for store in peers.iter().chain([&ours]) {
            store.create_bucket().await?;
        }
        Ok(Self { ours, peers, disk: folder.to_owned(), _servers: (cloud, radosgw, [minio, seaweedfs]) })
    }

    /// The medians of some rounds like this one.
    async fn rows(&self, name: &str, first: Round<'_>, rounds: u32) -> Result<Vec<Row>> {
        let (mut ours, mut theirs) = (Vec::new(), vec![Vec::new(); self.peers.len()]);
        for number in 0..rounds {
            tracing::info!(op = name, clients = first.clients, round = number, "measuring");
            let round = Round { number, ..first };
            for (peer, measured) in self.peers.iter().zip(&mut theirs) {
                measured.push(peer.measure(round, &self.disk).await.context(peer.name)?);
            }
            ours.push(self.ours.measure(round, &self.disk).await.context("LightningSTOR")?);
        }
        Ok(self
            .peers
            .iter()
            .zip(&theirs)
            .map(|(peer, theirs)| Row::of(name, peer.name, first.clients, &ours, theirs))
            .collect())
    }
}

impl Store {
    async fn ours(folder: &Path, nodes: usize) -> Result<(Cloud, Self)> {
        let layout = Layout { nodes, dns: false, objects: 1, ..Layout::default() };
        let cloud = Cloud::start(&folder.join("lightningstor"), layout).await?;
        let pids = cloud.processes().map(Process::pid).collect();
        let store = Self { name: "LightningSTOR", key: Arc::new(Key::create(&cloud)?), pids };
        Ok((cloud, store))
    }

    async fn create_bucket(&self) -> Result<()> {
        self.key.ask(self.key.connect().await?, &Asked::new("PUT", BUCKET)).await?.must_be(200)?;
        Ok(())
    }

    async fn measure(&self, round: Round<'_>, disk: &Path) -> Result<Side> {
        load::run(round.clients(&self.key).await?, round.seconds, || self.usage(disk)).await
    }

    fn usage(&self, disk: &Path) -> Result<Usage> {
        let resident = self.pids.iter().map(|pid| process::resident_bytes(*pid));
        let resident_bytes = resident.sum::<Result<u64>>()?;
        Ok(Usage { resident_bytes, ..workload::usage(disk, &self.pids)? })
    }
}
