//! A model client that increments the counter with a read followed by a compare-and-swap.
//!
//! It may call either cluster at any time, like a `RedirectingStore` that has not noticed a migration or rollback
//! yet.

use super::{Cluster, Safeguard, State};

/// A client never compares the same version twice, so the version doubles as the idempotency id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Commit {
    version: u32,
    value: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub(super) struct Client {
    /// Increments that were not acknowledged yet.
    pub(super) remaining: u8,
    /// How many more commit responses may be lost.
    pub(super) timeouts_left: u8,
    pending: Option<Commit>,
    /// The cluster to which the pending commit was sent, if its outcome is unknown.
    pub(super) in_doubt_on: Option<Cluster>,
    /// True if a retry on that cluster found the commit unapplied and the records migrated.
    was_redirected: bool,
    /// The cluster that applied the delayed commit, and so knows its id.
    marker: Option<Cluster>,
    /// A request that timed out but may still arrive.
    delayed: Option<(Cluster, Commit)>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Call {
    Read(Cluster),
    Commit(Cluster),
    TimeOut(Cluster),
    ArriveLate,
}

#[derive(PartialEq)]
enum CommitResult {
    Committed,
    Conflict,
    Moved,
}

impl Client {
    pub(super) fn new(remaining: u8) -> Client {
        Client { remaining, ..Client::default() }
    }

    pub(super) fn calls(&self, disabled: Option<Safeguard>) -> Vec<Call> {
        let clusters = [Cluster::ChainFire, Cluster::FlareDb];
        let mut calls: Vec<Call> = self.delayed.iter().map(|_| Call::ArriveLate).collect();
        let may_retry_anywhere = self.was_redirected || disabled == Some(Safeguard::RetryOnOriginalCluster);
        match (self.pending, self.in_doubt_on) {
            (None, _) if self.remaining > 0 => calls.extend(clusters.map(Call::Read)),
            (Some(_), Some(cluster)) if !may_retry_anywhere => calls.push(Call::Commit(cluster)),
            (Some(_), _) => calls.extend(clusters.map(Call::Commit)),
            _ => {}
        }
        if self.pending.is_some() && self.in_doubt_on.is_none() && self.timeouts_left > 0 {
            calls.extend(clusters.map(Call::TimeOut));
        }
        calls
    }
}

impl State {
    pub(super) fn call(&mut self, index: usize, call: Call) {
        let client = &mut self.clients[index];
        match (call, client.pending, client.delayed) {
            (Call::Read(cluster), ..) => self.read(index, cluster),
            (Call::Commit(cluster), Some(commit), _) => self.commit(index, cluster, commit),
            (Call::TimeOut(cluster), Some(commit), _) => {
                client.delayed = Some((cluster, commit));
                client.in_doubt_on = Some(cluster);
                client.timeouts_left -= 1;
            }
            (Call::ArriveLate, _, Some((cluster, commit))) => {
                client.delayed = None;
                if self.execute_commit(index, cluster, commit) == CommitResult::Committed {
                    self.clients[index].marker = Some(cluster);
                }
            }
            _ => {}
        }
    }

    fn read(&mut self, index: usize, cluster: Cluster) {
        let is_unguarded = cluster == Cluster::ChainFire && self.disabled == Some(Safeguard::GateInReads);
        let Some(counter) = self.counter(cluster).filter(|_| is_unguarded || self.serves(cluster)) else {
            return;
        };
        self.saw_stale_read |= counter.value < self.acknowledged();
        self.clients[index].pending = Some(Commit { version: counter.version, value: counter.value + 1 });
    }

    fn commit(&mut self, index: usize, cluster: Cluster, commit: Commit) {
        let mut result = self.execute_commit(index, cluster, commit);
        let original_cluster = self.clients[index]
            .in_doubt_on
            .filter(|_| self.disabled.is_none() && result == CommitResult::Conflict);
        // The delayed request may have reached the original cluster since the last retry.
        if original_cluster.is_some_and(|original_cluster| {
            self.execute_commit(index, original_cluster, commit) == CommitResult::Committed
        }) {
            result = CommitResult::Committed;
        }
        let client = &mut self.clients[index];
        if result == CommitResult::Moved && client.in_doubt_on == Some(cluster) {
            client.was_redirected = true;
        }
        if result != CommitResult::Moved {
            let Client { remaining, timeouts_left, delayed, .. } = *client;
            let remaining = remaining - u8::from(result == CommitResult::Committed);
            *client = Client { remaining, timeouts_left, delayed, ..Client::default() };
        }
    }

    /// Models one transaction: checks the idempotency id, the gate and the compare, in that order, then
    /// writes.
    fn execute_commit(
        &mut self,
        index: usize,
        cluster: Cluster,
        Commit { version, value }: Commit,
    ) -> CommitResult {
        let client = self.clients[index];
        if client.marker == Some(cluster) && client.pending == Some(Commit { version, value }) {
            return CommitResult::Committed;
        }
        if !self.serves(cluster) {
            return CommitResult::Moved;
        }
        if self.counter(cluster).is_none_or(|counter| counter.version != version) {
            return CommitResult::Conflict;
        }
        match (cluster, &mut self.flaredb) {
            (Cluster::FlareDb, Some(namespace)) => namespace.put(value),
            _ => drop(self.chainfire.put(value)),
        }
        CommitResult::Committed
    }
}
