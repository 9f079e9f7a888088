//! LightningSTOR's memory use stays low during many concurrent transfers, regardless of object size.
//!
//! The metadata is in a separate FlareDB process, so the figures cover only LightningSTOR.

use std::{fs, time::Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::{try_join, try_join_all};

use super::{Run, generated::GeneratedObject, print_note, with_bucket};
use crate::{cloud::Layout, process};

const BUCKET: &str = "/transfers";
const CLIENTS: usize = 64;
const RESIDENT_BYTES_MAX: u64 = 512 << 20;
const MEMORY_LIMIT_WRAPPER: [&str; 4] = ["sh", "-c", include_str!("limited.sh"), "sh"];

/// The short version, with 32 MiB objects.
pub(in crate::scenarios) async fn many_uploads_and_downloads_take_little_memory(run: Run) -> Result<()> {
    transfer(run, 32 << 20).await
}

/// Needs 17 GiB of disk space, and is best run on a release build.
pub(in crate::scenarios) async fn uploads_and_downloads_of_256_mib_take_little_memory(
    run: Run,
) -> Result<()> {
    transfer(run, 256 << 20).await
}

/// 64 clients upload objects while 64 others download one. All uploaded objects are then downloaded
/// concurrently.
async fn transfer(run: Run, bytes: usize) -> Result<()> {
    let layout = Layout { wrapper: &MEMORY_LIMIT_WRAPPER, ..Layout::default() };
    let (cloud, key) = with_bucket(&run.dir, BUCKET, layout).await?;
    // Process 0 is the database.
    let server = cloud.processes().nth(1).context("LightningSTOR is not running")?;
    let generator = GeneratedObject::new(run.seed);
    let paths: Vec<_> = (0..=CLIENTS).map(|number| format!("{BUCKET}/{number}")).collect();
    let objects = || paths.iter().enumerate().skip(1);
    generator.upload(&key, &paths[0], 0, bytes).await?;
    let started = Instant::now();
    let uploads = objects().map(|(number, path)| generator.upload(&key, path, number, bytes));
    let downloads = (0..CLIENTS).map(|_| generator.download(&key, &paths[0], 0, bytes));
    try_join(try_join_all(uploads), try_join_all(downloads)).await?;
    let elapsed = started.elapsed();
    try_join_all(objects().map(|(number, path)| generator.download(&key, path, number, bytes))).await?;
    let peak_bytes = process::resident_bytes_max(server)?;
    let has_limit = cgroup(&server.pid().to_string())? != cgroup("self")?;
    print_note(&format!(
        "{CLIENTS} uploads and {CLIENTS} downloads of {} MiB at once took {:.1} s; LightningSTOR without its records, \
         which were in FlareDB, had at most {} MiB resident (VmHWM), {} a cgroup limit",
        bytes >> 20,
        elapsed.as_secs_f64(),
        peak_bytes >> 20,
        if has_limit { "under" } else { "without" }
    ));
    ensure!(peak_bytes <= RESIDENT_BYTES_MAX, "LightningSTOR had {} MiB resident", peak_bytes >> 20);
    Ok(())
}

/// Returns a process's cgroup membership (cgroups(7)).
fn cgroup(process: &str) -> Result<String> {
    Ok(fs::read_to_string(format!("/proc/{process}/cgroup"))?)
}
