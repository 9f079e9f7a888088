//! Observes the write path with `strace`, which counts the syncs and timestamps them relative to the
//! acknowledgements.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use tokio::task::JoinSet;

use super::{Run, print_note};
use crate::{
    cloud::{Cloud, Layout},
    process::Process,
    wait::wait_for,
};

const NAMESPACE: &str = "syscalls";
const QUORUM: usize = 2;
const SEQUENTIAL_WRITES: u32 = 50;
const CLIENTS: u32 = 64;
const WRITES_EACH: u32 = 40;
/// Low enough for a busy host, where few requests arrive during one sync.
const WRITES_PER_SYNC_MIN: usize = 2;
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);

/// An `strace` process per node, which records that node's syncs.
struct Traces {
    straces: Vec<Process>,
    files: Vec<PathBuf>,
}

/// The completion time of a sync, in seconds since the epoch.
type SyncedAt = f64;

impl Traces {
    async fn attach(cloud: &Cloud, dir: &Path) -> Result<Self> {
        let mut traces = Self { straces: Vec::new(), files: Vec::new() };
        for (number, pid) in cloud.database_pids().into_iter().enumerate() {
            let file = dir.join(format!("strace-{number}"));
            let log = dir.join(format!("strace-{number}.log"));
            let pid = pid.to_string();
            let output = file.display().to_string();
            #[rustfmt::skip]
            let arguments = ["-f", "-ttt", "-T", "-e", "trace=fdatasync,fsync,sync_file_range", "-p", &pid, "-o", &output];
            traces.straces.push(Process::start("strace", &arguments, &log)?);
            let attached = async || fs::read_to_string(&log).ok()?.contains("attached").then_some(());
            wait_for("strace to attach", ATTACH_TIMEOUT, attached).await?;
            traces.files.push(file);
        }
        Ok(traces)
    }

    /// Detaches and returns each node's syncs, in order.
    fn detach(mut self) -> Result<Vec<Vec<SyncedAt>>> {
        for strace in &mut self.straces {
            strace.terminate()?;
        }
        self.files.iter().map(|file| parse_syncs(&fs::read_to_string(file)?)).collect()
    }
}

/// Parses the completion times of successful syncs from strace's output.
///
/// A line is `PID START fdatasync(N) = 0 <DURATION>`. Where threads interleave, a call is split into an
/// `unfinished` and a `resumed` line, and only the first has the start time.
fn parse_syncs(trace: &str) -> Result<Vec<SyncedAt>> {
    let mut end_times = Vec::new();
    let mut unfinished = std::collections::BTreeMap::new();
    for line in trace.lines().filter(|line| line.contains("sync")) {
        let mut fields = line.split_whitespace();
        let thread = fields.next().context("no thread id")?;
        let time = fields.next().context("no time")?;
        let time: f64 = time.parse().with_context(|| format!("no time in {line:?}"))?;
        if line.ends_with("<unfinished ...>") {
            unfinished.insert(thread.to_owned(), time);
            continue;
        }
        let Some(duration) = line.rsplit_once('<').and_then(|(_, rest)| rest.strip_suffix('>')) else {
            continue;
        };
        let start = if line.contains("resumed>") { unfinished.remove(thread).unwrap_or(time) } else { time };
        if line.contains("= 0") {
            end_times.push(start + duration.parse::<f64>()?);
        }
    }
    end_times.sort_by(f64::total_cmp);
    Ok(end_times)
}

fn now_s() -> Result<f64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64())
}

/// Between the start and the acknowledgement of each write, at least two of three nodes finished a sync.
pub(super) async fn no_write_is_acknowledged_before_a_quorum_has_synced_it(run: Run) -> Result<()> {
    let cloud = Cloud::start(&run.dir, Layout { nodes: 3, dns: false, ..Layout::default() }).await?;
    cloud.create_namespace(NAMESPACE).await?;
    let client = cloud.rdb().await?;
    let traces = Traces::attach(&cloud, &run.dir).await?;
    let mut spans = Vec::new();
    for number in 0..SEQUENTIAL_WRITES {
        let started = now_s()?;
        client.create(NAMESPACE, &format!("key{number}"), "value").await?;
        spans.push((started, now_s()?));
    }
    let nodes = traces.detach()?;
    for (number, (started, acknowledged)) in spans.iter().enumerate() {
        let has_synced =
            |node: &&Vec<SyncedAt>| node.iter().any(|time| started <= time && time <= acknowledged);
        let count = nodes.iter().filter(has_synced).count();
        ensure!(count >= QUORUM, "write {number} was acknowledged with a sync on {count} of 3 nodes");
    }
    Ok(())
}

/// With 64 clients, each node syncs far fewer times than there are writes.
pub(super) async fn one_sync_serves_many_writers(run: Run) -> Result<()> {
    let cloud = Cloud::start(&run.dir, Layout { nodes: 3, dns: false, ..Layout::default() }).await?;
    cloud.create_namespace(NAMESPACE).await?;
    let traces = Traces::attach(&cloud, &run.dir).await?;
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = cloud.rdb().await?;
        clients.spawn(async move {
            for write in 0..WRITES_EACH {
                client.create(NAMESPACE, &format!("{number}/{write}"), "value").await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(result) = clients.join_next().await {
        result??;
    }
    let writes = usize::try_from(CLIENTS * WRITES_EACH)?;
    for (node, syncs) in traces.detach()?.iter().enumerate() {
        print_note(&format!("node {node}: {} syncs for {writes} writes of {CLIENTS} clients", syncs.len()));
        ensure!(!syncs.is_empty(), "node {node} acknowledged writes without any sync");
        ensure!(
            syncs.len() * WRITES_PER_SYNC_MIN <= writes,
            "node {node} synced {} times for {writes} writes",
            syncs.len()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sync_end_times_with_interleaved_threads() {
        let trace = "7 100.5 fdatasync(3) = 0 <0.25>\n\
                     7 101.0 fdatasync(3 <unfinished ...>\n\
                     8 101.1 fdatasync(4) = 0 <0.1>\n\
                     7 101.5 <... fdatasync resumed>) = 0 <0.75>\n\
                     8 102.0 fdatasync(4) = -1 EIO (Input/output error) <0.1>\n";
        assert_eq!(parse_syncs(trace).unwrap(), [100.75, 101.199_999_999_999_99, 101.75]);
    }
}
