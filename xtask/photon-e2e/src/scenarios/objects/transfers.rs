//! Many large objects on their way at once. What LightningSTOR needs for them is little memory, however large they are.
//!
//! The records are in a FlareDB of its own, so that the figures are LightningSTOR's alone.

use std::{fs, time::Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::{try_join, try_join_all};

use super::{Run, generated::GeneratedObject, say, with_bucket};
use crate::{cloud::Layout, process};

const BUCKET: &str = "/transfers";
const CLIENTS: usize = 64;
const RESIDENT_BYTES_MAX: u64 = 512 << 20;
const LIMITED: [&str; 4] = ["sh", "-c", include_str!("limited.sh"), "sh"];

/// The short form.
pub(in crate::scenarios) async fn many_uploads_and_downloads_take_little_memory(run: Run) -> Result<()> {
    transfer(run, 32 << 20).await
}

/// With 256 MiB each, which take 17 GiB on the disk; best of a release build.
pub(in crate::scenarios) async fn uploads_and_downloads_of_256_mib_take_little_memory(
    run: Run,
) -> Result<()> {
    transfer(run, 256 << 20).await
}

/// 64 clients write objects while 64 others read one; then all that were written are read at once.
async fn transfer(run: Run, bytes: usize) -> Result<()> {
    let layout = Layout { wrapper: &LIMITED, ..Layout::default() };
    let (cloud, key) = with_bucket(&run.folder, BUCKET, layout).await?;
    // Behind the database's only node.
    let server = cloud.processes().nth(1).context("LightningSTOR does not run")?;
    let made = GeneratedObject::new(run.seed);
    let paths: Vec<_> = (0..=CLIENTS).map(|number| format!("{BUCKET}/{number}")).collect();
    let objects = || paths.iter().enumerate().skip(1);
    made.upload(&key, &paths[0], 0, bytes).await?;
    let started = Instant::now();
    let uploads = objects().map(|(number, path)| made.upload(&key, path, number, bytes));
    let downloads = (0..CLIENTS).map(|_| made.download(&key, &paths[0], 0, bytes));
    try_join(try_join_all(uploads), try_join_all(downloads)).await?;
    let took = started.elapsed();
    try_join_all(objects().map(|(number, path)| made.download(&key, path, number, bytes))).await?;
    let most = process::resident_bytes_max(server)?;
    let has_limit = cgroup(&server.pid().to_string())? != cgroup("self")?;
    say(&format!(
        "{CLIENTS} uploads and {CLIENTS} downloads of {} MiB at once took {:.1} s; LightningSTOR without its records, \
         which were in FlareDB, had at most {} MiB resident (VmHWM), {} a limit of the kernel's",
        bytes >> 20,
        took.as_secs_f64(),
        most >> 20,
        if has_limit { "under" } else { "without" }
    ));
    ensure!(most <= RESIDENT_BYTES_MAX, "LightningSTOR had {} MiB resident", most >> 20);
    Ok(())
}

/// The group of processes whose memory the kernel counts together with a process's (cgroups(7)).
fn cgroup(process: &str) -> Result<String> {
    Ok(fs::read_to_string(format!("/proc/{process}/cgroup"))?)
}
