//! Invalid requests are rejected with S3's error codes. They leave no data behind, and the connection stays
//! usable wherever HTTP/1.1 allows it.

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use bytes::Buf;
use lightningstor_sigv4::Digest;
use tokio::time::sleep;

use super::{Run, with_bucket};
use crate::{
    cloud::{Backend, Layout},
    isolated::Isolated,
    process::output,
    s3::{Connection, HttpResponse, Key, S3Request, UNSIGNED, parse_listing},
};

const BUCKET: &str = "/refusals";
const OBJECT: &str = "/refusals/object";
/// The object's content, which no rejected request may change.
const ORIGINAL: &[u8] = b"as it was";
/// Slightly more than the free space that a disk needs to accept uploads.
const TMPFS_SIZE: &str = "size=1184m";
/// Fills the space available to uploads, except what the server has already preallocated.
const FILLER_BYTES: usize = 120 << 20;
const LARGE_BYTES: usize = 40 << 20;
/// The slow client's delay between chunks.
const PAUSE: Duration = Duration::from_millis(50);

/// A raw upload request, which may be invalid.
#[derive(Clone, Copy, Debug)]
struct Upload {
    path: &'static str,
    headers: &'static [(&'static str, &'static str)],
    /// The signed payload hash.
    hash: &'static str,
    data: &'static str,
}

const VALID: Upload = Upload { path: OBJECT, headers: &[], hash: UNSIGNED, data: "something else" };
/// A chunked upload that declares nine bytes.
const CHUNKED: Upload = Upload {
    headers: &[("x-amz-decoded-content-length", "9"), ("x-amz-trailer", "x-amz-checksum-crc32")],
    hash: "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
    ..VALID
};
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Invalid uploads, each with its expected status and S3 error code.
const INVALID_UPLOADS: [(Upload, u16, &str); 8] = [
    (Upload { headers: &[("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==")], ..VALID }, 400, "BadDigest"),
    (Upload { headers: &[("content-md5", "something")], ..VALID }, 400, "InvalidDigest"),
    (Upload { headers: &[("x-amz-checksum-crc32", "AAAAAA==")], ..VALID }, 400, "BadDigest"),
    (Upload { hash: EMPTY_SHA256, ..VALID }, 400, "XAmzContentSHA256Mismatch"),
    (Upload { data: "5\r\nshort\r\n0\r\n\r\n", ..CHUNKED }, 400, "IncompleteBody"),
    (Upload { data: "a\r\nten bytes!\r\n0\r\n\r\n", ..CHUNKED }, 400, "IncompleteBody"),
    (Upload { path: "/no-such-bucket/object", ..VALID }, 404, "NoSuchBucket"),
    (Upload { path: "/No_Bucket/object", ..VALID }, 400, "InvalidBucketName"),
];

/// Covers every case except the slow request timeout.
pub(in crate::scenarios) async fn invalid_uploads_are_rejected_and_leave_nothing(run: Run) -> Result<()> {
    // The test mounts a tmpfs, so it needs a private mount namespace.
    Isolated::start(move || check_rejections(run)).outcome().await
}

/// A stalled upload fails with `RequestTimeout` and creates no object.
pub(in crate::scenarios) async fn stalled_upload_times_out_after_a_minute(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, ..Layout::default() };
    let (_cloud, key) = with_bucket(&run.dir, BUCKET, layout).await?;
    let mut connection = start_upload(&key, OBJECT, ORIGINAL.len() + 1, UNSIGNED).await?;
    connection.send(ORIGINAL).await?;
    expect_error(&connection.read_response().await?, 400, "RequestTimeout")?;
    expect_error(
        &key.send_once(key.connect().await?, &S3Request::new("GET", OBJECT)).await?,
        404,
        "NoSuchKey",
    )
}

async fn check_rejections(run: Run) -> Result<()> {
    let disk = run.dir.join("lightningstor");
    fs::create_dir_all(&disk)?;
    output(Command::new("mount").args(["-t", "tmpfs", "-o", TMPFS_SIZE, "photon-e2e"]).arg(&disk))?;
    let layout = Layout { backend: Backend::Embedded, ..Layout::default() };
    let (cloud, key) = with_bucket(&run.dir, BUCKET, layout).await?;
    let mut connection = key.connect().await?;
    connection
        .request(&key, &S3Request { data: ORIGINAL, ..S3Request::new("PUT", OBJECT) })
        .await?
        .expect_status(200)?;
    for (upload, status, code) in INVALID_UPLOADS {
        let outcome = upload.expect_rejected(&key, &mut connection, status, code).await;
        outcome.with_context(|| format!("{upload:?}"))?;
    }
    check_wrong_lengths(&key).await?;
    check_oversized_xml(&key).await?;
    check_slow_and_dead_clients(&key).await?;
    check_full_disk(&key, &disk).await?;
    ensure_unchanged(&key, &mut connection).await?;
    let list = connection
        .request(&key, &S3Request { query: "list-type=2", ..S3Request::new("GET", BUCKET) })
        .await?;
    let keys: Vec<_> = parse_listing(&list)?.into_iter().map(|(key, _)| key).collect();
    ensure!(keys == ["large", "object", "slow"], "unexpected objects: {keys:?}");
    cloud.photon(&["storage", "doctor"]).map(drop)
}

impl Upload {
    async fn expect_rejected(
        &self,
        key: &Key,
        connection: &mut Connection,
        status: u16,
        code: &str,
    ) -> Result<()> {
        let request = S3Request { headers: self.headers, ..S3Request::new("PUT", self.path) };
        let head = key.sign(&request, self.data.len(), self.hash)?;
        connection.send(Buf::chain(head.as_bytes(), self.data.as_bytes())).await?;
        expect_error(&connection.read_response().await?, status, code)?;
        ensure_unchanged(key, connection).await
    }
}

fn expect_error(response: &HttpResponse, status: u16, code: &str) -> Result<()> {
    let actual_code = response.element("Code");
    let is_right = (response.status, actual_code.as_deref()) == (status, Some(code));
    ensure!(is_right, "got {}, expected {status} {code}", response.describe());
    Ok(())
}

async fn ensure_unchanged(key: &Key, connection: &mut Connection) -> Result<()> {
    let response = connection.request(key, &S3Request::new("GET", OBJECT)).await?.expect_status(200)?;
    ensure!(response.data == ORIGINAL, "the object has changed: {}", response.describe());
    Ok(())
}

/// Sends an upload's headers without its body.
async fn start_upload(key: &Key, path: &str, bytes: usize, hash: &str) -> Result<Connection> {
    let mut connection = key.connect().await?;
    connection.send(key.sign(&S3Request::new("PUT", path), bytes, hash)?.as_bytes()).await?;
    Ok(connection)
}

/// Sends one body that is shorter than declared, and one that is longer and so does not match its signed
/// hash.
async fn check_wrong_lengths(key: &Key) -> Result<()> {
    let mut short = start_upload(key, OBJECT, ORIGINAL.len() + 1, UNSIGNED).await?;
    short.send(ORIGINAL).await?;
    short.shutdown_write().await?;
    expect_error(&short.read_response().await?, 400, "IncompleteBody").context("a short body")?;
    let mut long = start_upload(key, OBJECT, ORIGINAL.len() - 1, &Digest::of(ORIGINAL).to_string()).await?;
    long.send(ORIGINAL).await?;
    expect_error(&long.read_response().await?, 400, "XAmzContentSHA256Mismatch").context("a long body")
}

/// Sends 10 MiB of XML that would delete the object if it were parsed.
async fn check_oversized_xml(key: &Key) -> Result<()> {
    let xml = format!("<Delete>{}</Delete>", "<Object><Key>object</Key></Object>".repeat(310_000));
    let request = S3Request { query: "delete", data: xml.as_bytes(), ..S3Request::new("POST", BUCKET) };
    let response = key.send_once(key.connect().await?, &request).await?;
    expect_error(&response, 400, "MaxMessageLengthExceeded").context("oversized XML")
}

/// A slow upload succeeds, while another client disconnects in the middle of overwriting the object.
async fn check_slow_and_dead_clients(key: &Key) -> Result<()> {
    let data = vec![b'x'; 20 << 10];
    let mut slow = start_upload(key, "/refusals/slow", data.len(), UNSIGNED).await?;
    let mut dead = start_upload(key, OBJECT, 2 * data.len(), UNSIGNED).await?;
    dead.send(&data[..]).await?;
    drop(dead);
    for chunk in data.chunks(1 << 10) {
        sleep(PAUSE).await;
        slow.send(chunk).await?;
    }
    slow.read_response().await?.expect_status(200).map(drop)
}

/// An upload fails when the disk fills up midway, and succeeds once space is freed.
async fn check_full_disk(key: &Key, disk: &Path) -> Result<()> {
    let filler = disk.join("filler");
    let data = vec![b'x'; LARGE_BYTES];
    fs::write(&filler, vec![0_u8; FILLER_BYTES])?;
    let large = S3Request { data: &data, ..S3Request::new("PUT", "/refusals/large") };
    let response = key.send_once(key.connect().await?, &large).await?;
    expect_error(&response, 503, "ServiceUnavailable").context("a full disk")?;
    fs::remove_file(&filler)?;
    key.send_once(key.connect().await?, &large).await?.expect_status(200).map(drop)
}
