//! The clients of both sides: each has a connection of its own, and requests that were signed before it begins.

use std::{ops::Range, sync::Arc};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::requests::{Objects, Signed};
use crate::{
    bench::load::{self, WARM_UP},
    s3::{Connection, Key},
};

/// Clients that write the objects to be read.
const LOADERS: usize = 32;
/// Different objects that one client reads, at most.
const READS_MAX: usize = 8_192;
/// Objects to be read in a comparison with peers.
pub(super) const KEPT: usize = 128;
/// The name of their set.
const KEPT_SET: &str = "kept";
/// Writes that are signed beforehand for each second of a round. Whoever is faster signs the others as it goes.
const SIGNED_PER_S: u64 = 5_000;

/// What clients do with objects.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    /// Write new ones.
    Put,
    /// Read those that are kept.
    Get,
}

/// One measurement: what, by how many clients, for which time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round<'a> {
    pub(super) operation: Operation,
    pub(super) objects: &'a Arc<Objects>,
    pub(super) clients: u32,
    /// How many objects [`keep`] has written.
    pub(super) kept: usize,
    /// Of which round.
    pub(super) number: u32,
    pub(super) seconds: u64,
}

/// What a client asks for, without an end.
type Requests = Box<dyn Iterator<Item = Result<Signed>> + Send>;

/// One client.
pub(super) struct Client {
    connection: Connection,
    requests: Requests,
    /// What each answer has.
    answer_bytes: usize,
}

/// Writes the objects that are read later.
///
/// # Errors
/// When one is not written.
pub(super) async fn keep(key: &Key, objects: &Objects, numbers: Range<usize>) -> Result<()> {
    // Peers keep the memory that concurrent uploads have taken, so a small set is written by one client.
    let loaders = if numbers.len() > KEPT { LOADERS } else { 1 };
    let load = async |loader| {
        let mut connection = key.connect().await?;
        for number in numbers.clone().skip(loader).step_by(loaders) {
            connection.read(objects.put(key, KEPT_SET, number)?.bytes(), |_| ()).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..loaders).map(load)).await.map(drop)
}

impl Round<'_> {
    /// The clients, ready to begin.
    ///
    /// # Errors
    /// When the store cannot be reached.
    pub(super) async fn clients(&self, key: &Arc<Key>) -> Result<Vec<Client>> {
        let mut clients = Vec::new();
        for client in 0..usize::try_from(self.clients)? {
            let (requests, answer_bytes) = match self.operation {
                Operation::Put => (self.puts(key, client)?, 0),
                Operation::Get => (self.gets(key, client)?, self.objects.bytes),
            };
            let connection = key.connect().await?;
            clients.push(Client { connection, requests, answer_bytes });
        }
        Ok(clients)
    }

    /// Writes of objects that no other client writes.
    fn puts(&self, key: &Arc<Key>, client: usize) -> Result<Requests> {
        let (key, objects) = (Arc::clone(key), Arc::clone(self.objects));
        let set = format!("{}-{}-{}", self.kept, self.clients, self.number);
        let numbers = (client..).step_by(usize::try_from(self.clients)?);
        let mut requests = numbers.map(move |number| objects.put(&key, &set, number));
        let beforehand = SIGNED_PER_S * (WARM_UP.as_secs() + self.seconds) / u64::from(self.clients);
        let signed: Vec<_> = requests.by_ref().take(usize::try_from(beforehand)?).collect::<Result<_>>()?;
        Ok(Box::new(signed.into_iter().map(Ok).chain(requests)))
    }

    /// Repeated reads of a random sample of the kept objects.
    fn gets(&self, key: &Key, client: usize) -> Result<Requests> {
        let mut random = StdRng::seed_from_u64(u64::from(self.number) << 32 | client as u64);
        let numbers = (0..self.kept.min(READS_MAX)).map(|_| random.random_range(0..self.kept));
        let signed = numbers.map(|number| self.objects.get(key, KEPT_SET, number));
        let signed: Vec<_> = signed.collect::<Result<_>>()?;
        Ok(Box::new(signed.into_iter().cycle().map(Ok)))
    }
}

impl load::Client for Client {
    async fn operate(&mut self, _key: u64) -> Result<()> {
        let request = self.requests.next().context("there are no more requests")??;
        let bytes = self.connection.read(request.bytes(), |_| ()).await?;
        ensure!(bytes == self.answer_bytes, "an answer had {bytes} bytes instead of {}", self.answer_bytes);
        Ok(())
    }
}
