//! The cost of small requests with a million objects, relative to their cost with 100,000.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, bail};
use tokio::time::sleep;

use super::{
    OPERATIONS, Store,
    clients::{Round, preload},
    requests::Objects,
};
use crate::{
    bench::{Options, Row},
    process,
};

/// The filter that selects this benchmark. It takes minutes and several GiB of disk, so it never runs by
/// default.
pub(super) const NAME: &str = "million";
const BYTES: usize = 4 << 10;
/// The share of a core below which the servers count as idle.
const IDLE_SHARE: f64 = 0.1;
const SETTLE_SECONDS_MAX: u32 = 300;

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
        settle(&store).await?;
        // Gets come first, because puts add objects.
        for (operation, _, name) in OPERATIONS.into_iter().rev().filter(|(_, bytes, _)| *bytes == BYTES) {
            for &clients in &options.clients {
                let mut samples = Vec::new();
                for number in 0..options.rounds {
                    let round = Round {
                        operation,
                        objects: &objects,
                        clients,
                        preloaded,
                        number,
                        seconds: options.seconds,
                    };
                    samples.push(store.measure(round, dir.path()).await?);
                }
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

/// Waits for the compactions that filling has caused, so that their cost is not charged to the next requests.
async fn settle(store: &Store) -> Result<()> {
    let cpu_s = || process::cpu_s(store.pids.iter().copied());
    for _ in 0..SETTLE_SECONDS_MAX {
        let before_s = cpu_s()?;
        sleep(Duration::from_secs(1)).await;
        if cpu_s()? - before_s < IDLE_SHARE {
            return Ok(());
        }
    }
    bail!("the servers are still busy {SETTLE_SECONDS_MAX} s after the bucket was filled")
}
