//! Numbered records of the size of an object's metadata: 300 bytes, of which 96 are incompressible.

use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use flaredb_client::{RdbClient, Write};

use super::BulkLoad;

/// Consecutive numbers go to different buckets, so that tables overlap and need compaction.
pub(crate) const BUCKETS: u64 = 16;
const VALUE_BYTES: usize = 236;
const RANDOM_BYTES: usize = 96;

pub(crate) fn bucket_prefix(bucket: u64) -> String {
    format!("/objects/{bucket:032x}/")
}

pub(crate) fn key(number: u64) -> String {
    format!("{}photo-{number:012}.jpg", bucket_prefix(number % BUCKETS))
}

pub(crate) fn value(number: u64) -> Bytes {
    let mut value = super::value(number, RANDOM_BYTES).to_vec();
    value.resize(VALUE_BYTES, b'v');
    value.into()
}

pub(crate) fn put(number: u64) -> Write {
    super::put(key(number), value(number))
}

pub(crate) async fn write(client: &RdbClient, namespace: &'static str, numbers: Range<u64>) -> Result<()> {
    let load = BulkLoad { namespace, numbers, value_bytes: VALUE_BYTES, batch: 1_000 };
    load.write_with(client, |number, _| put(number)).await
}

/// Reads a record and checks its value.
pub(crate) async fn get(client: &RdbClient, namespace: &str, number: u64) -> Result<()> {
    let read = client.get(namespace, key(number)).await?;
    let record = read.record.with_context(|| format!("record {number} is lost"))?;
    ensure!(record.value == value(number), "record {number} has the wrong value");
    Ok(())
}
