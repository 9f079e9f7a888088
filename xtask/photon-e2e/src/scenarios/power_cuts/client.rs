//! A client that writes objects until the power is cut, and verifies the acknowledged ones after the restart.

use std::{cell::Cell, collections::BTreeMap, convert::Infallible, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::time::timeout;

use super::vm::RecordedVm;
use crate::s3::{self, HttpResponse, Key, S3Request};

pub(super) const BUCKET: &str = "/kept";
/// The number of keys that a client cycles through. It is not a multiple of five, so that each key gets both
/// small and large data.
const OBJECTS: u64 = 24;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A client with its own object keys. It writes sequentially, so a higher write number means a newer write.
#[derive(Debug)]
pub(super) struct Client {
    number: u64,
    /// The number of writes started.
    writes: u64,
    /// The writes acknowledged since the last cut, each with the recording's length at that time.
    acknowledged: Vec<(u64, u64)>,
    /// For each object, the newest write that was acknowledged before some power cut.
    objects: BTreeMap<u64, u64>,
}

impl Client {
    pub(super) fn new(number: u64) -> Self {
        Self { number, writes: 0, acknowledged: Vec::new(), objects: BTreeMap::new() }
    }

    /// Writes objects until one fails, incrementing `count` for each acknowledgement.
    pub(super) async fn write(
        &mut self,
        key: &Key,
        vm: &RecordedVm,
        count: &Cell<u32>,
    ) -> Result<Infallible> {
        loop {
            self.writes += 1;
            let path = self.path(self.writes);
            let write_id = format!("{}-{}", self.number, self.writes);
            let headers = [(s3::WRITE_ID_HEADER, write_id.as_str())];
            let data = s3::data(&write_id);
            let request = S3Request { headers: &headers, data: &data, ..S3Request::new("PUT", &path) };
            send_ok(key, &request).await.with_context(|| format!("write {write_id} of {path}"))?;
            self.acknowledged.push((self.writes, vm.recording_len()?));
            count.set(count.get() + 1);
        }
    }

    /// Handles a cut at offset `cut_offset` of the recording. Later acknowledgements are discarded, as if
    /// they never happened.
    pub(super) fn on_power_cut(&mut self, cut_offset: u64) {
        let durable = self.acknowledged.drain(..).filter(|(_, offset)| *offset <= cut_offset);
        self.objects.extend(durable.map(|(write, _)| (write % OBJECTS, write)));
    }

    /// The number of objects that must exist.
    pub(super) fn object_count(&self) -> usize {
        self.objects.len()
    }

    /// Verifies every object, and returns a message for each that is lost or corrupt.
    pub(super) async fn find_lost(&self, key: &Key) -> Vec<String> {
        let mut lost = Vec::new();
        for &write in self.objects.values() {
            if let Err(error) = self.verify(key, write).await {
                lost.push(format!("{}, write {write}: {error:#}", self.path(write)));
            }
        }
        lost
    }

    /// Checks that the object is from `write` or a later write, and that its data and metadata match each
    /// other.
    async fn verify(&self, key: &Key, write: u64) -> Result<()> {
        let path = self.path(write);
        let write_id = s3::verified_write_id(&send_ok(key, &S3Request::new("GET", &path)).await?)?;
        let number = write_id.strip_prefix(&format!("{}-", self.number)).and_then(|rest| rest.parse().ok());
        let number: u64 = number.with_context(|| format!("found another client's write {write_id}"))?;
        ensure!(self.path(number) == path, "found another object's write {write_id}");
        ensure!(number >= write, "found the older write {write_id}");
        Ok(())
    }

    /// Returns the object path for a write number.
    fn path(&self, write: u64) -> String {
        format!("{BUCKET}/{}-{}", self.number, write % OBJECTS)
    }
}

/// Sends a request that must succeed.
pub(super) async fn send_ok(key: &Key, request: &S3Request<'_>) -> Result<HttpResponse> {
    let response =
        timeout(RESPONSE_TIMEOUT, async { key.send_once(key.connect().await?, request).await }).await;
    let response = response.with_context(|| format!("no response in {} s", RESPONSE_TIMEOUT.as_secs()))??;
    ensure!(response.status == 200, "{}", response.describe());
    Ok(response)
}
