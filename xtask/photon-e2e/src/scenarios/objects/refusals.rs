//! What cannot be done is refused in S3's own words. Nothing of it is there afterwards, and the connection is good for the next
//! request wherever HTTP/1.1 allows that.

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
    s3::{Answer, Asked, Connection, Key, UNSIGNED, listed},
};

const BUCKET: &str = "/refusals";
const OBJECT: &str = "/refusals/object";
/// What the object is all the time.
const KEPT: &[u8] = b"as it was";
/// What a disk must have free so that uploads are accepted, and some more.
const DISK: &str = "size=1184m";
/// Takes the room that uploads may have, but for what the server has set aside already.
const FILLER_BYTES: usize = 120 << 20;
const LARGE_BYTES: usize = 40 << 20;
/// Between two pieces of a slow client.
const PAUSE: Duration = Duration::from_millis(50);

/// An upload as it is sent, whether or not it is one.
#[derive(Clone, Copy, Debug)]
struct Upload {
    path: &'static str,
    headers: &'static [(&'static str, &'static str)],
    /// What is signed of the data.
    hash: &'static str,
    data: &'static str,
}

/// This one would be accepted.
const FINE: Upload = Upload { path: OBJECT, headers: &[], hash: UNSIGNED, data: "something else" };
/// This one says that nine bytes come in chunks.
const CHUNKS: Upload = Upload {
    headers: &[("x-amz-decoded-content-length", "9"), ("x-amz-trailer", "x-amz-checksum-crc32")],
    hash: "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
    ..FINE
};
const HASH_OF_NOTHING: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Uploads that are refused, each with S3's status and code.
const REFUSED: [(Upload, u16, &str); 8] = [
    (Upload { headers: &[("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==")], ..FINE }, 400, "BadDigest"),
    (Upload { headers: &[("content-md5", "something")], ..FINE }, 400, "InvalidDigest"),
    (Upload { headers: &[("x-amz-checksum-crc32", "AAAAAA==")], ..FINE }, 400, "BadDigest"),
    (Upload { hash: HASH_OF_NOTHING, ..FINE }, 400, "XAmzContentSHA256Mismatch"),
    (Upload { data: "5\r\nshort\r\n0\r\n\r\n", ..CHUNKS }, 400, "IncompleteBody"),
    (Upload { data: "a\r\nten bytes!\r\n0\r\n\r\n", ..CHUNKS }, 400, "IncompleteBody"),
    (Upload { path: "/no-such-bucket/object", ..FINE }, 404, "NoSuchBucket"),
    (Upload { path: "/No_Bucket/object", ..FINE }, 400, "InvalidBucketName"),
];

/// Everything but a client that says nothing for a minute.
pub(in crate::scenarios) async fn what_cannot_be_done_is_refused_and_leaves_nothing(run: Run) -> Result<()> {
    // Where a disk can be mounted that nobody else sees.
    Isolated::start(move || refuse_all(run)).outcome().await
}

/// It is told so in the end, and its upload is not there.
pub(in crate::scenarios) async fn silent_client_is_given_up_after_a_minute(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, ..Layout::default() };
    let (_cloud, key) = with_bucket(&run.folder, BUCKET, layout).await?;
    let mut connection = begin(&key, OBJECT, KEPT.len() + 1, UNSIGNED).await?;
    connection.send(KEPT).await?;
    refused(&connection.answer().await?, 400, "RequestTimeout")?;
    refused(&key.ask(key.connect().await?, &Asked::new("GET", OBJECT)).await?, 404, "NoSuchKey")
}

async fn refuse_all(run: Run) -> Result<()> {
    let disk = run.folder.join("lightningstor");
    fs::create_dir_all(&disk)?;
    output(Command::new("mount").args(["-t", "tmpfs", "-o", DISK, "photon-e2e"]).arg(&disk))?;
    let layout = Layout { backend: Backend::Embedded, ..Layout::default() };
    let (cloud, key) = with_bucket(&run.folder, BUCKET, layout).await?;
    let mut connection = key.connect().await?;
    connection.ask(&key, &Asked { data: KEPT, ..Asked::new("PUT", OBJECT) }).await?.must_be(200)?;
    for (upload, status, code) in REFUSED {
        let outcome = upload.is_refused(&key, &mut connection, status, code).await;
        outcome.with_context(|| format!("{upload:?}"))?;
    }
    wrong_lengths(&key).await?;
    much_xml(&key).await?;
    slow_and_dead_clients(&key).await?;
    full_disk(&key, &disk).await?;
    is_kept(&key, &mut connection).await?;
    let list = connection.ask(&key, &Asked { query: "list-type=2", ..Asked::new("GET", BUCKET) }).await?;
    let there: Vec<_> = listed(&list)?.into_iter().map(|(key, _)| key).collect();
    ensure!(there == ["large", "object", "slow"], "there are {there:?}");
    cloud.photon(&["storage", "doctor"]).map(drop)
}

impl Upload {
    async fn is_refused(
        &self,
        key: &Key,
        connection: &mut Connection,
        status: u16,
        code: &str,
    ) -> Result<()> {
        let asked = Asked { headers: self.headers, ..Asked::new("PUT", self.path) };
        let head = key.sign(&asked, self.data.len(), self.hash)?;
        connection.send(Buf::chain(head.as_bytes(), self.data.as_bytes())).await?;
        refused(&connection.answer().await?, status, code)?;
        is_kept(key, connection).await
    }
}

fn refused(answer: &Answer, status: u16, code: &str) -> Result<()> {
    let found = answer.element("Code");
    let is_right = (answer.status, found.as_deref()) == (status, Some(code));
    ensure!(is_right, "it was answered with {}, and not with {status} {code}", answer.words());
    Ok(())
}

async fn is_kept(key: &Key, connection: &mut Connection) -> Result<()> {
    let found = connection.ask(key, &Asked::new("GET", OBJECT)).await?.must_be(200)?;
    ensure!(found.data == KEPT, "the object has changed: {}", found.words());
    Ok(())
}

/// Sends everything of an upload but its data.
async fn begin(key: &Key, path: &str, bytes: usize, hash: &str) -> Result<Connection> {
    let mut connection = key.connect().await?;
    connection.send(key.sign(&Asked::new("PUT", path), bytes, hash)?.as_bytes()).await?;
    Ok(connection)
}

/// The data of one upload ends before it should. That of another one goes on behind its end, and is not what was signed.
async fn wrong_lengths(key: &Key) -> Result<()> {
    let mut short = begin(key, OBJECT, KEPT.len() + 1, UNSIGNED).await?;
    short.send(KEPT).await?;
    short.end().await?;
    refused(&short.answer().await?, 400, "IncompleteBody").context("a short body")?;
    let mut long = begin(key, OBJECT, KEPT.len() - 1, &Digest::of(KEPT).to_string()).await?;
    long.send(KEPT).await?;
    refused(&long.answer().await?, 400, "XAmzContentSHA256Mismatch").context("a long body")
}

/// 10 MiB that would delete the object, were they read.
async fn much_xml(key: &Key) -> Result<()> {
    let xml = format!("<Delete>{}</Delete>", "<Object><Key>object</Key></Object>".repeat(310_000));
    let asked = Asked { query: "delete", data: xml.as_bytes(), ..Asked::new("POST", BUCKET) };
    let answer = key.ask(key.connect().await?, &asked).await?;
    refused(&answer, 400, "MaxMessageLengthExceeded").context("much XML")
}

/// One that takes its time is waited for. Another one vanishes in the middle of what was to replace the object.
async fn slow_and_dead_clients(key: &Key) -> Result<()> {
    let data = vec![b'x'; 20 << 10];
    let mut slow = begin(key, "/refusals/slow", data.len(), UNSIGNED).await?;
    let mut dead = begin(key, OBJECT, 2 * data.len(), UNSIGNED).await?;
    dead.send(&data[..]).await?;
    drop(dead);
    for piece in data.chunks(1 << 10) {
        sleep(PAUSE).await;
        slow.send(piece).await?;
    }
    slow.answer().await?.must_be(200).map(drop)
}

/// An upload begins, and then there is no room for the rest of it. Once there is, it is accepted.
async fn full_disk(key: &Key, disk: &Path) -> Result<()> {
    let (filler, data) = (disk.join("filler"), vec![b'x'; LARGE_BYTES]);
    fs::write(&filler, vec![0_u8; FILLER_BYTES])?;
    let large = Asked { data: &data, ..Asked::new("PUT", "/refusals/large") };
    let answer = key.ask(key.connect().await?, &large).await?;
    refused(&answer, 503, "ServiceUnavailable").context("a full disk")?;
    fs::remove_file(&filler)?;
    key.ask(key.connect().await?, &large).await?.must_be(200).map(drop)
}
