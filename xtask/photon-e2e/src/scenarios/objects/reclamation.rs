//! Space is reclaimed from replaced objects and abandoned multipart uploads.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{Run, generated::GeneratedObject, print_note, with_bucket};
use crate::{
    cloud::{Backend, Cloud, Layout},
    s3::{Key, S3Request},
    wait::wait_for,
};

const BUCKET: &str = "/room";
const OBJECT: &str = "/room/object";
const OVERWRITES: usize = 10;
const CONFIG: &str = "\n[disks]\ngrace_s = 5\n\n[lifecycle]\ninterval_s = 1\nday_s = 2\n";
const RULE: &[u8] = b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix></Prefix></Filter>\
    <AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>\
    </Rule></LifecycleConfiguration>";
const PART_BYTES: usize = 1 << 20;
const UPLOAD_CONCURRENCY: usize = 16;
/// A disk preallocates 32 MiB, and tolerates as much garbage before it compacts.
const DISK_OVERHEAD_BYTES: u64 = 64 << 20;
/// Garbage collection runs every ten seconds, and parts become garbage only once their upload is aborted.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(120);

/// The short version, which also restarts the server.
pub(in crate::scenarios) async fn overwritten_data_is_reclaimed(run: Run) -> Result<()> {
    let mut fixture = Fixture::fill(&run, 20 << 20, 50).await?;
    fixture.cloud.stop_node(0)?;
    fixture.cloud.restart(0).await?;
    fixture.generator.upload(&fixture.key, "/room/last", OVERWRITES, PART_BYTES).await?;
    fixture.wait_until_reclaimed(PART_BYTES, DISK_OVERHEAD_BYTES).await
}

/// Uses a 2 GiB object and a thousand abandoned uploads, with no allowance for disk overhead.
pub(in crate::scenarios) async fn overwritten_data_is_reclaimed_2_gib(run: Run) -> Result<()> {
    Fixture::fill(&run, 2 << 30, 1_000).await?.wait_until_reclaimed(0, 0).await
}

/// A cloud with a repeatedly overwritten object and abandoned multipart uploads.
struct Fixture<'a> {
    cloud: Cloud,
    key: Key,
    generator: GeneratedObject,
    /// Size of the object.
    bytes: usize,
    dir: &'a Path,
}

impl<'a> Fixture<'a> {
    async fn fill(run: &'a Run, bytes: usize, uploads: usize) -> Result<Self> {
        let layout = Layout { backend: Backend::Embedded, objects_config: CONFIG, ..Layout::default() };
        let (cloud, key) = with_bucket(&run.dir, BUCKET, layout).await?;
        let part = vec![0x5A; PART_BYTES];
        let tasks = stream::iter(0..uploads).map(|number| abandon_upload(&key, number, &part));
        tasks.buffer_unordered(UPLOAD_CONCURRENCY).try_collect::<()>().await?;
        let generator = GeneratedObject::new(run.seed);
        for number in 0..OVERWRITES {
            generator.upload(&key, OBJECT, number, bytes).await?;
        }
        let rule = S3Request { query: "lifecycle", data: RULE, ..S3Request::new("PUT", BUCKET) };
        key.send_once(key.connect().await?, &rule).await?.expect_status(200)?;
        Ok(Self { cloud, key, generator, bytes, dir: &run.dir })
    }

    /// Waits until disk usage is close to the live data, which is the object plus `extra_bytes`. Then checks
    /// that nothing was lost.
    async fn wait_until_reclaimed(&self, extra_bytes: usize, allowance: u64) -> Result<()> {
        let live = u64::try_from(self.bytes + extra_bytes)?;
        let disk = self.dir.join("lightningstor/extents");
        let is_reclaimed = async || disk_usage(&disk).ok().filter(|usage| *usage <= live * 6 / 5 + allowance);
        let result = wait_for("space to be reclaimed", RECLAIM_TIMEOUT, is_reclaimed).await;
        let usage = result
            .with_context(|| format!("{live} bytes are live, but disk usage is {:?}", disk_usage(&disk)))?;
        let report = self.cloud.photon(&["storage", "doctor"])?;
        ensure!(report.contains("nothing is lost or orphaned"), "{report}");
        let uploads = S3Request { query: "uploads", ..S3Request::new("GET", BUCKET) };
        let uploads = self.key.send_once(self.key.connect().await?, &uploads).await?.expect_status(200)?;
        ensure!(uploads.element("UploadId").is_none(), "an upload is left: {}", uploads.describe());
        self.generator.download(&self.key, OBJECT, OVERWRITES - 1, self.bytes).await?;
        print_note(&format!("the disk holds {} MiB for {} MiB of live data", usage >> 20, live >> 20));
        Ok(())
    }
}

/// Starts a multipart upload, sends one part, and never completes it.
async fn abandon_upload(key: &Key, number: usize, part: &[u8]) -> Result<()> {
    let mut connection = key.connect().await?;
    let path = format!("{BUCKET}/unfinished-{number}");
    let request = S3Request { query: "uploads", ..S3Request::new("POST", &path) };
    let response = connection.request(key, &request).await?.expect_status(200)?;
    let id = response.element("UploadId").context("an upload has no id")?;
    let query = format!("partNumber=1&uploadId={id}");
    let upload_part = S3Request { query: &query, data: part, ..S3Request::new("PUT", &path) };
    connection.request(key, &upload_part).await?.expect_status(200).map(drop)
}

/// Returns the bytes allocated to the files in `dir`.
fn disk_usage(dir: &Path) -> Result<u64> {
    let mut bytes = 0;
    for file in fs::read_dir(dir)? {
        // `st_blocks` is in 512-byte units, whatever the file system's block size.
        bytes += file?.metadata()?.blocks() * 512;
    }
    Ok(bytes)
}
