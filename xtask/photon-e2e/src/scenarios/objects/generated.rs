//! Objects of any size that nobody has to hold: their data is made while it is sent, and compared while it comes.

use anyhow::{Context as _, Result, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::s3::{Asked, Key, UNSIGNED};

/// Bytes after which data repeats. The number is prime, so that no two blocks of an object are alike.
const PERIOD: usize = 1_000_003;
/// How far apart two objects begin in it.
const STEP: usize = 7_919;

/// What the data of all objects is made of.
pub(super) struct GeneratedObject(Vec<u8>);

impl GeneratedObject {
    pub(super) fn new(seed: u64) -> Self {
        let mut period = vec![0_u8; PERIOD];
        StdRng::seed_from_u64(seed).fill(period.as_mut_slice());
        Self(period)
    }

    /// The data of the object with this number from a place on, as far as it can be had in one piece.
    fn at(&self, number: usize, place: usize) -> &[u8] {
        &self.0[(number * STEP + place) % PERIOD..]
    }

    /// Writes an object.
    ///
    /// # Errors
    /// What the server says if it does not take it, also before it has all of it.
    pub(super) async fn upload(&self, key: &Key, path: &str, number: usize, bytes: usize) -> Result<()> {
        let mut connection = key.connect().await?;
        connection.send(key.sign(&Asked::new("PUT", path), bytes, UNSIGNED)?.as_bytes()).await?;
        let mut sent = 0;
        while sent < bytes {
            let piece = self.at(number, sent);
            let piece = &piece[..piece.len().min(bytes - sent)];
            if connection.send(piece).await.is_err() {
                break;
            }
            sent += piece.len();
        }
        let answer = connection.answer().await;
        let answer = answer.with_context(|| format!("{path}, of which {sent} bytes were sent"))?;
        answer.must_be(200).map(drop)
    }

    /// Reads an object.
    ///
    /// # Errors
    /// When it is not there, or another one.
    pub(super) async fn download(&self, key: &Key, path: &str, number: usize, bytes: usize) -> Result<()> {
        let head = key.sign(&Asked::new("GET", path), 0, UNSIGNED)?;
        let (mut read, mut is_right) = (0, true);
        let look = |mut piece: &[u8]| {
            while !piece.is_empty() {
                let wanted = self.at(number, read);
                let (there, rest) = piece.split_at(piece.len().min(wanted.len()));
                is_right &= wanted.starts_with(there);
                (read, piece) = (read + there.len(), rest);
            }
        };
        let found = key.connect().await?.read(head.as_bytes(), look).await?;
        ensure!(found == bytes, "{path} has {found} bytes, written were {bytes}");
        ensure!(is_right, "{path} is not what was written");
        Ok(())
    }
}
