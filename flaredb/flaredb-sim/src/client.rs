//! Simulated clients. They write, read, scan and watch, and record each request and its outcome in the
//! history.
//!
//! Like the real client, they retry a write with an unknown outcome only if it is idempotent.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use flaredb_proto::v1::{
    CasCommit, CasDelete, CasPut, Compare, KvDelete, KvPut, Write, flare_request::Command,
    write::Op as WriteOp,
};
use tokio_util::sync::CancellationToken;

use crate::{
    frontend::{ClientRequest, ClientResponse, EVENTUAL, STRONG},
    history::{Change, History, OpKind, Outcome},
    net::Net,
    rng::SeededRng,
};

/// The number of keys that clients contend for.
const KEYS: u64 = 8;
const ATTEMPTS_MAX: u32 = 6;
const TIMEOUT: Duration = Duration::from_millis(1500);
const RETRY_DELAY: Duration = Duration::from_millis(25);

/// A simulated client.
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) net: Net,
    pub(crate) rng: SeededRng,
    pub(crate) history: History,
    /// The number of nodes that the client knows.
    pub(crate) nodes: u64,
    pub(crate) leader: u64,
    /// The last version that the client saw for each key.
    pub(crate) versions: BTreeMap<Bytes, u64>,
    pub(crate) revision: u64,
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("k{number}"))
}

/// Returns a value that is unique to this write.
fn value(op: usize, position: usize) -> Bytes {
    Bytes::from(format!("v{op}.{position}.{}", "x".repeat(op % 40)))
}

/// Returns the index of the operation that wrote `value`.
pub(crate) fn op_from_value(value: &[u8]) -> Option<usize> {
    let text = std::str::from_utf8(value).ok()?.strip_prefix('v')?;
    text.split_once('.')?.0.parse().ok()
}

impl Client {
    /// Issues random operations until `stop` is cancelled.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let pause_ms = self.rng.between(1, 30);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            match self.rng.below(100) {
                0..30 => self.put().await,
                30..42 => self.delete().await,
                42..54 => self.commit().await,
                54..78 => self.get().await,
                78..86 => self.scan().await,
                _ => self.raw_write().await,
            }
        }
    }

    async fn call(&mut self, node: u64, request: ClientRequest) -> Option<ClientResponse> {
        let response = self.net.send_request(node, request);
        // A timeout and a lost response both leave the outcome unknown.
        tokio::time::timeout(TIMEOUT, response).await.ok()?.ok()
    }

    fn random_key(&mut self) -> Bytes {
        key(self.rng.below(KEYS))
    }

    /// Returns the last seen version of `key` or, 5% of the time, a random one.
    fn expected_version(&mut self, key: &Bytes) -> u64 {
        let known = self.versions.get(key).copied().unwrap_or_default();
        if self.rng.permille(50) { self.rng.below(self.revision + 2) } else { known }
    }

    fn idempotency_id(&mut self, op: usize) -> Bytes {
        match self.rng.permille(600) {
            true => Bytes::from(format!("id-{op}")),
            false => Bytes::new(),
        }
    }

    async fn put(&mut self) {
        let key = self.random_key();
        let expected_version = self.expected_version(&key);
        let mut new_value = Bytes::new();
        let op = self.history.begin(self.id, |op| {
            new_value = value(op, 0);
            let writes = vec![(key.clone(), Some(new_value.clone()))];
            OpKind::Write { compares: vec![(key.clone(), expected_version)], writes }
        });
        let idempotency_id = self.idempotency_id(op);
        let is_idempotent = !idempotency_id.is_empty();
        let put = CasPut {
            namespace_id: STRONG.0,
            key: key.clone(),
            value: new_value.clone(),
            expected_version,
            ts: 0,
            idempotency_id,
        };
        self.write(op, Command::CasPut(put), is_idempotent, &[(key, Some(new_value))]).await;
    }

    async fn delete(&mut self) {
        let key = self.random_key();
        let expected_version = self.expected_version(&key);
        if expected_version == 0 {
            return;
        }
        let writes = vec![(key.clone(), None)];
        let op = self.history.begin(self.id, |_| {
            let compares = vec![(key.clone(), expected_version)];
            OpKind::Write { compares, writes: writes.clone() }
        });
        let idempotency_id = self.idempotency_id(op);
        let is_idempotent = !idempotency_id.is_empty();
        let delete = CasDelete { namespace_id: STRONG.0, key, expected_version, ts: 0, idempotency_id };
        self.write(op, Command::CasDelete(delete), is_idempotent, &writes).await;
    }

    /// Commits a batch of one to three writes, with at most one compare.
    async fn commit(&mut self) {
        let first = self.rng.below(KEYS);
        let keys = [key(first), key((first + 1) % KEYS), key((first + 3) % KEYS)];
        let key_count = self.rng.index(keys.len()) + 1;
        let has_compare = self.rng.permille(400);
        let compares: Vec<(Bytes, u64)> = match has_compare {
            true => vec![(keys[0].clone(), self.expected_version(&keys[0]))],
            false => Vec::new(),
        };
        let mut writes: Vec<Change> = Vec::new();
        let op = self.history.begin(self.id, |op| {
            let write = |(position, key): (usize, &Bytes)| (key.clone(), Some(value(op, position)));
            writes = keys.iter().take(key_count).enumerate().map(write).collect();
            OpKind::Write { compares: compares.clone(), writes: writes.clone() }
        });
        let idempotency_id = self.idempotency_id(op);
        let is_idempotent = !idempotency_id.is_empty();
        let write = |(key, value): &Change| Write {
            key: key.clone(),
            op: Some(value.clone().map_or(WriteOp::Delete(true), WriteOp::Put)),
        };
        let commit = CasCommit {
            namespace_id: STRONG.0,
            compares: compares
                .into_iter()
                .map(|(key, version)| Compare { key, version, ..Compare::default() })
                .collect(),
            writes: writes.iter().map(write).collect(),
            ts: 0,
            idempotency_id,
        };
        self.write(op, Command::CasCommit(commit), is_idempotent, &writes).await;
    }

    async fn raw_write(&mut self) {
        let key = self.random_key();
        let clock_skew = self.rng.below(40);
        let is_delete = self.rng.permille(350);
        let origin = self.id;
        let mut new_value = None;
        let mut ts = 0;
        let op = self.history.begin(self.id, |op| {
            new_value = (!is_delete).then(|| value(op, 0));
            ts = (op as u64 + clock_skew) << 20 | op as u64;
            OpKind::Raw { key: key.clone(), value: new_value.clone(), ts, origin }
        });
        let namespace_id = EVENTUAL.0;
        let command = match new_value {
            Some(value) => Command::KvPut(KvPut { namespace_id, key, value, ts, origin }),
            None => Command::KvDelete(KvDelete { namespace_id, key, ts, origin }),
        };
        self.write(op, command, true, &[]).await;
    }

    /// Retries a write until its outcome is known, a retry would be unsafe, or the attempts run out.
    async fn write(&mut self, op: usize, command: Command, is_idempotent: bool, writes: &[Change]) {
        let mut maybe_applied = false;
        for _attempt in 0..ATTEMPTS_MAX {
            match self.call(self.leader, ClientRequest::Write(command.clone())).await {
                Some(ClientResponse::Done(revision)) => {
                    self.record_versions(writes, revision);
                    return self.history.end(op, Outcome::Done(revision));
                }
                Some(ClientResponse::Conflicts(conflicts)) => {
                    let conflicts: Vec<_> =
                        conflicts.into_iter().map(|conflict| (conflict.key, conflict.actual)).collect();
                    self.versions.extend(conflicts.iter().cloned());
                    // An earlier attempt may still be applied.
                    let outcome =
                        if maybe_applied { Outcome::Unknown } else { Outcome::Conflicts(conflicts) };
                    return self.history.end(op, outcome);
                }
                Some(ClientResponse::NotLeader(leader)) => self.switch_node(leader),
                Some(ClientResponse::Unknown) | None => {
                    maybe_applied = true;
                    self.switch_node(None);
                    if !is_idempotent {
                        break;
                    }
                }
                Some(_) => break,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.history.end(op, if maybe_applied { Outcome::Unknown } else { Outcome::Failed });
    }

    fn record_versions(&mut self, writes: &[Change], revision: u64) {
        for (key, value) in writes {
            self.versions.insert(key.clone(), if value.is_some() { revision } else { 0 });
        }
        if !writes.is_empty() {
            self.revision = self.revision.max(revision);
        }
    }

    /// Switches to the hinted leader, or to a random node if there is no hint.
    fn switch_node(&mut self, leader: Option<u64>) {
        self.leader = leader.unwrap_or_else(|| self.rng.between(1, self.nodes));
    }

    async fn get(&mut self) {
        let key = self.random_key();
        let op = self.history.begin(self.id, |_| OpKind::Get(key.clone()));
        let node = self.rng.between(1, self.nodes);
        let outcome = match self.call(node, ClientRequest::Get(key.clone())).await {
            Some(ClientResponse::Record(record, revision)) => {
                self.versions.insert(key, record.as_ref().map_or(0, |record| record.version));
                self.revision = self.revision.max(revision);
                Outcome::Record(record, revision)
            }
            _ => Outcome::Failed,
        };
        self.history.end(op, outcome);
    }

    async fn scan(&mut self) {
        let revision = match self.rng.permille(600) {
            true => Some(self.rng.between(self.revision.saturating_sub(30), self.revision)),
            false => None,
        };
        let op = self.history.begin(self.id, |_| OpKind::Scan(revision));
        let node = self.rng.between(1, self.nodes);
        let outcome = match self.call(node, ClientRequest::Scan(revision)).await {
            Some(ClientResponse::Page(page)) => Outcome::Page(page),
            _ => Outcome::Failed,
        };
        self.history.end(op, outcome);
    }

    /// Polls for all changes, switching to a random node on failure and occasionally without one.
    pub(crate) async fn watch(mut self, stop: CancellationToken) {
        let watcher = self.history.add_watcher();
        let mut next = 1;
        while !stop.is_cancelled() {
            let pause_ms = self.rng.between(10, 80);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            match self.call(self.leader, ClientRequest::Events(next)).await {
                Some(ClientResponse::Events(batch)) => {
                    next = batch.next;
                    self.history.record_watch_events(watcher, batch.revisions);
                }
                _ => self.switch_node(None),
            }
            if self.rng.permille(30) {
                self.switch_node(None);
            }
        }
    }
}
