//! Image storage: a bucket with one prefix per image id.

use std::{
    collections::HashMap,
    fs::File,
    io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_client::{Account, At, Data, OpenError, Part, S3, S3Error, Trusted, Upload, patiently};
use photon_runtime::ConfigError;
use uuid::Uuid;

use super::{
    files::{apart, part},
    writer::Written,
};
use crate::ImagesConfig;

/// All that an image may have.
const NAMES: [&str; 3] = ["disk", "kernel", "initrd"];
/// Bytes of a part, unless there would be too many.
const PART_BYTES: u64 = 16 << 20;
const PARTS_MAX: u64 = 10_000;
const PARTS_AT_ONCE: usize = 4;
const READ_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Storage {
    s3: S3,
    bucket: String,
    /// What was begun and has not ended, of each image.
    begun: Mutex<HashMap<Uuid, Upload>>,
}

impl Storage {
    /// Gets ready; nothing is asked yet.
    pub(super) fn new(config: &ImagesConfig) -> Result<Self, ConfigError> {
        let account = Account {
            endpoint: config.endpoint.clone(),
            region: config.region.clone(),
            access_key: config.access_key.clone(),
            secret_key: config.secret_key.expose().to_owned(),
            session_token: None,
        };
        let s3 = S3::new(account, &Trusted::System).map_err(|error| {
            let found = match &error {
                OpenError::Address(address) => format!("{address:?}"),
                error => error.to_string(),
            };
            ConfigError::invalid("images.endpoint", found, "an address of S3, such as http://127.0.0.1:9000")
        })?;
        Ok(Self { s3, bucket: config.bucket.clone(), begun: Mutex::default() })
    }

    /// Stores a file under an image's id. What was begun and fails, [`Self::delete`] takes away.
    pub(super) async fn put(&self, id: Uuid, name: &str, written: &Written) -> Result<(), S3Error> {
        let upload = self.begin(&key(id, name)).await?;
        self.begun().insert(id, upload.clone());
        let parts = self.send(&upload, written).await?;
        self.s3.complete(&upload, &parts).await?;
        self.begun().remove(&id);
        Ok(())
    }

    /// Deletes whatever there is of an image, also what was not stored to its end.
    pub(super) async fn delete(&self, id: Uuid) -> Result<(), S3Error> {
        let begun = self.begun().get(&id).cloned();
        if let Some(upload) = begun {
            match self.s3.abandon(&upload).await {
                Err(error) if !error.is_missing() => return Err(error),
                _ => drop(self.begun().remove(&id)),
            }
        }
        for name in NAMES {
            match self.s3.delete(At::new(&self.bucket, &key(id, name))).await {
                Err(error) if !error.is_missing() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Begins to read a part of an image.
    pub(super) async fn open(&self, id: Uuid, name: &str, range: Range<u64>) -> Result<Data, S3Error> {
        let key = key(id, name);
        let found =
            patiently(|| self.s3.open(At::new(&self.bucket, &key), Some(range.clone()), None)).await?;
        Ok(found.data)
    }

    /// Begins an upload. The bucket is made by whoever needs it first.
    async fn begin(&self, key: &str) -> Result<Upload, S3Error> {
        let at = At::new(&self.bucket, key);
        match self.s3.begin(at, Default::default()).await {
            Err(error) if error.code() == "NoSuchBucket" => {
                self.s3.create_bucket(&self.bucket).await?;
                self.s3.begin(at, Default::default()).await
            }
            begun => begun,
        }
    }

    async fn send(&self, upload: &Upload, written: &Written) -> Result<Vec<Part>, S3Error> {
        let file = Arc::new(written.file.try_clone().map_err(S3Error::Unread)?);
        let parts = ranges(written.bytes).enumerate().map(|(before, range)| {
            let file = Arc::clone(&file);
            async move {
                let bytes = range.end - range.start;
                patiently(|| {
                    let data = read(Arc::clone(&file), range.clone());
                    self.s3.put_part(upload, before + 1, bytes, data)
                })
                .await
            }
        });
        stream::iter(parts).buffered(PARTS_AT_ONCE).try_collect().await
    }

    fn begun(&self) -> MutexGuard<'_, HashMap<Uuid, Upload>> {
        self.begun.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(id: Uuid, name: &str) -> String {
    format!("{id}/{name}")
}

/// The parts in which something is sent.
fn ranges(bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let part_bytes = bytes.div_ceil(PARTS_MAX).max(PART_BYTES);
    (0..bytes.div_ceil(part_bytes)).map(move |part| part * part_bytes..bytes.min((part + 1) * part_bytes))
}

/// The data of a part, in pieces. Others may read the same file meanwhile.
fn read(file: Arc<File>, range: Range<u64>) -> Data {
    stream::try_unfold((file, range), next).boxed()
}

async fn next(
    (file, range): (Arc<File>, Range<u64>),
) -> io::Result<Option<(Bytes, (Arc<File>, Range<u64>))>> {
    let rest = usize::try_from(range.end - range.start).unwrap_or(READ_BYTES).min(READ_BYTES);
    if rest == 0 {
        return Ok(None);
    }
    apart(move || {
        let data = part(&file, range.start, rest)?;
        let begin = range.start + data.len() as u64;
        Ok(Some((Bytes::from(data), (file, begin..range.end))))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn parts_cover_everything_and_are_never_too_many() {
        let parts: Vec<_> = ranges(PART_BYTES * 2 + 5).collect();
        assert_eq!(parts, [0..PART_BYTES, PART_BYTES..PART_BYTES * 2, PART_BYTES * 2..PART_BYTES * 2 + 5]);
        assert!(ranges(5 << 40).count() as u64 <= PARTS_MAX);
    }

    #[tokio::test]
    async fn part_of_a_file_is_read_as_it_is() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"0123456789", 0).unwrap();
        let read: Vec<Bytes> = read(Arc::new(file), 3..7).try_collect().await.unwrap();
        assert_eq!(read.concat(), b"3456");
    }
}
