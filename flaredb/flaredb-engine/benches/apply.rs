//! Measures the CPU time of reads and of applied writes, including the resulting flushes and compactions.
//!
//! The workload puts 256-byte values to 100,000 preloaded 64-byte keys. Like a server, it retains 200,000
//! puts of history and flushes after every 64 MiB of entries. Each output line measures 500,000 puts, or
//! `PUTS` with `cargo bench -p flaredb-engine -- PUTS`.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::{collections::VecDeque, error::Error, fs, thread::JoinHandle, time::Instant};

use bytes::Bytes;
use flaredb_engine::{Applied, Engine, EngineError, Entry, NamespaceId, Options, Region, RegionId};
use flaredb_proto::v1::{
    CasCommit, CompactHistory, CreateNamespaceRequest, FlareRequest, NamespaceMode, Write,
    flare_request::Command, write::Op,
};
use prost::Message as _;

/// The allocator that the server uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const KEYS: u64 = 100_000;
const VALUE_BYTES: usize = 256;
const FLUSH_THRESHOLD_BYTES: usize = 64 << 20;
const HISTORY_PUTS: u64 = 200_000;
/// The number of puts between history compactions.
const COMPACT_INTERVAL_PUTS: u64 = 20_000;
/// Clock ticks per second, the unit of CPU time in `/proc`.
const TICKS_PER_S: f64 = 100.0;

type BenchResult<T> = Result<T, Box<dyn Error>>;

/// The number of entries per `apply` call, and of puts per entry.
#[derive(Clone, Copy)]
struct BatchShape {
    entries: u64,
    puts: u64,
}

struct Workload {
    region: Region,
    index: u64,
    random: u64,
    unflushed_bytes: usize,
    flush: Option<JoinHandle<Result<u64, EngineError>>>,
    /// Compaction points, as (revision, total puts at that revision).
    revisions: VecDeque<(u64, u64)>,
    revision: u64,
    puts: u64,
}

fn main() -> BenchResult<()> {
    let puts = std::env::args().find_map(|arg| arg.parse().ok()).unwrap_or(500_000);
    println!("{:>7}  {:>5}  {:>10}  {:>10}  {:>10}", "ENTRIES", "PUTS", "CPU US/PUT", "US/PUT", "CPU US/GET");
    for (entries, batch) in [(1, 1), (32, 1), (1, 32), (4, 32), (1024, 1)] {
        let dir = tempfile::tempdir()?;
        let mut workload = Workload::open(&dir)?;
        let put = workload.put(BatchShape { entries, puts: batch }, puts)?;
        let get = workload.get(puts)?;
        println!(
            "{entries:>7}  {batch:>5}  {:>10.2}  {:>10.2}  {:>10.2}",
            put.cpu_us, put.wall_us, get.cpu_us
        );
    }
    Ok(())
}

/// CPU and wall-clock time per operation.
struct Cost {
    cpu_us: f64,
    wall_us: f64,
}

/// Runs `work`, which returns its operation count, and computes the cost per operation.
fn measure(work: impl FnOnce() -> BenchResult<u64>) -> BenchResult<Cost> {
    let cpu_start = cpu_s()?;
    let start = Instant::now();
    let scale = 1e6 / work()? as f64;
    let cpu_us = (cpu_s()? - cpu_start) * scale;
    let wall_seconds = start.elapsed().as_secs_f64();
    Ok(Cost { cpu_us, wall_us: wall_seconds * scale })
}

impl Workload {
    fn open(dir: &tempfile::TempDir) -> BenchResult<Self> {
        let region = Engine::open(dir.path(), Options::default())?.region(RegionId(1))?;
        let create = CreateNamespaceRequest {
            name: "bench".to_owned(),
            mode: NamespaceMode::Strong.into(),
            ..Default::default()
        };
        let mut workload = Self {
            region,
            index: 0,
            random: 0x9e37_79b9_7f4a_7c15,
            unflushed_bytes: 0,
            flush: None,
            revisions: VecDeque::new(),
            revision: 0,
            puts: 0,
        };
        workload.apply(&[(0, encode(Command::CreateNamespace(create)))])?;
        for first in (0..KEYS).step_by(1_000) {
            let keys: Vec<u64> = (first..first + 1_000).collect();
            workload.apply(&[commit(&keys, 0)])?;
        }
        workload.region.flush()?;
        Ok(workload)
    }

    /// Applies `(put count, encoded command)` pairs.
    fn apply(&mut self, commands: &[(u64, Bytes)]) -> BenchResult<()> {
        let entries: Vec<_> = (self.index + 1..)
            .zip(commands)
            .map(|(index, (_, command))| Entry { index, command: Some(command) })
            .collect();
        self.index += entries.len() as u64;
        self.region.apply(&entries, Applied { index: self.index, host: Bytes::new() })?;
        for (puts, command) in commands {
            self.puts += puts;
            self.revision += u64::from(*puts > 0);
            self.unflushed_bytes += command.len();
        }
        if self.unflushed_bytes >= FLUSH_THRESHOLD_BYTES {
            self.unflushed_bytes = 0;
            self.wait_for_flush()?;
            let region = self.region.clone();
            self.flush = Some(std::thread::spawn(move || region.flush()));
        }
        Ok(())
    }

    fn wait_for_flush(&mut self) -> BenchResult<()> {
        if let Some(flush) = self.flush.take() {
            flush.join().map_err(|_panicked| "a flush panicked")??;
        }
        Ok(())
    }

    fn put(&mut self, shape: BatchShape, puts: u64) -> BenchResult<Cost> {
        measure(|| {
            let first = self.puts;
            while self.puts < first + puts {
                let commands: Vec<_> = (0..shape.entries).map(|_| self.command(shape.puts)).collect();
                self.apply(&commands)?;
                self.compact_history()?;
            }
            self.wait_for_flush()?;
            self.region.flush()?;
            Ok(self.puts - first)
        })
    }

    fn get(&mut self, gets: u64) -> BenchResult<Cost> {
        measure(|| {
            for _ in 0..gets {
                let key = encode_key(self.random_key());
                self.region.get(NamespaceId(1), &key)?.0.ok_or("a record is missing")?;
            }
            Ok(gets)
        })
    }

    /// Builds a command that puts random keys.
    fn command(&mut self, puts: u64) -> (u64, Bytes) {
        let keys: Vec<_> = (0..puts).map(|_| self.random_key()).collect();
        commit(&keys, self.random)
    }

    fn random_key(&mut self) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % KEYS
    }

    fn compact_history(&mut self) -> BenchResult<()> {
        if self.revisions.back().is_none_or(|(_, puts)| puts + COMPACT_INTERVAL_PUTS <= self.puts) {
            self.revisions.push_back((self.revision, self.puts));
        }
        let is_expired = |(_, puts): &(u64, u64)| puts + HISTORY_PUTS < self.puts;
        let Some((revision, _)) = self.revisions.pop_front_if(|point| is_expired(point)) else {
            return Ok(());
        };
        loop {
            let compact = CompactHistory { namespace_id: 1, revision, ids_revision: None };
            self.apply(&[(0, encode(Command::CompactHistory(compact)))])?;
            if self.region.namespace("bench").is_some_and(|info| info.oldest_revision > revision) {
                return Ok(());
            }
        }
    }
}

fn commit(keys: &[u64], seed: u64) -> (u64, Bytes) {
    let mut sorted: Vec<_> = keys.to_vec();
    sorted.sort_unstable();
    sorted.dedup();
    let writes: Vec<_> = sorted
        .iter()
        .map(|key| Write { key: encode_key(*key), op: Some(Op::Put(value(*key ^ seed))) })
        .collect();
    let puts = writes.len() as u64;
    (puts, encode(Command::CasCommit(CasCommit { namespace_id: 1, writes, ..Default::default() })))
}

fn encode_key(key: u64) -> Bytes {
    // Scatter the keys, because real workloads do not write in key order.
    format!("/bench/{:016x}/{key:040}", key.wrapping_mul(0x9e37_79b9_7f4a_7c15)).into()
}

/// Returns a value that is half compressible, like text.
fn value(mut seed: u64) -> Bytes {
    let mut value = vec![b'v'; VALUE_BYTES];
    for word in value[..VALUE_BYTES / 2].as_chunks_mut::<8>().0 {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        word.copy_from_slice(&seed.to_le_bytes());
    }
    value.into()
}

fn encode(command: Command) -> Bytes {
    FlareRequest { command: Some(command) }.encode_to_vec().into()
}

/// The user and system CPU time of this process, in seconds.
fn cpu_s() -> BenchResult<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let fields: Vec<_> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |index: usize| {
        fields
            .get(index)
            .ok_or("/proc/self/stat has too few fields")?
            .parse::<f64>()
            .map_err(Box::<dyn Error>::from)
    };
    Ok((ticks(11)? + ticks(12)?) / TICKS_PER_S)
}
