//! Compares object puts and gets on LightningSTOR, MinIO, SeaweedFS and radosgw. Each runs as a complete
//! store on one host with one disk.
//!
//! A store's usage includes its dependencies: FlareDB for LightningSTOR's metadata, and the OSD, monitor and
//! manager for radosgw. Their memory is summed, because each does a different part of the work. All stores
//! except SeaweedFS sync an object before they respond. Clients use plaintext keep-alive connections.

mod clients;
mod floors;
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
    clients::{Operation, PRELOAD_COUNT, Round, preload},
    radosgw::Radosgw,
    requests::{BUCKET, Objects},
};
use super::{Measurement, Options, Row, Usage, load, workload};
use crate::{
    cloud::{Cloud, Layout},
    process::{self, Process},
    s3::{Key, S3Request},
};

/// Each case's operation, object size in bytes and name.
const OPERATIONS: [(Operation, usize, &str); 4] = [
    (Operation::Put, 4 << 10, "put 4 KiB"),
    (Operation::Get, 4 << 10, "get 4 KiB"),
    (Operation::Put, 1 << 20, "put 1 MiB"),
    (Operation::Get, 1 << 20, "get 1 MiB"),
];

/// An object store under test.
struct Store {
    /// The name shown in the results, which for peers includes the durability.
    name: &'static str,
    key: Arc<Key>,
    pids: Vec<u32>,
}

/// All stores under test. They are stopped on drop.
struct Comparison {
    ours: Store,
    peers: Vec<Store>,
    data_dir: PathBuf,
    _servers: (Cloud, Option<Radosgw>, [Process; 2]),
}

/// Measures the selected operations, alternating between the stores.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    if options.filter == scale::NAME {
        return scale::measure(options).await;
    }
    let selected: Vec<_> =
        OPERATIONS.into_iter().filter(|(_, _, name)| name.contains(&options.filter)).collect();
    let mut rows = Vec::new();
    if selected.is_empty() {
        return Ok(rows);
    }
    if selected.iter().any(|(_, bytes, _)| *bytes == floors::BYTES) {
        tokio::task::spawn_blocking(floors::measure).await??;
    }
    let dir = tempfile::tempdir()?;
    let comparison = Comparison::start(dir.path(), options.nodes).await?;
    for (operation, bytes, name) in selected {
        let objects = Arc::new(Objects::with_size(bytes));
        // Preload before put rounds too, so that lazily created state such as radosgw's pools already exists.
        for store in comparison.peers.iter().chain([&comparison.ours]) {
            preload(&store.key, &objects, 0..PRELOAD_COUNT).await.context(store.name)?;
        }
        for &clients in &options.clients {
            let round = Round {
                operation,
                objects: &objects,
                clients,
                preloaded: PRELOAD_COUNT,
                number: 0,
                seconds: options.seconds,
            };
            rows.extend(comparison.measure_rows(name, round, options.rounds).await?);
        }
    }
    Ok(rows)
}

impl Comparison {
    /// Starts the stores and creates an empty bucket in each.
    async fn start(dir: &Path, nodes: usize) -> Result<Self> {
        let (minio, minio_key) = standalone::minio(&dir.join("minio")).await?;
        let (seaweedfs, seaweedfs_key) = standalone::seaweedfs(&dir.join("seaweedfs")).await?;
        let mut peers = vec![
            Store { name: "MinIO (synced)", key: Arc::new(minio_key), pids: vec![minio.pid()] },
            Store {
                name: "SeaweedFS (not synced)",
                key: Arc::new(seaweedfs_key),
                pids: vec![seaweedfs.pid()],
            },
        ];
        let radosgw = match radosgw::ensure_installed() {
            Ok(()) => Some(Radosgw::start(&dir.join("radosgw")).await?),
            Err(error) => {
                tracing::warn!(%error, "skipping radosgw");
                None
            }
        };
        peers.extend(radosgw.iter().map(|ceph| Store {
            name: "radosgw (synced)",
            key: Arc::new(ceph.key()),
            pids: ceph.pids(),
        }));
        let (cloud, ours) = Store::start_lightningstor(dir, nodes).await?;
        for store in peers.iter().chain([&ours]) {
            store.create_bucket().await?;
        }
        Ok(Self { ours, peers, data_dir: dir.to_owned(), _servers: (cloud, radosgw, [minio, seaweedfs]) })
    }

    /// Repeats the round `rounds` times on every store. Returns one row per peer.
    async fn measure_rows(&self, name: &str, first: Round<'_>, rounds: u32) -> Result<Vec<Row>> {
        let mut our_samples = Vec::new();
        let mut peer_samples = vec![Vec::new(); self.peers.len()];
        for number in 0..rounds {
            tracing::info!(op = name, clients = first.clients, round = number, "measuring");
            let round = Round { number, ..first };
            for (peer, samples) in self.peers.iter().zip(&mut peer_samples) {
                samples.push(peer.measure(round, &self.data_dir).await.context(peer.name)?);
            }
            our_samples.push(self.ours.measure(round, &self.data_dir).await.context("LightningSTOR")?);
        }
        Ok(self
            .peers
            .iter()
            .zip(&peer_samples)
            .map(|(peer, peer_samples)| {
                Row::from_rounds(name, peer.name, first.clients, &our_samples, peer_samples)
            })
            .collect())
    }
}

impl Store {
    async fn start_lightningstor(dir: &Path, nodes: usize) -> Result<(Cloud, Self)> {
        let layout = Layout { nodes, dns: false, objects: 1, ..Layout::default() };
        let cloud = Cloud::start(&dir.join("lightningstor"), layout).await?;
        let pids = cloud.processes().map(Process::pid).collect();
        let store = Self { name: "LightningSTOR", key: Arc::new(Key::create(&cloud)?), pids };
        Ok((cloud, store))
    }

    async fn create_bucket(&self) -> Result<()> {
        let connection = self.key.connect().await?;
        self.key.send_once(connection, &S3Request::new("PUT", BUCKET)).await?.expect_status(200)?;
        Ok(())
    }

    async fn measure(&self, round: Round<'_>, data_dir: &Path) -> Result<Measurement> {
        load::run(round.clients(&self.key).await?, round.seconds, || self.usage(data_dir)).await
    }

    fn usage(&self, data_dir: &Path) -> Result<Usage> {
        let resident = self.pids.iter().map(|pid| process::resident_bytes(*pid));
        let resident_bytes = resident.sum::<Result<u64>>()?;
        Ok(Usage { resident_bytes, ..workload::usage(data_dir, &self.pids)? })
    }
}
