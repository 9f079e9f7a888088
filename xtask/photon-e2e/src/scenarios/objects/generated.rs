//! Objects of any size in constant memory: data is generated during upload and verified during download.

use anyhow::{Context as _, Result, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::s3::{Key, S3Request, UNSIGNED};

/// The data repeats after this many bytes. The number is prime, so that no two blocks of an object are equal.
const PERIOD: usize = 1_000_003;
/// The distance between the starting offsets of consecutive objects in the pattern.
const STEP: usize = 7_919;

/// The random pattern from which all object data is taken.
pub(super) struct GeneratedObject(Vec<u8>);

impl GeneratedObject {
    pub(super) fn new(seed: u64) -> Self {
        let mut period = vec![0_u8; PERIOD];
        StdRng::seed_from_u64(seed).fill(period.as_mut_slice());
        Self(period)
    }

    /// Returns the data of object `number` from `offset` to the end of the pattern.
    fn chunk_at(&self, number: usize, offset: usize) -> &[u8] {
        &self.0[(number * STEP + offset) % PERIOD..]
    }

    /// Uploads an object. Reports the server's error even if it rejects the upload midway.
    pub(super) async fn upload(&self, key: &Key, path: &str, number: usize, bytes: usize) -> Result<()> {
        let mut connection = key.connect().await?;
        connection.send(key.sign(&S3Request::new("PUT", path), bytes, UNSIGNED)?.as_bytes()).await?;
        let mut sent = 0;
        while sent < bytes {
            let chunk = self.chunk_at(number, sent);
            let chunk = &chunk[..chunk.len().min(bytes - sent)];
            if connection.send(chunk).await.is_err() {
                break;
            }
            sent += chunk.len();
        }
        let response = connection.read_response().await;
        let response = response.with_context(|| format!("{path}, of which {sent} bytes were sent"))?;
        response.expect_status(200).map(drop)
    }

    /// Downloads an object and verifies its size and content.
    pub(super) async fn download(&self, key: &Key, path: &str, number: usize, bytes: usize) -> Result<()> {
        let head = key.sign(&S3Request::new("GET", path), 0, UNSIGNED)?;
        let mut offset = 0;
        let mut is_intact = true;
        let verify = |mut chunk: &[u8]| {
            while !chunk.is_empty() {
                let expected = self.chunk_at(number, offset);
                let (actual, rest) = chunk.split_at(chunk.len().min(expected.len()));
                is_intact &= expected.starts_with(actual);
                offset += actual.len();
                chunk = rest;
            }
        };
        let length = key.connect().await?.request_streaming(head.as_bytes(), verify).await?;
        ensure!(length == bytes, "{path} has {length} bytes, expected {bytes}");
        ensure!(is_intact, "{path} is not what was written");
        Ok(())
    }
}
