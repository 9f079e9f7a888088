//! A dead voter stays in the membership. The leader must not retain its log for that voter, nor run out of
//! memory or file descriptors.
//!
//! These scenarios are slow and best run on a release build. `flaredb-raft` has a short version.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::task::JoinSet;

use super::{Run, print_note};
use crate::{
    bulk_load::{commit, key, put, value},
    cloud::{Cloud, Layout},
    process,
};

const NODES: usize = 3;
const NAMESPACE: &str = "level";
const WRITERS: u64 = 32;
/// Each writer cycles through this many keys, so that the data does not grow.
const KEYS: u64 = 500;
const VALUE_BYTES: usize = 1 << 10;
const LONG: Duration = Duration::from_secs(600);
const SHORT: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Applies a service's usual open-file limit as a hard limit.
const LOW_FILE_LIMIT: &[&str] = &["prlimit", "--nofile=1024:1024"];
/// Expires history and idempotency ids quickly, so that they do not affect the measurement.
const STORAGE_CONFIG: &str = "\n[storage]\nhistory_revisions_max = 1000\nhistory_age_min_ms = 1000\nhistory_check_ms = 1000\n\
                       idempotency_age_ms = 10000\ncheckpoint_interval_ms = 5000\n";
/// The growth allowed between the second and the last third of the run, on top of 25 %.
const SLACK: Usage = Usage { log_mib: 64, memory_mib: 64, files: 16 };

pub(super) async fn dead_voter_causes_no_leak_in_ten_minutes(run: Run) -> Result<()> {
    check_leader_usage_is_stable(run, LONG, &[]).await
}

pub(super) async fn dead_voter_causes_no_leak_in_ten_minutes_with_file_limit(run: Run) -> Result<()> {
    check_leader_usage_is_stable(run, LONG, LOW_FILE_LIMIT).await
}

pub(super) async fn dead_voter_causes_no_leak_in_one_minute_with_file_limit(run: Run) -> Result<()> {
    check_leader_usage_is_stable(run, SHORT, LOW_FILE_LIMIT).await
}

async fn check_leader_usage_is_stable(
    run: Run,
    duration: Duration,
    wrapper: &'static [&'static str],
) -> Result<()> {
    let layout =
        Layout { nodes: NODES, dns: false, flaredb_config: STORAGE_CONFIG, wrapper, ..Layout::default() };
    let mut cloud = Cloud::start(&run.dir, layout).await?;
    cloud.create_namespace(NAMESPACE).await?;
    let leader = cloud.leader().await?;
    let node = Node {
        pid: *cloud.database_pids().get(leader).context("the leader is not running")?,
        log: run.dir.join(format!("flaredb-{}", leader + 1)).join("raft").join("log"),
    };
    let dead = (leader + 1) % NODES;
    cloud.kill_9(dead)?;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = cloud.rdb().await?;
        writers.spawn(async move {
            for number in 0_u64.. {
                let key = key(writer * KEYS + number % KEYS);
                let value = value(number, VALUE_BYTES);
                commit(&client, NAMESPACE, vec![put(key, value)]).await?;
            }
            Ok::<_, anyhow::Error>(())
        });
    }
    let mut thirds = [Usage::default(); 3];
    for third in &mut thirds {
        *third = node.peak_usage(duration / 3, &mut writers).await?;
    }
    let final_leader = cloud.leader().await?;
    ensure!(
        final_leader == leader,
        "leadership moved to node {final_leader} from the measured node {leader}"
    );
    let [_warming_up, middle, end] = thirds;
    print_note(&format!("peak usage in the second third: {middle:?}; in the last: {end:?}"));
    end.check_growth_since(middle)?;
    drop(writers);
    let started = Instant::now();
    cloud.restart(dead).await?;
    print_note(&format!("the dead voter was ready {:.1} s after its start", started.elapsed().as_secs_f64()));
    Ok(())
}

/// A node's resource usage.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    log_mib: u64,
    memory_mib: u64,
    files: u64,
}

impl Usage {
    fn parts(self) -> [(&'static str, u64); 3] {
        [("MiB of log", self.log_mib), ("MiB of memory", self.memory_mib), ("open files", self.files)]
    }

    fn check_growth_since(self, before: Self) -> Result<()> {
        for (((resource, current), (_, before)), (_, slack)) in
            self.parts().into_iter().zip(before.parts()).zip(SLACK.parts())
        {
            ensure!(current <= before + before / 4 + slack, "{resource} grew from {before} to {current}");
        }
        Ok(())
    }
}

struct Node {
    pid: u32,
    log: PathBuf,
}

impl Node {
    /// Samples the usage for `duration` and returns the peak of each resource. Fails if a writer does.
    async fn peak_usage(&self, duration: Duration, writers: &mut JoinSet<Result<()>>) -> Result<Usage> {
        let started = Instant::now();
        let mut peak = Usage::default();
        while started.elapsed() < duration {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let current = self.usage()?;
            peak = Usage {
                log_mib: peak.log_mib.max(current.log_mib),
                memory_mib: peak.memory_mib.max(current.memory_mib),
                files: peak.files.max(current.files),
            };
            if let Some(result) = writers.try_join_next() {
                result??;
            }
        }
        Ok(peak)
    }

    fn usage(&self) -> Result<Usage> {
        let files = fs::read_dir(format!("/proc/{}/fd", self.pid)).context("the leader has exited")?.count();
        let mut log_bytes = 0;
        for file in fs::read_dir(&self.log)? {
            // The file may have been deleted since it was listed.
            log_bytes += file?.metadata().map_or(0, |file| file.len());
        }
        let memory_mib = process::resident_bytes(self.pid)? >> 20;
        Ok(Usage { log_mib: log_bytes >> 20, memory_mib, files: u64::try_from(files)? })
    }
}
