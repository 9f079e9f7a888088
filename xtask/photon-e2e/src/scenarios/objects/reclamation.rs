//! Space is reclaimed from replaced objects and abandoned multipart uploads.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{Run, generated::GeneratedObject, say, with_bucket};
use crate::{
    cloud::{Backend, Cloud, Layout},
    s3::{Asked, Key},
    wait::wait_for,
};

const BUCKET: &str = "/room";
const OBJECT: &str = "/room/object";
const TIMES: usize = 10;
const CONFIG: &str = "\n[disks]\ngrace_s = 5\n\n[lifecycle]\ninterval_s = 1\nday_s = 2\n";
const RULE: &[u8] = b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix></Prefix></Filter>\
    <AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>\
    </Rule></LifecycleConfiguration>";
const PART_BYTES: usize = 1 << 20;
/// Uploads that are begun at the same time.
const TOGETHER: usize = 16;
/// A disk has 32 MiB set aside for what is written next, and leaves as much dead before it writes anything again.
const SET_ASIDE_BYTES: u64 = 64 << 20;
/// Dead data is looked for every ten seconds. That of parts is only dead once their upload is.
const BACK_AT_MOST: Duration = Duration::from_secs(120);

/// The short form, with a restart in between.
pub(in crate::scenarios) async fn room_of_what_was_replaced_comes_back(run: Run) -> Result<()> {
    let mut site = Site::fill(&run, 20 << 20, 50).await?;
    site.cloud.stop_node(0)?;
    site.cloud.restart(0).await?;
    site.made.upload(&site.key, "/room/last", TIMES, PART_BYTES).await?;
    site.room_comes_back(PART_BYTES, SET_ASIDE_BYTES).await
}

/// With 2 GiB, and a thousand uploads. What is set aside counts too.
pub(in crate::scenarios) async fn room_of_ten_times_2_gib_comes_back(run: Run) -> Result<()> {
    Site::fill(&run, 2 << 30, 1_000).await?.room_comes_back(0, 0).await
}

/// A cloud with an object that was replaced again and again.
struct Site<'a> {
    cloud: Cloud,
    key: Key,
    made: GeneratedObject,
    /// Size of the object.
    bytes: usize,
    folder: &'a Path,
}

impl<'a> Site<'a> {
    async fn fill(run: &'a Run, bytes: usize, uploads: usize) -> Result<Self> {
        let layout = Layout { backend: Backend::Embedded, objects_config: CONFIG, ..Layout::default() };
        let (cloud, key) = with_bucket(&run.folder, BUCKET, layout).await?;
        let part = vec![0x5A; PART_BYTES];
        let begun = stream::iter(0..uploads).map(|number| begin(&key, number, &part));
        begun.buffer_unordered(TOGETHER).try_collect::<()>().await?;
        let made = GeneratedObject::new(run.seed);
        for number in 0..TIMES {
            made.upload(&key, OBJECT, number, bytes).await?;
        }
        let rule = Asked { query: "lifecycle", data: RULE, ..Asked::new("PUT", BUCKET) };
        key.ask(key.connect().await?, &rule).await?.must_be(200)?;
        Ok(Self { cloud, key, made, bytes, folder: &run.folder })
    }

    /// Waits until the disk has little more than the object and so many bytes beside it, and nothing is missing.
    async fn room_comes_back(&self, beside: usize, allowance: u64) -> Result<()> {
        let live = u64::try_from(self.bytes + beside)?;
        let disk = self.folder.join("lightningstor/extents");
        let is_back = async || held(&disk).ok().filter(|held| *held <= live * 6 / 5 + allowance);
        let waited = wait_for("the room to come back", BACK_AT_MOST, is_back).await;
        let holds = waited.with_context(|| format!("{live} bytes are alive, held are {:?}", held(&disk)))?;
        let examined = self.cloud.photon(&["storage", "doctor"])?;
        ensure!(examined.contains("nothing is lost or orphaned"), "{examined}");
        let uploads = Asked { query: "uploads", ..Asked::new("GET", BUCKET) };
        let uploads = self.key.ask(self.key.connect().await?, &uploads).await?.must_be(200)?;
        ensure!(uploads.element("UploadId").is_none(), "an upload is left: {}", uploads.words());
        self.made.download(&self.key, OBJECT, TIMES - 1, self.bytes).await?;
        say(&format!("the disk holds {} MiB for {} MiB that are alive", holds >> 20, live >> 20));
        Ok(())
    }
}

/// Begins an upload, sends a part, and forgets it.
async fn begin(key: &Key, number: usize, part: &[u8]) -> Result<()> {
    let (mut connection, path) = (key.connect().await?, format!("{BUCKET}/unfinished-{number}"));
    let begun = Asked { query: "uploads", ..Asked::new("POST", &path) };
    let begun = connection.ask(key, &begun).await?.must_be(200)?;
    let id = begun.element("UploadId").context("an upload has no id")?;
    let query = format!("partNumber=1&uploadId={id}");
    let sent = Asked { query: &query, data: part, ..Asked::new("PUT", &path) };
    connection.ask(key, &sent).await?.must_be(200).map(drop)
}

/// Bytes that the files of a folder take on their disk.
fn held(folder: &Path) -> Result<u64> {
    let mut bytes = 0;
    for file in fs::read_dir(folder)? {
        // In units of 512 bytes, whatever the disk's are.
        bytes += file?.metadata()?.blocks() * 512;
    }
    Ok(bytes)
}
