//! Lease clients. Each iteration grants two leases with one key each. The first is never renewed. The second
//! is renewed for a while, and then revoked or left to expire.

use std::{sync::Arc, time::Duration};

use chainfire_client::{Client, Error};
use chainfire_proto::etcdserverpb::PutRequest;
use futures::future::join;
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{sleep, timeout};

use super::requests::write_outcome;
use crate::faults::{
    check::lease::{Lease, Renewal},
    history::{Action, LEASE_PREFIX, NEVER, Operation, Outcome},
    load::Shared,
};

const TTL_S: i64 = 3;
/// The number of periodic renewals per lease.
const RENEWALS: std::ops::Range<u32> = 1..9;
const RENEW_INTERVAL: Duration = Duration::from_millis(900);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Much shorter than the TTL, which leaves time to retry on another node.
const RENEW_TIMEOUT: Duration = Duration::from_millis(600);
/// Keeps these clients' IDs distinct from the others'.
const FIRST_CLIENT_ID: u32 = 80;

/// Grants and renews leases until the load is stopped.
pub(super) async fn run(
    shared: Arc<Shared>,
    client: Client,
    leases: Arc<Mutex<Vec<Lease>>>,
    number: u32,
    seed: u64,
) {
    let number = FIRST_CLIENT_ID + number;
    let rng = StdRng::seed_from_u64(seed ^ (u64::from(number) << 32));
    let mut holder = Holder { shared, client, number, rng, sequence: 0 };
    while holder.shared.is_running() {
        // With concurrent grants, the renewal can reach the leader before it has scanned the other grant,
        // however long a commit takes.
        let (mut abandoned, mut renewed_lease) = join(holder.grant(), holder.start_session()).await;
        for lease in abandoned.iter_mut().chain(&mut renewed_lease) {
            holder.add_key(lease).await;
        }
        match &mut renewed_lease {
            Some(lease) => holder.hold(lease).await,
            None => sleep(RETRY_DELAY).await,
        }
        leases.lock().extend(abandoned.into_iter().chain(renewed_lease));
    }
}

struct Holder {
    shared: Arc<Shared>,
    client: Client,
    number: u32,
    rng: StdRng,
    sequence: u64,
}

impl Holder {
    /// Grants a lease that has no key yet. Returns `None` if the grant fails.
    async fn grant(&self) -> Option<Lease> {
        let called_ms = self.shared.recorder.now_ms();
        let (id, ttl_s) = self.client.grant(TTL_S).await.ok()?;
        let renewals = vec![Renewal { called_ms, ttl_ms: u64::try_from(ttl_s).ok()? * 1000 }];
        Some(Lease { id, renewals, ..Lease::default() })
    }

    /// Grants a lease and renews it immediately, as etcd's client does when it starts a session.
    async fn start_session(&self) -> Option<Lease> {
        let mut lease = self.grant().await?;
        self.renew(&mut lease).await;
        Some(lease)
    }

    /// Gives a lease its key.
    async fn add_key(&mut self, lease: &mut Lease) {
        self.sequence += 1;
        lease.key = format!("{LEASE_PREFIX}{}-{}", self.number, self.sequence);
        lease.has_key = self.attach_key(&lease.key, lease.id).await;
        lease.last_attempt_ms = self.shared.recorder.now_ms();
    }

    /// Renews a lease for a while and possibly revokes it.
    async fn hold(&mut self, lease: &mut Lease) {
        for _ in 0..self.rng.random_range(RENEWALS) {
            if !lease.has_key || !self.shared.is_running() || lease.reported_gone_ms.is_some() {
                break;
            }
            sleep(RENEW_INTERVAL).await;
            self.renew(lease).await;
        }
        if self.rng.random_bool(0.4) {
            lease.revoke_called_ms = Some(self.shared.recorder.now_ms());
            lease.revoked = self.client.revoke(lease.id).await.is_ok();
        }
    }

    /// Puts `key` with the lease, and returns whether the write was acknowledged.
    async fn attach_key(&self, key: &str, lease: i64) -> bool {
        let recorder = &self.shared.recorder;
        let value = format!("{key}-{lease:x}");
        let at_ms = recorder.now_ms();
        let called = recorder.tick();
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.clone().into(),
            lease,
            ..PutRequest::default()
        };
        let outcome = write_outcome(self.client.put(request).await.map(|response| response.header));
        let is_attached = matches!(outcome, Outcome::Done(_));
        let client = self.number;
        let key = key.to_owned();
        let action = Action::Put(value);
        recorder.record(Operation { client, key, action, outcome, called, returned: NEVER, at_ms });
        is_attached
    }

    /// Retries a renewal until it gets a response, the lease lapses or the load is stopped.
    async fn renew(&self, lease: &mut Lease) {
        let recorder = &self.shared.recorder;
        loop {
            let called_ms = recorder.now_ms();
            let result = timeout(RENEW_TIMEOUT, self.client.keep_alive(lease.id).renew()).await;
            lease.last_attempt_ms = recorder.now_ms();
            match result {
                Ok(Ok(ttl)) => {
                    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
                    return lease.renewals.push(Renewal { called_ms, ttl_ms });
                }
                Ok(Err(Error::NotFound { .. })) => {
                    lease.reported_gone_ms = Some(lease.last_attempt_ms);
                    return;
                }
                _ if lease.valid_until_ms() < lease.last_attempt_ms || !self.shared.is_running() => return,
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }
}
