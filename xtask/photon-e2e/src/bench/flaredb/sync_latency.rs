//! Measures the disk's sync, which every write of a single client must wait for.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};

use crate::bench::results::{Figure, note_figure};

const SYNCS: usize = 256;
/// About the size of a put's log entry.
const RECORD_BYTES: usize = 512;

/// Notes the median latency of one writer, and of as many as there are nodes on this disk. Returns the
/// former. Blocks.
pub(super) fn measure(dir: &Path, nodes: usize) -> Result<Duration> {
    let alone = median_latency(dir, 1)?;
    note_figure(Figure::new("write and fdatasync", alone.as_secs_f64() * 1e6, "µs"));
    if nodes > 1 {
        let name = format!("write and fdatasync, {nodes} at once");
        note_figure(Figure::new(name, median_latency(dir, nodes)?.as_secs_f64() * 1e6, "µs"));
    }
    Ok(alone)
}

fn median_latency(dir: &Path, writers: usize) -> Result<Duration> {
    let files: Vec<File> = (0..writers).map(|_| allocate(dir)).collect::<io::Result<_>>()?;
    thread::scope(|scope| {
        let threads: Vec<_> = files.iter().map(|file| scope.spawn(move || append_records(file))).collect();
        let mut latencies = Vec::new();
        for thread in threads {
            latencies.extend(thread.join().map_err(|_panic| anyhow!("a writer panicked"))??);
        }
        latencies.sort_unstable();
        Ok(latencies[latencies.len() / 2])
    })
}

/// Writes the whole file first, so that later syncs change no metadata. That is a log's best case.
fn allocate(dir: &Path) -> io::Result<File> {
    let file = tempfile::tempfile_in(dir)?;
    file.write_all_at(&vec![0; SYNCS * RECORD_BYTES], 0)?;
    file.sync_all()?;
    Ok(file)
}

fn append_records(file: &File) -> io::Result<Vec<Duration>> {
    let append = |offset| {
        let started = Instant::now();
        file.write_all_at(&[1; RECORD_BYTES], offset)?;
        file.sync_data()?;
        Ok(started.elapsed())
    };
    (0..).step_by(RECORD_BYTES).take(SYNCS).map(append).collect()
}
