//! Lists of a bucket with very many keys, whose records are in FlareDB.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;

use super::{Run, say, with_bucket};
use crate::{
    budget,
    cloud::Layout,
    s3::{Asked, Connection, Key},
};

const BUCKET: &str = "/large";
const WRITERS: usize = 64;
/// What keys begin with, up to a slash. A page has as many.
const FOLDERS: usize = 1_000;
/// How often each list is asked for. An odd number has one in its middle.
const TIMES: usize = 101;
const PAGE_AT_MOST: Duration = Duration::from_millis(10);
const FOLDERS_AT_MOST: Duration = Duration::from_millis(50);

/// The short form, which measures and does not judge.
pub(in crate::scenarios) async fn bucket_of_a_hundred_thousand_keys_is_listed(run: Run) -> Result<()> {
    list(run, 100_000).await.map(drop)
}

/// For a release build.
pub(in crate::scenarios) async fn bucket_of_a_million_keys_is_listed_in_milliseconds(run: Run) -> Result<()> {
    let (page, folders) = list(run, 1_000_000).await?;
    budget::time("a page", page, PAGE_AT_MOST)?;
    budget::time("listing common prefixes", folders, FOLDERS_AT_MOST)?;
    Ok(())
}

/// How long a page of keys takes, and one of all folders, each in the middle of many times.
async fn list(run: Run, keys: usize) -> Result<(Duration, Duration)> {
    let (_cloud, key) = with_bucket(&run.folder, BUCKET, Layout::default()).await?;
    let started = Instant::now();
    try_join_all((0..WRITERS).map(|writer| write(&key, (writer..keys).step_by(WRITERS)))).await?;
    let wrote = started.elapsed().as_secs_f64();
    let mut connection = key.connect().await?;
    let (mut pages, mut folders) = (Vec::new(), Vec::new());
    for time in 0..TIMES {
        // From all over the bucket, but not so near its end that the page is shorter.
        let page = format!("list-type=2&start-after={:03}", time * 9);
        pages.push(ask(&mut connection, &key, &page, "<Key>").await?);
        folders.push(ask(&mut connection, &key, "list-type=2&delimiter=%2F", "<CommonPrefixes>").await?);
    }
    let (page, folders) = (middle(pages), middle(folders));
    say(&format!(
        "{keys} keys were written in {wrote:.0} s; at p50, a page of {FOLDERS} took {page:.1?}, and {FOLDERS} common \
         prefixes {folders:.1?}, with the records in FlareDB"
    ));
    Ok((page, folders))
}

/// Writes objects, one after the other. Two that are written together are far apart.
async fn write(key: &Key, numbers: impl Iterator<Item = usize>) -> Result<()> {
    let mut connection = key.connect().await?;
    for number in numbers {
        let path = format!("{BUCKET}/{:03}/{number}", number % FOLDERS);
        connection.ask(key, &Asked { data: b"x", ..Asked::new("PUT", &path) }).await?.must_be(200)?;
    }
    Ok(())
}

/// How long a list takes that has a whole page of something.
async fn ask(connection: &mut Connection, key: &Key, query: &str, what: &str) -> Result<Duration> {
    let started = Instant::now();
    let answer = connection.ask(key, &Asked { query, ..Asked::new("GET", BUCKET) }).await?.must_be(200)?;
    let took = started.elapsed();
    let found = String::from_utf8_lossy(&answer.data).matches(what).count();
    ensure!(found == FOLDERS, "{query} has {found} times {what}");
    Ok(took)
}

fn middle(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}
