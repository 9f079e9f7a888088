//! The cost of small requests with a million objects, relative to their cost with 100,000.

use std::{path::Path, sync::Arc, time::Instant};

use anyhow::Result;

use super::{
    OPERATIONS, Store,
    clients::{Round, preload},
    requests::Objects,
};
use crate::{
    bench::{
        Options, Row,
        load::settle,
        results::{Figure, Measurement, note_figure},
    },
    process,
};

/// The filter that selects this benchmark. It takes minutes and several GiB of disk, so it never runs by
/// default.
pub(super) const NAME: &str = "million";
const BYTES: usize = 4 << 10;

pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let (_cloud, store) = Store::start_lightningstor(dir.path(), options.nodes).await?;
    store.create_bucket().await?;
    let objects = Arc::new(Objects::with_size(BYTES));
    let mut small = Vec::new();
    let mut large = Vec::new();
    for (numbers, results) in [(0..100_000, &mut small), (100_000..1_000_000, &mut large)] {
        let preloaded = numbers.end;
        tracing::info!(objects = preloaded, "filling the bucket");
        preload(&store.key, &objects, numbers).await?;
        settle(&store.pids).await?;
        // Gets come first, because puts add objects.
        for (operation, _, name) in OPERATIONS.into_iter().rev().filter(|(_, bytes, _)| *bytes == BYTES) {
            for &clients in &options.clients {
                let seconds = options.seconds;
                let first = Round { operation, objects: &objects, clients, preloaded, number: 0, seconds };
                let (samples, read_bytes) = measure_rounds(&store, first, options.rounds, dir.path()).await?;
                let figure = format!("{name} ({clients}), {preloaded} objects: read from disk per request");
                note_figure(Figure::new(figure, read_bytes, "bytes"));
                results.push((name, clients, samples));
            }
        }
    }
    let pairs = large.iter().zip(&small);
    Ok(pairs
        .map(|((name, clients, large), (.., small))| {
            Row::from_rounds(name, "100,000 objects", *clients, large, small)
        })
        .collect())
}

/// Returns a sample per round, and the mean bytes that a request reads from disk.
#[expect(clippy::cast_precision_loss, reason = "a figure for a table")]
async fn measure_rounds(
    store: &Store,
    first: Round<'_>,
    rounds: u32,
    dir: &Path,
) -> Result<(Vec<Measurement>, f64)> {
    let read_before = process::read_bytes(dir)?;
    let mut samples = Vec::new();
    let mut requests = 0.0;
    for number in 0..rounds {
        let started_at = Instant::now();
        let sample = store.measure(Round { number, ..first }, dir).await?;
        // The warm-up reads too.
        requests += sample.rate * started_at.elapsed().as_secs_f64();
        samples.push(sample);
    }
    let read_bytes = process::read_bytes(dir)?.saturating_sub(read_before);
    Ok((samples, read_bytes as f64 / requests))
}
