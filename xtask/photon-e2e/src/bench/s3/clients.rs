//! S3 load clients. Each has its own connection and signs its requests before the round starts.

use std::{ops::Range, sync::Arc};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::requests::{Objects, SignedRequest};
use crate::{
    bench::load::{self, WARM_UP},
    s3::{Connection, Key},
};

/// The number of concurrent clients that preload objects.
const LOADERS: usize = 128;
/// The maximum number of distinct objects that one client reads.
const READS_MAX: usize = 8_192;
/// The number of objects preloaded for the comparison with peers.
pub(super) const PRELOAD_COUNT: usize = 128;
/// The key suffix of preloaded objects.
const PRELOAD_SET: &str = "kept";
/// Puts signed in advance for each second of a round. If the store is faster, the rest are signed on demand.
const SIGNED_PER_S: u64 = 5_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    /// Write new objects.
    Put,
    /// Read preloaded objects.
    Get,
}

/// The parameters of one measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round<'a> {
    pub(super) operation: Operation,
    pub(super) objects: &'a Arc<Objects>,
    pub(super) clients: u32,
    /// How many objects [`preload`] has written.
    pub(super) preloaded: usize,
    /// The round's index.
    pub(super) number: u32,
    pub(super) seconds: u64,
}

/// A client's endless sequence of requests.
type Requests = Box<dyn Iterator<Item = Result<SignedRequest>> + Send>;

pub(super) struct Client {
    connection: Connection,
    requests: Requests,
    /// The expected size of each response body.
    response_bytes: usize,
}

/// Writes the objects that are read later.
pub(super) async fn preload(key: &Key, objects: &Objects, numbers: Range<usize>) -> Result<()> {
    // Peers do not release the memory used by concurrent uploads, so a single client writes a small set.
    let loaders = if numbers.len() > PRELOAD_COUNT { LOADERS } else { 1 };
    let load = async |loader| {
        let mut connection = key.connect().await?;
        for number in numbers.clone().skip(loader).step_by(loaders) {
            connection.request_streaming(objects.put(key, PRELOAD_SET, number)?.bytes(), |_| ()).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..loaders).map(load)).await.map(drop)
}

impl Round<'_> {
    /// Signs the requests, and only then connects the clients: a server closes a connection that stays silent
    /// for seconds.
    pub(super) async fn clients(&self, key: &Arc<Key>) -> Result<Vec<Client>> {
        let sign = |client| match self.operation {
            Operation::Put => Ok((self.puts(key, client)?, 0)),
            Operation::Get => Ok((self.gets(key, client)?, self.objects.bytes)),
        };
        let signed: Vec<_> = (0..usize::try_from(self.clients)?).map(sign).collect::<Result<_>>()?;
        let mut clients = Vec::new();
        for (requests, response_bytes) in signed {
            let connection = key.connect().await?;
            clients.push(Client { connection, requests, response_bytes });
        }
        Ok(clients)
    }

    /// Returns puts for keys that no other client writes.
    fn puts(&self, key: &Arc<Key>, client: usize) -> Result<Requests> {
        let key = Arc::clone(key);
        let objects = Arc::clone(self.objects);
        let set = format!("{}-{}-{}", self.preloaded, self.clients, self.number);
        let numbers = (client..).step_by(usize::try_from(self.clients)?);
        let mut requests = numbers.map(move |number| objects.put(&key, &set, number));
        let presigned_count = SIGNED_PER_S * (WARM_UP.as_secs() + self.seconds) / u64::from(self.clients);
        let signed: Vec<_> =
            requests.by_ref().take(usize::try_from(presigned_count)?).collect::<Result<_>>()?;
        Ok(Box::new(signed.into_iter().map(Ok).chain(requests)))
    }

    /// Returns gets that cycle over a random sample of the preloaded objects.
    fn gets(&self, key: &Key, client: usize) -> Result<Requests> {
        let mut rng = StdRng::seed_from_u64(u64::from(self.number) << 32 | client as u64);
        let numbers = (0..self.preloaded.min(READS_MAX)).map(|_| rng.random_range(0..self.preloaded));
        let signed = numbers.map(|number| self.objects.get(key, PRELOAD_SET, number));
        let signed: Vec<_> = signed.collect::<Result<_>>()?;
        Ok(Box::new(signed.into_iter().cycle().map(Ok)))
    }
}

impl load::Client for Client {
    async fn operate(&mut self, _key: u64) -> Result<()> {
        let request = self.requests.next().context("there are no more requests")??;
        let bytes = self.connection.request_streaming(request.bytes(), |_| ()).await?;
        ensure!(
            bytes == self.response_bytes,
            "a response had {bytes} bytes instead of {}",
            self.response_bytes
        );
        Ok(())
    }
}
