//! Imports buckets from another S3 service, here a second LightningSTOR.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use super::{Run, S3Fixture, print_note};
use crate::{
    cloud::{Backend, Cloud},
    s3::S3Request,
    wait::wait_for,
};

const SCRIPT: &str = include_str!("import.py");
const FIRST_COPY_TIMEOUT: Duration = Duration::from_secs(30);

/// The per-bucket result of `photon storage import`.
#[derive(Debug, Deserialize)]
struct ImportResult {
    copied: u64,
    unchanged: u64,
    complete: bool,
}

/// Starts a separate cloud in `dir` and writes the test script there.
async fn start(dir: &Path) -> Result<S3Fixture> {
    fs::create_dir_all(dir)?;
    let fixture = S3Fixture::start(dir, Backend::Embedded).await?;
    fs::write(dir.join("moved.py"), SCRIPT)?;
    Ok(fixture)
}

fn import(cloud: &Cloud, args: &[&str]) -> Result<Vec<ImportResult>> {
    let json = cloud.photon(&[&["--output", "json"], args].concat())?;
    serde_json::from_str(&json).with_context(|| json.clone())
}

pub(in crate::scenarios) async fn bucket_import_resumes_after_interruption(run: Run) -> Result<()> {
    interrupt_and_resume(run, &["500", "9000000"]).await
}

/// The listings have several pages, and one object is too large for a single request.
pub(in crate::scenarios) async fn import_of_a_large_bucket_resumes_after_interruption(
    run: Run,
) -> Result<()> {
    interrupt_and_resume(run, &["3000", "20000000", "oversized"]).await
}

/// The first import is interrupted, the second copies the rest, and the third has nothing to do. `sizes` are the
/// arguments of the script's `plain`.
async fn interrupt_and_resume(run: Run, sizes: &[&str]) -> Result<()> {
    let source = start(&run.dir.join("old")).await?;
    let target = start(&run.dir.join("new")).await?;
    let python = source.venv.join("bin/python");
    source.run(&python, &[&["moved.py", "fill"], sizes].concat())?;
    let secret = run.dir.join("secret").display().to_string();
    fs::write(&secret, &source.key.secret_key)?;
    let key: &[&str] = &["--access-key", &source.key.access_key, "--secret-key-file", &secret];
    let args = [&["storage", "import", "--from", source.key.endpoint.as_str()], key].concat();

    let log = run.dir.join("import.log");
    let mut first = target.cloud.start_photon(&args, &log)?;
    // Polling with the CLI would be slow enough for the import to finish first.
    let has_started = async || {
        let connection = target.key.connect().await.ok()?;
        let listing = target.key.send_once(connection, &S3Request::new("GET", "/plain")).await.ok()?;
        String::from_utf8_lossy(&listing.data).contains("<Key>many/").then_some(())
    };
    let result = wait_for("the first objects to be copied", FIRST_COPY_TIMEOUT, has_started).await;
    result.with_context(|| first.log_tail())?;
    let status = first.terminate()?;
    ensure!(!status.success(), "the interrupted import reported success: {}", first.log_tail());
    let keys = target.cloud.photon(&["storage", "key", "list"])?;
    ensure!(!keys.contains("while it runs"), "the import's temporary key was not deleted: {keys}");

    let second = import(&target.cloud, &args)?;
    let has_resumed = second.iter().any(|bucket| bucket.copied > 0 && bucket.unchanged > 0);
    ensure!(has_resumed && second.iter().all(|bucket| bucket.complete), "{second:?}");
    let source_key: &[&str] = &[&source.key.endpoint, &source.key.access_key, &source.key.secret_key];
    target.run(&python, &[&["moved.py", "compare"], source_key].concat())?;
    let third = import(&target.cloud, &args)?;
    ensure!(third.iter().all(|bucket| bucket.copied == 0 && bucket.complete), "{third:?}");
    print_note(&format!("after the interruption: {second:?}"));
    Ok(())
}
