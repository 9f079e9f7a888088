//! LightningSTOR at work: its clients write, read, list and delete objects by S3, each time at any of its processes.
//!
//! S3 tells no revisions. What is there has an ETag, and the notes have a number in its place; `check::dated` finds out which
//! revision that stands for.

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
        history::{Did, Outcome},
        load::{
            Shared, TIMEOUT,
            strong::{self, Requests, noted},
        },
        verdict::Records,
    },
    s3::{self, Answer, Asked, Key},
};

const BUCKET: &str = "/matrix";
/// One list in so long.
const LISTS_PACE: Duration = Duration::from_millis(150);
const LISTING_CLIENT: u32 = 39;

/// The bucket, as one of LightningSTOR's clients has it.
#[derive(Clone, Debug)]
pub(super) struct Bucket {
    /// The access key, at each process.
    servers: Vec<Key>,
    /// What the client was told, by the numbers that stand for it in the notes.
    etags: HashMap<u64, String>,
}

/// Lists objects that come and go until it is told to stop.
pub(super) async fn list(shared: Arc<Shared>, mut requests: impl Requests) {
    let mut pace = interval(LISTS_PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut random = StdRng::seed_from_u64(0);
    while shared.runs() {
        for prefix in [strong::in_use(&shared), "pair/".to_owned()] {
            pace.tick().await;
            noted(&shared, &mut requests, (LISTING_CLIENT, prefix.as_str(), Did::List), &mut random).await;
        }
    }
}

impl Requests for Bucket {
    async fn ask(&mut self, _shared: &Shared, key: &str, did: &Did, random: &mut StdRng) -> Outcome {
        let server = self.servers[random.random_range(0..self.servers.len())].clone();
        let path = format!("{BUCKET}/{key}");
        let asked = match did {
            Did::Get => self.get(&server, &path).await,
            Did::List => list_now(&server, key).await,
            Did::Put(value) => self.put(&server, &path, value, None).await,
            Did::Swap(0, value) => self.put(&server, &path, value, Some(("if-none-match", "*"))).await,
            Did::Swap(known, value) => {
                let etag = self.etag(*known);
                self.put(&server, &path, value, Some(("if-match", etag.as_str()))).await
            }
            Did::Delete(known) => {
                let etag = self.etag(*known);
                let headers = [("if-match", etag.as_str())];
                self.write(&server, &Asked { headers: &headers, ..Asked::new("DELETE", &path) }).await
            }
            Did::Pair(..) | Did::SwapAll(_) => {
                Err(Outcome::Failed("S3 writes one object at a time".to_owned()))
            }
        };
        asked.unwrap_or_else(|silence| match silence {
            Outcome::Unknown(words) if matches!(did, Did::Get | Did::List) => Outcome::Failed(words),
            silence => silence,
        })
    }
}

impl Bucket {
    async fn get(&mut self, server: &Key, path: &str) -> Result<Outcome, Outcome> {
        let answer = answer(server, &Asked::new("GET", path)).await?;
        match answer.status {
            // What is wrong with an object stands in the notes as what was read, which nobody wrote.
            200 => {
                let written = s3::written(&answer).unwrap_or_else(|wrong| format!("{wrong:#}"));
                Ok(Outcome::Saw(self.learn(&answer), written))
            }
            404 => Ok(Outcome::Saw(0, String::new())),
            _ => Err(Outcome::Failed(answer.words())),
        }
    }

    async fn put(
        &mut self,
        server: &Key,
        path: &str,
        value: &str,
        condition: Option<(&str, &str)>,
    ) -> Result<Outcome, Outcome> {
        let headers: Vec<_> = condition.into_iter().chain([(s3::WRITTEN, value)]).collect();
        let data = s3::data(value);
        self.write(server, &Asked { headers: &headers, data: &data, ..Asked::new("PUT", path) }).await
    }

    /// Who is refused has changed nothing. Whatever else is not a success may have happened.
    async fn write(&mut self, server: &Key, asked: &Asked<'_>) -> Result<Outcome, Outcome> {
        let answer = answer(server, asked).await?;
        match answer.status {
            200..300 => Ok(Outcome::Done(self.learn(&answer))),
            400..500 => Err(Outcome::Failed(answer.words())),
            _ => Err(Outcome::Unknown(answer.words())),
        }
    }

    /// The number that stands for an answer's ETag.
    fn learn(&mut self, answer: &Answer) -> u64 {
        let etag = answer.header("etag").unwrap_or_default();
        let number = number_of(etag);
        self.etags.insert(number, etag.to_owned());
        number
    }

    fn etag(&self, number: u64) -> String {
        self.etags.get(&number).cloned().unwrap_or_default()
    }

    /// What there is in the end under each of these keys; nothing where there is no object.
    ///
    /// # Errors
    /// When one cannot be read.
    pub(super) async fn answers<'a>(
        &mut self,
        keys: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<(String, Vec<u8>)>> {
        let (server, mut answers) = (self.servers[0].clone(), Vec::new());
        for key in keys {
            match self.get(&server, &format!("{BUCKET}/{key}")).await {
                Ok(Outcome::Saw(_, written)) => answers.push((key.to_owned(), written.into_bytes())),
                other => bail!("{key} cannot be read: {other:?}"),
            }
        }
        Ok(answers)
    }
}

async fn list_now(server: &Key, prefix: &str) -> Result<Outcome, Outcome> {
    let query = format!("list-type=2&prefix={}", encode_value(prefix));
    let answer = answer(server, &Asked { query: &query, ..Asked::new("GET", BUCKET) }).await?;
    if answer.status != 200 {
        return Err(Outcome::Failed(answer.words()));
    }
    // As with objects: a list that cannot be read is one of which the history knows nothing.
    let listed = s3::listed(&answer).unwrap_or_else(|wrong| vec![(format!("{wrong:#}"), String::new())]);
    Ok(Outcome::Listed(listed.into_iter().map(|(key, etag)| (key, number_of(&etag))).collect(), 0))
}

/// The answer, or what it means for a write that there is none.
async fn answer(server: &Key, asked: &Asked<'_>) -> Result<Answer, Outcome> {
    let connection = in_time(server.connect()).await;
    let connection = connection.map_err(|error| Outcome::Failed(format!("{error:#}")))?;
    let answer = in_time(server.ask(connection, asked)).await;
    answer.map_err(|error| Outcome::Unknown(format!("{error:#}")))
}

async fn in_time<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(TIMEOUT, work).await.context("there was no answer in time")?
}

/// The first 16 digits of the hash that an ETag is.
fn number_of(etag: &str) -> u64 {
    let digits = etag.trim_matches('"').get(..16);
    digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()).unwrap_or(0)
}

/// Objects that are not what is recorded.
pub(super) fn check(answers: &[(String, Vec<u8>)], records: &Records) -> Violations {
    let recorded = |key: &str| records.get(key).map_or("", |(_, written)| written.as_str());
    let differs = answers.iter().filter(|(key, written)| recorded(key).as_bytes() != written);
    let told = |(key, written): &(String, Vec<u8>)| {
        format!("{key} is {:?}, read was {:?}", recorded(key), String::from_utf8_lossy(written))
    };
    differs.map(told).collect()
}
