//! The LightningSTOR workload: clients put, get, list and delete objects over S3, sending each request to a
//! random process.
//!
//! S3 does not expose revisions. The history records a numeric tag derived from the ETag, and
//! `check::revisions` later maps it to a revision.

mod server;

use std::{collections::HashMap, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use lightningstor_sigv4::encode_value;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{MissedTickBehavior, interval, timeout};

pub(super) use self::server::start;
use crate::{
    faults::{
        check::Violations,
        history::{Action, Outcome},
        load::{
            Shared, TIMEOUT,
            strong::{self, Requests, execute_and_record},
        },
        verdict::Records,
    },
    s3::{self, HttpResponse, Key, S3Request},
};

const BUCKET: &str = "/matrix";
const LIST_INTERVAL: Duration = Duration::from_millis(150);
const LISTING_CLIENT: u32 = 39;

/// An S3 client for the workload's bucket.
#[derive(Clone, Debug)]
pub(super) struct Bucket {
    /// The access key and endpoint for each process.
    servers: Vec<Key>,
    /// The ETags that this client has seen, by tag.
    etags: HashMap<u64, String>,
}

/// Lists the prefixes that are being modified until the load is stopped.
pub(super) async fn list(shared: Arc<Shared>, mut requests: impl Requests) {
    let mut ticker = interval(LIST_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut rng = StdRng::seed_from_u64(0);
    while shared.is_running() {
        for prefix in [strong::active_prefix(&shared), "pair/".to_owned()] {
            ticker.tick().await;
            execute_and_record(
                &shared,
                &mut requests,
                (LISTING_CLIENT, prefix.as_str(), Action::List),
                &mut rng,
            )
            .await;
        }
    }
}

impl Requests for Bucket {
    async fn execute(&mut self, _shared: &Shared, key: &str, action: &Action, rng: &mut StdRng) -> Outcome {
        let server = self.servers[rng.random_range(0..self.servers.len())].clone();
        let path = format!("{BUCKET}/{key}");
        let result = match action {
            Action::Get => self.get(&server, &path).await,
            Action::List => list_prefix(&server, key).await,
            Action::Put(value) => self.put(&server, &path, value, None).await,
            Action::Swap(0, value) => self.put(&server, &path, value, Some(("if-none-match", "*"))).await,
            Action::Swap(tag, value) => {
                let etag = self.etag(*tag);
                self.put(&server, &path, value, Some(("if-match", etag.as_str()))).await
            }
            Action::Delete(tag) => {
                let etag = self.etag(*tag);
                let headers = [("if-match", etag.as_str())];
                self.write(&server, &S3Request { headers: &headers, ..S3Request::new("DELETE", &path) }).await
            }
            Action::Pair(..) | Action::SwapAll(_) => {
                Err(Outcome::Failed("S3 writes one object at a time".to_owned()))
            }
        };
        result.unwrap_or_else(|failure| match failure {
            Outcome::Unknown(message) if matches!(action, Action::Get | Action::List) => {
                Outcome::Failed(message)
            }
            failure => failure,
        })
    }
}

impl Bucket {
    async fn get(&mut self, server: &Key, path: &str) -> Result<Outcome, Outcome> {
        let response = send(server, &S3Request::new("GET", path)).await?;
        match response.status {
            // A corrupt object is recorded as a read of the error message, which the checker rejects because
            // no client wrote it.
            200 => {
                let write_id = s3::verified_write_id(&response).unwrap_or_else(|error| format!("{error:#}"));
                Ok(Outcome::Observed(self.remember_etag(&response), write_id))
            }
            404 => Ok(Outcome::Observed(0, String::new())),
            _ => Err(Outcome::Failed(response.describe())),
        }
    }

    async fn put(
        &mut self,
        server: &Key,
        path: &str,
        value: &str,
        condition: Option<(&str, &str)>,
    ) -> Result<Outcome, Outcome> {
        let headers: Vec<_> = condition.into_iter().chain([(s3::WRITE_ID_HEADER, value)]).collect();
        let data = s3::data(value);
        self.write(server, &S3Request { headers: &headers, data: &data, ..S3Request::new("PUT", path) }).await
    }

    /// Sends a write. A 4xx response means that it had no effect; any other failure leaves the outcome
    /// unknown.
    async fn write(&mut self, server: &Key, request: &S3Request<'_>) -> Result<Outcome, Outcome> {
        let response = send(server, request).await?;
        match response.status {
            200..300 => Ok(Outcome::Done(self.remember_etag(&response))),
            400..500 => Err(Outcome::Failed(response.describe())),
            _ => Err(Outcome::Unknown(response.describe())),
        }
    }

    /// Stores a response's ETag and returns its tag.
    fn remember_etag(&mut self, response: &HttpResponse) -> u64 {
        let etag = response.header("etag").unwrap_or_default();
        let tag = tag_from_etag(etag);
        self.etags.insert(tag, etag.to_owned());
        tag
    }

    fn etag(&self, tag: u64) -> String {
        self.etags.get(&tag).cloned().unwrap_or_default()
    }

    /// Reads each key's value, which is empty if the object does not exist.
    pub(super) async fn read_all<'a>(
        &mut self,
        keys: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<(String, Vec<u8>)>> {
        let server = self.servers[0].clone();
        let mut values = Vec::new();
        for key in keys {
            match self.get(&server, &format!("{BUCKET}/{key}")).await {
                Ok(Outcome::Observed(_, write_id)) => values.push((key.to_owned(), write_id.into_bytes())),
                other => bail!("{key} cannot be read: {other:?}"),
            }
        }
        Ok(values)
    }
}

async fn list_prefix(server: &Key, prefix: &str) -> Result<Outcome, Outcome> {
    let query = format!("list-type=2&prefix={}", encode_value(prefix));
    let response = send(server, &S3Request { query: &query, ..S3Request::new("GET", BUCKET) }).await?;
    if response.status != 200 {
        return Err(Outcome::Failed(response.describe()));
    }
    // A malformed list is recorded with the error as its key, so the checker rejects it.
    let entries =
        s3::parse_listing(&response).unwrap_or_else(|error| vec![(format!("{error:#}"), String::new())]);
    Ok(Outcome::Listed(entries.into_iter().map(|(key, etag)| (key, tag_from_etag(&etag))).collect(), 0))
}

/// Sends a request. A connection error is a definite failure; a later error leaves the outcome unknown.
async fn send(server: &Key, request: &S3Request<'_>) -> Result<HttpResponse, Outcome> {
    let connection = with_timeout(server.connect()).await;
    let connection = connection.map_err(|error| Outcome::Failed(format!("{error:#}")))?;
    let response = with_timeout(server.send_once(connection, request)).await;
    response.map_err(|error| Outcome::Unknown(format!("{error:#}")))
}

async fn with_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(TIMEOUT, work).await.context("the request timed out")?
}

/// Derives a tag from an ETag's first 16 hex digits.
fn tag_from_etag(etag: &str) -> u64 {
    let digits = etag.trim_matches('"').get(..16);
    digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()).unwrap_or(0)
}

/// Reports objects whose contents differ from the stored metadata.
pub(super) fn check(values: &[(String, Vec<u8>)], records: &Records) -> Violations {
    let recorded = |key: &str| records.get(key).map_or("", |(_, write_id)| write_id.as_str());
    let mismatches = values.iter().filter(|(key, write_id)| recorded(key).as_bytes() != write_id);
    let describe = |(key, write_id): &(String, Vec<u8>)| {
        format!("{key} is {:?}, but the read returned {:?}", recorded(key), String::from_utf8_lossy(write_id))
    };
    mismatches.map(describe).collect()
}
