//! Checks that the Raft log recovers from a power cut at any byte of its writes.
//!
//! A node first runs a workload on a disk that records every operation. For many points in that recording,
//! the test then builds the disk that a power cut would leave and starts a node on it. The node must start,
//! and must have every entry acknowledged before the cut.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use flaredb_raft::{
    Applied, CheckpointConfig, CommandEntry, EntrySummary, FatalHook, Group, LogConfig, LogSummary, Node,
    NodeConfig, Role, SnapshotChunk, SnapshotReader, SnapshotWriter, StateMachine,
    simulation::{self, SimulatedDisk},
};
use tokio::runtime::Runtime;

use crate::{
    disk::{Content, Disk},
    entropy,
    recording::{RecordingDisk, Step, Steps},
    rng::SeededRng,
    run::scratch_dir,
};

/// The number of commands in the recorded workload.
const COMMANDS: u64 = 3_000;
const WRITERS: u64 = 8;

/// The statistics and findings of a power cut test.
#[derive(Debug)]
pub(crate) struct PowerCutReport {
    pub(crate) points: usize,
    pub(crate) steps: usize,
    pub(crate) syncs: usize,
    pub(crate) acknowledged: usize,
    pub(crate) findings: Vec<String>,
}

/// Records one workload and simulates a power cut at `points` random points in it.
pub(crate) fn run(points: u64, seed: u64, jobs: usize) -> Result<PowerCutReport> {
    let steps = std::thread::spawn(move || record(seed))
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    let mut rng = SeededRng::new(seed);
    let mut cut_points: Vec<usize> = (0..points).map(|_| rng.index(steps.len())).collect();
    cut_points.sort_unstable();
    let findings: Mutex<Vec<String>> = Mutex::default();
    let points_per_job = cut_points.len().div_ceil(jobs.max(1)).max(1);
    std::thread::scope(|scope| {
        let workers: Vec<_> = cut_points
            .chunks(points_per_job)
            .map(|points| {
                let steps = &steps;
                let findings = &findings;
                let rng = rng.fork();
                scope.spawn(move || cut_at(steps, points, rng, findings))
            })
            .collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    let count = |predicate: fn(&Step) -> bool| steps.iter().filter(|step| predicate(step)).count();
    Ok(PowerCutReport {
        points: cut_points.len(),
        steps: steps.len(),
        syncs: count(|step| matches!(step, Step::Sync { .. })),
        acknowledged: count(|step| matches!(step, Step::Acknowledged(_))),
        findings: findings.into_inner().unwrap_or_else(PoisonError::into_inner),
    })
}

/// A state machine that stores only its applied index, because only the log is under test.
struct IndexOnlyStateMachine {
    applied: Mutex<Applied>,
    flushed: Mutex<Applied>,
    steps: Steps,
}

impl IndexOnlyStateMachine {
    fn new(initial: Applied, steps: Steps) -> Self {
        Self { applied: Mutex::new(initial.clone()), flushed: Mutex::new(initial), steps }
    }

    fn get(mutex: &Mutex<Applied>) -> Applied {
        mutex.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl StateMachine for IndexOnlyStateMachine {
    fn applied(&self) -> io::Result<Applied> {
        Ok(Self::get(&self.applied))
    }

    fn apply(&self, entries: Vec<CommandEntry>, applied: Applied) -> io::Result<Vec<Bytes>> {
        *self.applied.lock().unwrap_or_else(PoisonError::into_inner) = applied;
        Ok(entries.iter().map(|entry| Bytes::copy_from_slice(&entry.index.to_be_bytes())).collect())
    }

    fn flush(&self) -> io::Result<u64> {
        let applied = Self::get(&self.applied);
        *self.flushed.lock().unwrap_or_else(PoisonError::into_inner) = applied.clone();
        self.steps.push(Step::Flushed(applied.clone()));
        Ok(applied.index)
    }

    fn flushed_index(&self) -> u64 {
        Self::get(&self.flushed).index
    }

    fn snapshot(&self) -> io::Result<Box<dyn SnapshotReader>> {
        Ok(Box::new(EmptySnapshot(Self::get(&self.applied))))
    }

    fn install(&self) -> io::Result<Box<dyn SnapshotWriter>> {
        Err(io::Error::other("a single node gets no snapshot"))
    }
}

struct EmptySnapshot(Applied);

impl SnapshotReader for EmptySnapshot {
    fn applied(&self) -> Applied {
        self.0.clone()
    }

    fn read(&self, _cursor: &[u8], _bytes_max: usize) -> io::Result<SnapshotChunk> {
        Ok(SnapshotChunk::default())
    }
}

fn config(dir: &Path, disk: Arc<dyn SimulatedDisk>) -> NodeConfig {
    NodeConfig {
        log: LogConfig {
            segment_bytes: 32 << 10,
            retained_bytes: 128 << 10,
            prefill_bytes: 0,
            cache_bytes_max: 16 << 10,
            ..LogConfig::default()
        },
        checkpoint: CheckpointConfig {
            log_bytes: 64 << 10,
            interval: Duration::from_secs(1),
            entries_kept: 20,
        },
        // Fatal errors can be ignored here, because they surface as a failed start or write.
        fatal: FatalHook::new(|_error| {}),
        simulated: Some(disk),
        ..NodeConfig::new("power", 1, dir)
    }
}

fn runtime() -> Result<Runtime> {
    simulation::block_inline();
    Ok(tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?)
}

/// Runs the workload on a single node, and returns the recorded disk operations.
fn record(seed: u64) -> Result<Vec<Step>> {
    entropy::seed(seed);
    let runtime = runtime()?;
    let dir = tempfile::tempdir_in(scratch_dir())?;
    let steps = Steps::default();
    let mut rng = SeededRng::new(seed);
    let disk = Arc::new(RecordingDisk::new(Disk::new(rng.fork()).mount(), steps.clone()));
    runtime.block_on(async {
        let node = Node::open(config(dir.path(), disk)).await?;
        let state_machine = IndexOnlyStateMachine::new(Applied::default(), steps.clone());
        let group = node.region(1, Arc::new(state_machine)).await?;
        group.initialize([(1, "node-1".to_owned())]).await?;
        let mut leadership = group.watch_leadership();
        leadership.wait_for(|current| current.role == Role::Leader).await?;
        let writers = (0..WRITERS).map(|_| write(&group, &steps, rng.fork()));
        futures::future::try_join_all(writers).await?;
        anyhow::Ok(())
    })?;
    Ok(steps.take())
}

async fn write(group: &Group, steps: &Steps, mut rng: SeededRng) -> Result<()> {
    for _command in 0..COMMANDS / WRITERS {
        let length = if rng.permille(50) { rng.index(12_000) } else { rng.index(600) };
        let index = group.propose(Bytes::from(vec![7; length])).await?;
        let index = index.first_chunk().map(|index| u64::from_be_bytes(*index)).context("no index")?;
        let log = group.log_summary(index).await?;
        if let Some(entry) = log.entries.first().filter(|entry| entry.index == index) {
            steps.push(Step::Acknowledged(*entry));
        }
        let pause_ms = rng.below(40);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
    Ok(())
}

/// The files and acknowledged entries at a point in the recording.
#[derive(Default)]
struct ReplayState {
    names: BTreeMap<PathBuf, usize>,
    files: BTreeMap<usize, Content>,
    acknowledged: BTreeMap<u64, EntrySummary>,
    flushed: Applied,
}

impl ReplayState {
    fn apply(&mut self, step: &Step) {
        match step {
            Step::Create(file, path) => {
                self.names.insert(path.clone(), *file);
                self.files.insert(*file, Content::default());
            }
            Step::Delete(path) => {
                self.names.remove(path).and_then(|file| self.files.remove(&file));
            }
            Step::Rename(from, to) => {
                if let Some(file) = self.names.remove(from) {
                    self.names.insert(to.clone(), file);
                }
            }
            Step::Write { file, offset, bytes } => {
                self.change(*file, |content| content.write(*offset, bytes))
            }
            Step::Truncate { file, length } => self.change(*file, |content| content.truncate(*length)),
            Step::Sync { file } => self.change(*file, Content::sync),
            Step::Acknowledged(entry) => drop(self.acknowledged.insert(entry.index, *entry)),
            Step::Flushed(applied) => self.flushed = applied.clone(),
        }
    }

    fn change(&mut self, file: usize, change: impl FnOnce(&mut Content)) {
        if let Some(content) = self.files.get_mut(&file) {
            change(content);
        }
    }

    /// Returns the files, placed in `dir`, that a power cut during step `next` would leave.
    fn files_after_power_cut(&self, next: &Step, dir: &Path, rng: &mut SeededRng) -> Vec<(PathBuf, Content)> {
        let loss_mode = rng.below(4);
        let surviving_file = |(path, file): (&PathBuf, &usize)| {
            let mut content = self.files.get(file)?.clone();
            if let Step::Write { file: written_file, offset, bytes } = next
                && written_file == file
            {
                content.write(*offset, &bytes[..rng.index(bytes.len() + 1)]);
            }
            let content = match loss_mode {
                0 => content.synced_only(),
                1 => content.after_power_cut(rng),
                _ => content.with_all_writes(),
            };
            Some((dir.join(path.file_name()?), content))
        };
        self.names.iter().filter_map(surviving_file).collect()
    }
}

fn cut_at(steps: &[Step], points: &[usize], mut rng: SeededRng, findings: &Mutex<Vec<String>>) -> Result<()> {
    let mut state = ReplayState::default();
    let mut replayed_count = 0;
    for &point in points {
        for step in &steps[replayed_count..point] {
            state.apply(step);
        }
        replayed_count = point;
        if let Err(error) = check(&state, &steps[point], &mut rng) {
            let mut findings = findings.lock().unwrap_or_else(PoisonError::into_inner);
            findings.push(format!("cut in step {point}: {error:#}"));
        }
    }
    Ok(())
}

fn check(state: &ReplayState, next: &Step, rng: &mut SeededRng) -> Result<()> {
    let dir = tempfile::tempdir_in(scratch_dir())?;
    let log_dir = dir.path().join("log");
    std::fs::create_dir(&log_dir)?;
    let files = state.files_after_power_cut(next, &log_dir, rng);
    let disk = Disk::with_files(files, rng.fork())?.mount();
    let log = runtime()?.block_on(reopen(dir.path(), disk, state.flushed.clone()))?;
    compare(state, &log)
}

async fn reopen(dir: &Path, disk: Arc<dyn SimulatedDisk>, flushed: Applied) -> Result<LogSummary> {
    let node = Node::open(config(dir, disk)).await?;
    let group = node.region(1, Arc::new(IndexOnlyStateMachine::new(flushed, Steps::default()))).await?;
    let log = group.log_summary(1).await?;
    node.shutdown().await;
    Ok(log)
}

fn compare(state: &ReplayState, log: &LogSummary) -> Result<()> {
    if log.purged_index > state.flushed.index {
        bail!(
            "the log is purged up to {}, the state is flushed up to {}",
            log.purged_index,
            state.flushed.index
        );
    }
    let recovered_entries: BTreeMap<u64, &EntrySummary> =
        log.entries.iter().map(|entry| (entry.index, entry)).collect();
    for (index, entry) in state.acknowledged.range(log.purged_index + 1..) {
        if recovered_entries.get(index) != Some(&entry) {
            bail!("entry {index} was acknowledged, and is {:?}", recovered_entries.get(index));
        }
    }
    Ok(())
}
