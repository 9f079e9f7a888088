//! A voter that died and stays configured: the leader must not keep its log for it, nor run out of memory or files. By name
//! only, because it takes long; `flaredb-raft` has the short form. Best of a release build.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::task::JoinSet;

use super::{Run, say};
use crate::{
    bulk_load::{commit, key, put, value},
    cloud::{Cloud, Layout},
    process,
};

const NODES: usize = 3;
const NAMESPACE: &str = "level";
const WRITERS: u64 = 32;
/// Each writer goes over so many keys again and again, so that the data does not grow.
const KEYS: u64 = 500;
const VALUE_BYTES: usize = 1 << 10;
const LONG: Duration = Duration::from_secs(600);
const SHORT: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// What a service is usually given, and cannot raise here.
const FEW_FILES: &[&str] = &["prlimit", "--nofile=1024:1024"];
/// History and the ids of commits are no part of this.
const STORAGE: &str = "\n[storage]\nhistory_revisions_max = 1000\nhistory_age_min_ms = 1000\nhistory_check_ms = 1000\n\
                       idempotency_age_ms = 10000\ncheckpoint_interval_ms = 5000\n";
/// What may be more in the last third than in the one before it, beside a quarter.
const SLACK: Use = Use { log_mib: 64, memory_mib: 64, files: 16 };

/// Ten minutes of writes.
pub(super) async fn leader_stays_level_for_ten_minutes_beside_a_dead_voter(run: Run) -> Result<()> {
    stays_level(run, LONG, &[]).await
}

/// The same where the processes may have few files open.
pub(super) async fn leader_stays_level_for_ten_minutes_with_few_files_beside_a_dead_voter(
    run: Run,
) -> Result<()> {
    stays_level(run, LONG, FEW_FILES).await
}

/// One minute of that.
pub(super) async fn leader_stays_level_for_a_minute_with_few_files_beside_a_dead_voter(
    run: Run,
) -> Result<()> {
    stays_level(run, SHORT, FEW_FILES).await
}

async fn stays_level(run: Run, length: Duration, wrapper: &'static [&'static str]) -> Result<()> {
    let layout = Layout { nodes: NODES, dns: false, storage: STORAGE, wrapper, ..Layout::default() };
    let mut cloud = Cloud::start(&run.folder, layout).await?;
    cloud.create_namespace(NAMESPACE).await?;
    let leader = cloud.leader().await?;
    let node = Node {
        pid: *cloud.database_pids().get(leader).context("the leader does not run")?,
        log: run.folder.join(format!("flaredb-{}", leader + 1)).join("raft").join("log"),
    };
    let dead = (leader + 1) % NODES;
    cloud.kill_9(dead)?;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = cloud.rdb().await?;
        writers.spawn(async move {
            for number in 0_u64.. {
                let (key, value) = (key(writer * KEYS + number % KEYS), value(number, VALUE_BYTES));
                commit(&client, NAMESPACE, vec![put(key, value)]).await?;
            }
            Ok::<_, anyhow::Error>(())
        });
    }
    let mut thirds = [Use::default(); 3];
    for third in &mut thirds {
        *third = node.most(length / 3, &mut writers).await?;
    }
    let last = cloud.leader().await?;
    ensure!(last == leader, "node {last} leads instead of node {leader}, which was watched");
    let [_warming_up, middle, end] = thirds;
    say(&format!("most of the second third: {middle:?}; of the last: {end:?}"));
    end.is_level_with(middle)?;
    drop(writers);
    let started = Instant::now();
    cloud.restart(dead).await?;
    say(&format!("the dead voter was ready {:.1} s after its start", started.elapsed().as_secs_f64()));
    Ok(())
}

/// What a node takes of the machine.
#[derive(Clone, Copy, Debug, Default)]
struct Use {
    log_mib: u64,
    memory_mib: u64,
    files: u64,
}

impl Use {
    fn parts(self) -> [(&'static str, u64); 3] {
        [("MiB of log", self.log_mib), ("MiB of memory", self.memory_mib), ("open files", self.files)]
    }

    fn is_level_with(self, before: Self) -> Result<()> {
        for (((what, now), (_, before)), (_, slack)) in
            self.parts().into_iter().zip(before.parts()).zip(SLACK.parts())
        {
            ensure!(now <= before + before / 4 + slack, "{what} grew from {before} to {now}");
        }
        Ok(())
    }
}

struct Node {
    pid: u32,
    log: PathBuf,
}

impl Node {
    /// The most of each that was seen while writes went on for so long.
    async fn most(&self, length: Duration, writers: &mut JoinSet<Result<()>>) -> Result<Use> {
        let (started, mut most) = (Instant::now(), Use::default());
        while started.elapsed() < length {
            tokio::time::sleep(LOOK_EVERY).await;
            let now = self.takes()?;
            most = Use {
                log_mib: most.log_mib.max(now.log_mib),
                memory_mib: most.memory_mib.max(now.memory_mib),
                files: most.files.max(now.files),
            };
            if let Some(ended) = writers.try_join_next() {
                ended??;
            }
        }
        Ok(most)
    }

    fn takes(&self) -> Result<Use> {
        let files = fs::read_dir(format!("/proc/{}/fd", self.pid)).context("the leader has ended")?.count();
        let mut log_bytes = 0;
        for file in fs::read_dir(&self.log)? {
            // One that is gone by now takes nothing.
            log_bytes += file?.metadata().map_or(0, |file| file.len());
        }
        let memory_mib = process::resident_bytes(self.pid)? >> 20;
        Ok(Use { log_mib: log_bytes >> 20, memory_mib, files: u64::try_from(files)? })
    }
}
