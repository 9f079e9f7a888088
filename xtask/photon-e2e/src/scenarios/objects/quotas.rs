//! Clients write to one bucket through two processes until its quota is exhausted.

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::Value;

use super::Run;
use crate::{
    cloud::{Cloud, Layout},
    s3::{Key, S3Request},
};

const BUCKET: &str = "/quotas";
const CLIENTS: usize = 8;
const DATA: &[u8] = &[b'x'; 1_000];
/// Exactly a hundred objects.
const QUOTA: &str = "100KB";

/// The processes fill the quota to the last byte. Space freed through one is usable through the other.
pub(in crate::scenarios) async fn quota_is_exact_across_two_processes(run: Run) -> Result<()> {
    let layout = Layout { dns: false, objects: 2, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let key = Key::create(&cloud)?;
    let servers = [0, 1].map(|process| key.with_endpoint(cloud.s3_endpoint_of(process)));
    send_expecting(&servers[0], &S3Request::new("PUT", BUCKET), 200).await?;
    cloud.photon(&["storage", "quota", "set", "quotas", "--size", QUOTA])?;
    let clients = (0..CLIENTS).map(|client| fill(&servers[client % 2], client));
    let written: usize = try_join_all(clients).await?.into_iter().sum();
    ensure!(written == 100, "{written} objects of {} bytes were written in {QUOTA}", DATA.len());
    let usage: Value = serde_json::from_str(&cloud.photon(&["--output", "json", "storage", "usage"])?)?;
    let is_full = [&usage[0]["bytes"], &usage[0]["quota"]["bytes"]].iter().all(|bytes| **bytes == 100_000);
    ensure!(is_full, "the bucket is not shown as full: {usage}");
    let extra_put = S3Request { data: DATA, ..S3Request::new("PUT", "/quotas/more") };
    send_expecting(&servers[1], &extra_put, 403).await?;
    send_expecting(&servers[0], &S3Request::new("DELETE", "/quotas/0-0"), 204).await?;
    send_expecting(&servers[1], &extra_put, 200).await?;
    cloud.photon(&["storage", "quota", "remove", "quotas"])?;
    send_expecting(&servers[0], &S3Request { path: "/quotas/much", ..extra_put }, 200).await
}

async fn send_expecting(key: &Key, request: &S3Request<'_>, status: u16) -> Result<()> {
    key.send_once(key.connect().await?, request).await?.expect_status(status).map(drop)
}

/// Writes objects until the quota is exceeded, and returns how many were accepted.
async fn fill(key: &Key, client: usize) -> Result<usize> {
    let mut connection = key.connect().await?;
    let mut written = 0;
    loop {
        let path = format!("{BUCKET}/{client}-{written}");
        let response =
            connection.request(key, &S3Request { data: DATA, ..S3Request::new("PUT", &path) }).await?;
        if response.status != 200 {
            let code = response.element("Code");
            let is_full = (response.status, code.as_deref()) == (403, Some("QuotaExceeded"));
            ensure!(is_full, "{path} failed with {}", response.describe());
            return Ok(written);
        }
        written += 1;
    }
}
