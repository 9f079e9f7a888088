//! Migrates a running LightningSTOR with the CLI, while objects are written, read and deleted.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

use super::{
    super::{Run, print_note},
    operator,
};
use crate::{
    cloud::Layout,
    s3::{self, HttpResponse, Key, S3Request},
    wait::wait_for,
};

const SERVICE: &str = "lightningstor";
const BUCKET: &str = "/moving";
/// The number of writers. Each has its own object keys.
const WRITERS: u64 = 6;
const KEYS: u64 = 16;
const WRITE_INTERVAL: Duration = Duration::from_millis(30);
/// Writes in each phase.
const WRITES: u64 = 200;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The index of the first LightningSTOR process, which follows the three FlareDB nodes.
const STORAGE_PROCESS: usize = 3;

/// The id of the last write to each object key.
type Objects = BTreeMap<String, String>;

/// No request fails, and every object has the right data and metadata afterwards, even through a restarted
/// process.
pub(in super::super) async fn objects_move_from_chainfire_to_flaredb_while_they_are_written(
    run: Run,
) -> Result<()> {
    let layout = Layout { dns: false, objects: 2, ..Layout::default() };
    let (mut cloud, _chainfire) = operator::start(&run.dir, layout).await?;
    let key = Key::create(&cloud)?;
    let servers = [0, 1].map(|process| key.with_endpoint(cloud.s3_endpoint_of(process)));
    send_expecting(&servers[0], &S3Request::new("PUT", BUCKET), 200).await?;
    let mut writers = Writers::start(&servers, run.seed);
    writers.wait_for_progress().await?;
    let mut migrator = cloud.start_photon(&["migrate", "run", SERVICE], &run.dir.join("migrate.log"))?;
    operator::wait_until_moved(&cloud, SERVICE, &mut migrator, || Ok(())).await?;
    writers.wait_for_progress().await?;
    cloud.photon(&["migrate", "complete", SERVICE])?;
    writers.wait_for_progress().await?;
    let (writes, objects) = writers.finish().await?;
    // FlareDB is not registered here, so the service finds the projects through the gate.
    cloud.photon(&["project", "create", "shop"])?;
    cloud.photon(&["storage", "key", "create", "--project", "shop"])?;
    // The restarted process is still configured for ChainFire.
    cloud.kill_9(STORAGE_PROCESS)?;
    cloud.restart(STORAGE_PROCESS).await?;
    for server in &servers {
        check_bucket(server, &objects).await?;
    }
    print_note(&format!(
        "{writes} writes were acknowledged; {} objects were left, all as written",
        objects.len()
    ));
    Ok(())
}

/// Background clients that write and delete objects.
struct Writers {
    shared: Arc<Shared>,
    tasks: JoinSet<Result<Objects>>,
}

struct Shared {
    servers: [Key; 2],
    stop: AtomicBool,
    writes: AtomicU64,
}

impl Writers {
    fn start(servers: &[Key; 2], seed: u64) -> Self {
        let stop = AtomicBool::new(false);
        let writes = AtomicU64::new(0);
        let shared = Arc::new(Shared { servers: servers.clone(), stop, writes });
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            let shared = Arc::clone(&shared);
            let rng = StdRng::seed_from_u64(seed ^ writer);
            tasks.spawn(async move { shared.write(writer, rng).await });
        }
        Self { shared, tasks }
    }

    /// Waits for more acknowledged writes.
    async fn wait_for_progress(&mut self) -> Result<()> {
        let target = self.shared.writes.load(Ordering::SeqCst) + WRITES;
        let shared = &self.shared;
        let tasks = &mut self.tasks;
        let progress = wait_for("more acknowledged objects", PROGRESS_TIMEOUT, async || {
            if let Some(result) = tasks.try_join_next() {
                return Some(result.map_err(anyhow::Error::from).flatten().map(drop));
            }
            (shared.writes.load(Ordering::SeqCst) >= target).then_some(Ok(()))
        });
        progress.await?
    }

    /// Stops the writers. Returns the number of writes and the remaining objects.
    async fn finish(mut self) -> Result<(u64, Objects)> {
        self.shared.stop.store(true, Ordering::SeqCst);
        let mut objects = Objects::new();
        while let Some(result) = self.tasks.join_next().await {
            objects.extend(result??);
        }
        Ok((self.shared.writes.load(Ordering::SeqCst), objects))
    }
}

impl Shared {
    /// Writes and deletes objects through one process, and verifies each change through the other.
    async fn write(&self, writer: u64, mut rng: StdRng) -> Result<Objects> {
        let mut objects = Objects::new();
        let mut number = 0_u64;
        let mut ticker = interval(WRITE_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.stop.load(Ordering::SeqCst) {
            ticker.tick().await;
            number += 1;
            let key = format!("{writer}/{}", rng.random_range(0..KEYS));
            let server: usize = rng.random_range(0..2);
            if objects.contains_key(&key) && rng.random_ratio(1, 4) {
                let path = format!("{BUCKET}/{key}");
                send_expecting(&self.servers[server], &S3Request::new("DELETE", &path), 204).await?;
                objects.remove(&key);
            } else {
                let write_id = format!("{writer}-{number}");
                put(&self.servers[server], &key, &write_id).await?;
                objects.insert(key.clone(), write_id);
            }
            self.writes.fetch_add(1, Ordering::SeqCst);
            check_object(&self.servers[1 - server], &key, objects.get(&key)).await?;
        }
        Ok(objects)
    }
}

async fn put(server: &Key, key: &str, write_id: &str) -> Result<()> {
    let path = format!("{BUCKET}/{key}");
    let data = s3::data(write_id);
    let headers = [(s3::WRITE_ID_HEADER, write_id)];
    let request = S3Request { headers: &headers, data: &data, ..S3Request::new("PUT", &path) };
    send_expecting(server, &request, 200).await.map(drop)
}

/// Checks that the object is from the write `expected`, or absent for `None`.
async fn check_object(server: &Key, key: &str, expected: Option<&String>) -> Result<()> {
    let path = format!("{BUCKET}/{key}");
    let status = if expected.is_some() { 200 } else { 404 };
    let response = send_expecting(server, &S3Request::new("GET", &path), status).await?;
    let actual =
        expected.map(|_| s3::verified_write_id(&response)).transpose().with_context(|| path.clone())?;
    ensure!(actual.as_ref() == expected, "{path} should be {expected:?}, but is {actual:?}");
    Ok(())
}

/// Checks that the bucket contains exactly `objects`.
async fn check_bucket(server: &Key, objects: &Objects) -> Result<()> {
    let list =
        send_expecting(server, &S3Request { query: "list-type=2", ..S3Request::new("GET", BUCKET) }, 200)
            .await?;
    let keys: Vec<_> = s3::parse_listing(&list)?.into_iter().map(|(key, _)| key).collect();
    ensure!(keys.iter().eq(objects.keys()), "the bucket lists {keys:?}, expected {:?}", objects.keys());
    for (key, write_id) in objects {
        check_object(server, key, Some(write_id)).await?;
    }
    Ok(())
}

/// Sends a request without retries, and checks the response status.
async fn send_expecting(server: &Key, request: &S3Request<'_>, status: u16) -> Result<HttpResponse> {
    let connection = server.connect().await?;
    let response = timeout(RESPONSE_TIMEOUT, server.send_once(connection, request)).await;
    let method = request.method;
    let path = request.path;
    let response = response.with_context(|| format!("{method} {path} timed out"))?;
    response.and_then(|response| response.expect_status(status)).with_context(|| format!("{method} {path}"))
}
