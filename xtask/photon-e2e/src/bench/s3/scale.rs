//! The cost of small requests with a million objects, relative to their cost with 100,000.

use std::sync::Arc;

use anyhow::Result;

use super::{
    OPERATIONS, Store,
    clients::{Round, keep},
    requests::Objects,
};
use crate::bench::{Options, Row};

/// The filter that selects this benchmark. It takes minutes and several GiB of disk, so it never runs by default.
pub(super) const NAME: &str = "million";
const BYTES: usize = 4 << 10;

pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let folder = tempfile::tempdir()?;
    let (_cloud, store) = Store::ours(folder.path(), options.nodes).await?;
    store.create_bucket().await?;
    let objects = Arc::new(Objects::of(BYTES));
    let (mut small, mut large) = (Vec::new(), Vec::new());
    for (numbers, results) in [(0..100_000, &mut small), (100_000..1_000_000, &mut large)] {
        let kept = numbers.end;
        tracing::info!(objects = kept, "filling the bucket");
        keep(&store.key, &objects, numbers).await?;
        for (operation, _, name) in OPERATIONS.into_iter().filter(|(_, bytes, _)| *bytes == BYTES) {
            for &clients in &options.clients {
                let mut sides = Vec::new();
                for number in 0..options.rounds {
                    let round = Round {
                        operation,
                        objects: &objects,
                        clients,
                        kept,
                        number,
                        seconds: options.seconds,
                    };
                    sides.push(store.measure(round, folder.path()).await?);
                }
                results.push((name, clients, sides));
            }
        }
    }
    let pairs = large.iter().zip(&small);
    Ok(pairs
        .map(|((name, clients, large), (.., small))| Row::of(name, "100,000 objects", *clients, large, small))
        .collect())
}
