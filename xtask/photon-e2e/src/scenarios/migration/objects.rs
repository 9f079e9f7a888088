//! LightningSTOR itself moves, by the operator's commands: objects are written, read and deleted all the while.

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
    super::{Run, say},
    operator,
};
use crate::{
    cloud::Layout,
    s3::{self, Answer, Asked, Key},
    wait::wait_for,
};

const SERVICE: &str = "lightningstor";
const BUCKET: &str = "/moving";
/// Clients, each with keys of its own.
const WRITERS: u64 = 6;
const KEYS: u64 = 16;
const PACE: Duration = Duration::from_millis(30);
/// Writes in each phase.
const WRITES: u64 = 200;
const PROGRESS_AT_MOST: Duration = Duration::from_secs(60);
const ANSWERED_AT_MOST: Duration = Duration::from_secs(30);
/// LightningSTOR's first process is behind three nodes of FlareDB.
const FIRST: usize = 3;

/// What the object of each key says.
type Objects = BTreeMap<String, String>;

/// No request fails, and in the end each object is there with its own metadata, also for a process that begins anew.
pub(in super::super) async fn objects_move_from_chainfire_to_flaredb_while_they_are_written(
    run: Run,
) -> Result<()> {
    let layout = Layout { dns: false, objects: 2, ..Layout::default() };
    let (mut cloud, _keys) = operator::start(&run.folder, layout).await?;
    let key = Key::create(&cloud)?;
    let servers = [0, 1].map(|process| key.at(cloud.s3_endpoint_of(process)));
    ask(&servers[0], &Asked::new("PUT", BUCKET), 200).await?;
    let mut writers = Writers::start(&servers, run.seed);
    writers.run_on().await?;
    let mut migrator = cloud.start_photon(&["migrate", "run", SERVICE], &run.folder.join("migrate.log"))?;
    operator::until_moved(&cloud, SERVICE, &mut migrator, || Ok(())).await?;
    writers.run_on().await?;
    cloud.photon(&["migrate", "complete", SERVICE])?;
    writers.run_on().await?;
    let (writes, written) = writers.end().await?;
    // FlareDB is not registered here, so the service finds the projects through the gate.
    cloud.photon(&["project", "create", "shop"])?;
    cloud.photon(&["storage", "key", "create", "--project", "shop"])?;
    // Its configuration still names ChainFire.
    cloud.kill_9(FIRST)?;
    cloud.restart(FIRST).await?;
    for server in &servers {
        all_there(server, &written).await?;
    }
    say(&format!("{writes} writes were acknowledged; {} objects were left, all as written", written.len()));
    Ok(())
}

/// Clients at work.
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
        let (stop, writes) = (AtomicBool::new(false), AtomicU64::new(0));
        let shared = Arc::new(Shared { servers: servers.clone(), stop, writes });
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            let (shared, random) = (Arc::clone(&shared), StdRng::seed_from_u64(seed ^ writer));
            tasks.spawn(async move { shared.write(writer, random).await });
        }
        Self { shared, tasks }
    }

    /// Waits for more acknowledged writes.
    async fn run_on(&mut self) -> Result<()> {
        let wanted = self.shared.writes.load(Ordering::SeqCst) + WRITES;
        let (shared, tasks) = (&self.shared, &mut self.tasks);
        let done = wait_for("more acknowledged objects", PROGRESS_AT_MOST, async || {
            if let Some(ended) = tasks.try_join_next() {
                return Some(ended.map_err(anyhow::Error::from).flatten().map(drop));
            }
            (shared.writes.load(Ordering::SeqCst) >= wanted).then_some(Ok(()))
        });
        done.await?
    }

    /// Ends the work; returns how many writes there were, and what they have left.
    async fn end(mut self) -> Result<(u64, Objects)> {
        self.shared.stop.store(true, Ordering::SeqCst);
        let mut objects = Objects::new();
        while let Some(ended) = self.tasks.join_next().await {
            objects.extend(ended??);
        }
        Ok((self.shared.writes.load(Ordering::SeqCst), objects))
    }
}

impl Shared {
    /// Writes and deletes its objects at one process, and reads at the other what came of it.
    async fn write(&self, writer: u64, mut random: StdRng) -> Result<Objects> {
        let (mut objects, mut number) = (Objects::new(), 0_u64);
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.stop.load(Ordering::SeqCst) {
            pace.tick().await;
            number += 1;
            let key = format!("{writer}/{}", random.random_range(0..KEYS));
            let one: usize = random.random_range(0..2);
            if objects.contains_key(&key) && random.random_ratio(1, 4) {
                let path = format!("{BUCKET}/{key}");
                ask(&self.servers[one], &Asked::new("DELETE", &path), 204).await?;
                objects.remove(&key);
            } else {
                let written = format!("{writer}-{number}");
                put(&self.servers[one], &key, &written).await?;
                objects.insert(key.clone(), written);
            }
            self.writes.fetch_add(1, Ordering::SeqCst);
            is_there(&self.servers[1 - one], &key, objects.get(&key)).await?;
        }
        Ok(objects)
    }
}

async fn put(server: &Key, key: &str, written: &str) -> Result<()> {
    let (path, data, headers) = (format!("{BUCKET}/{key}"), s3::data(written), [(s3::WRITTEN, written)]);
    let asked = Asked { headers: &headers, data: &data, ..Asked::new("PUT", &path) };
    ask(server, &asked, 200).await.map(drop)
}

/// Checks that there is this object, or none.
async fn is_there(server: &Key, key: &str, wanted: Option<&String>) -> Result<()> {
    let path = format!("{BUCKET}/{key}");
    let status = if wanted.is_some() { 200 } else { 404 };
    let answer = ask(server, &Asked::new("GET", &path), status).await?;
    let found = wanted.map(|_| s3::written(&answer)).transpose().with_context(|| path.clone())?;
    ensure!(found.as_ref() == wanted, "{path} is {wanted:?}, read was {found:?}");
    Ok(())
}

/// Checks that these objects are there, and no others.
async fn all_there(server: &Key, objects: &Objects) -> Result<()> {
    let list = ask(server, &Asked { query: "list-type=2", ..Asked::new("GET", BUCKET) }, 200).await?;
    let listed: Vec<_> = s3::listed(&list)?.into_iter().map(|(key, _)| key).collect();
    ensure!(listed.iter().eq(objects.keys()), "listed are {listed:?}, written were {:?}", objects.keys());
    for (key, written) in objects {
        is_there(server, key, Some(written)).await?;
    }
    Ok(())
}

/// Asks once; the answer must have this status.
async fn ask(server: &Key, asked: &Asked<'_>, status: u16) -> Result<Answer> {
    let connection = server.connect().await?;
    let answer = timeout(ANSWERED_AT_MOST, server.ask(connection, asked)).await;
    let (method, path) = (asked.method, asked.path);
    let answer = answer.with_context(|| format!("{method} {path} has no answer in time"))?;
    answer.and_then(|answer| answer.must_be(status)).with_context(|| format!("{method} {path}"))
}
