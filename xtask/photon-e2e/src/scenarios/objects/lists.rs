//! Listing latency for a very large bucket, with metadata in FlareDB.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;

use super::{Run, print_note, with_bucket};
use crate::{
    budget,
    cloud::Layout,
    s3::{Connection, Key, S3Request},
};

const BUCKET: &str = "/large";
const WRITERS: usize = 64;
/// The number of distinct key prefixes, which equals the page size.
const PREFIXES: usize = 1_000;
/// An odd number, so that the median is a real sample.
const SAMPLES: usize = 101;
const PAGE_LATENCY_MAX: Duration = Duration::from_millis(10);
const PREFIX_LATENCY_MAX: Duration = Duration::from_millis(50);

/// The short version, which reports latencies without enforcing a budget.
pub(in crate::scenarios) async fn bucket_of_a_hundred_thousand_keys_is_listed(run: Run) -> Result<()> {
    measure_listings(run, 100_000).await.map(drop)
}

/// Needs a release build.
pub(in crate::scenarios) async fn bucket_of_a_million_keys_is_listed_in_milliseconds(run: Run) -> Result<()> {
    let (page_latency, prefix_latency) = measure_listings(run, 1_000_000).await?;
    budget::time("a page", page_latency, PAGE_LATENCY_MAX)?;
    budget::time("listing common prefixes", prefix_latency, PREFIX_LATENCY_MAX)?;
    Ok(())
}

/// Returns the median latencies of listing a page of keys and a page of common prefixes.
async fn measure_listings(run: Run, keys: usize) -> Result<(Duration, Duration)> {
    let (_cloud, key) = with_bucket(&run.dir, BUCKET, Layout::default()).await?;
    let started = Instant::now();
    try_join_all((0..WRITERS).map(|writer| write(&key, (writer..keys).step_by(WRITERS)))).await?;
    let write_s = started.elapsed().as_secs_f64();
    let mut connection = key.connect().await?;
    let mut page_samples = Vec::new();
    let mut prefix_samples = Vec::new();
    for sample in 0..SAMPLES {
        // Start throughout the bucket, but early enough to get a full page.
        let query = format!("list-type=2&start-after={:03}", sample * 9);
        page_samples.push(time_listing(&mut connection, &key, &query, "<Key>").await?);
        prefix_samples.push(
            time_listing(&mut connection, &key, "list-type=2&delimiter=%2F", "<CommonPrefixes>").await?,
        );
    }
    let page_latency = median(page_samples);
    let prefix_latency = median(prefix_samples);
    print_note(&format!(
        "{keys} keys were written in {write_s:.0} s; at p50, a page of {PREFIXES} took {page_latency:.1?}, and {PREFIXES} common \
         prefixes {prefix_latency:.1?}, with the records in FlareDB"
    ));
    Ok((page_latency, prefix_latency))
}

/// Writes objects sequentially. Concurrent writers use distant keys.
async fn write(key: &Key, numbers: impl Iterator<Item = usize>) -> Result<()> {
    let mut connection = key.connect().await?;
    for number in numbers {
        let path = format!("{BUCKET}/{:03}/{number}", number % PREFIXES);
        connection
            .request(key, &S3Request { data: b"x", ..S3Request::new("PUT", &path) })
            .await?
            .expect_status(200)?;
    }
    Ok(())
}

/// Times a listing, and checks that it has a full page of `element`.
async fn time_listing(
    connection: &mut Connection,
    key: &Key,
    query: &str,
    element: &str,
) -> Result<Duration> {
    let started = Instant::now();
    let response = connection
        .request(key, &S3Request { query, ..S3Request::new("GET", BUCKET) })
        .await?
        .expect_status(200)?;
    let elapsed = started.elapsed();
    let count = String::from_utf8_lossy(&response.data).matches(element).count();
    ensure!(count == PREFIXES, "{query} has {count} occurrences of {element}");
    Ok(elapsed)
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}
