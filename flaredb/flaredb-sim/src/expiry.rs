//! Records that expire: each node runs the product's timer on a clock that jumps, and a client writes records.
//!
//! The client never deletes, so every deletion in its namespace is an expiry. None may come sooner after its
//! write than the record's time to live, measured by the world's clock.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use flaredb_engine::{EventLimits, ExpiryTimer, NamespaceId, Region, RevisionEvents, ScanRange};
use flaredb_proto::v1::{CasCommit, ExpiringCommit, Write, write::Op};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    frontend::{ClientRequest, ClientResponse, Frontend},
    host::CLOCK_RATE_MAX,
    net::Net,
    rng::SeededRng,
    world::World,
};

pub(crate) const EXPIRING: NamespaceId = NamespaceId(3);
pub(crate) const NAME: &str = "expiring";

const KEYS: u64 = 64;
const SHORT_TTL_MS_MAX: u64 = 4_000;
/// Outlasts every run, but not every jump of a clock.
const LONG_TTL_MS: u64 = 3_600_000;
/// The longest short time to live on the slowest clock, and the timer's delay.
const DRAIN_MS: u64 = 6_500;
const JUMP_MS_MIN: u64 = 6_000;
const JUMP_MS_MAX: u64 = 2 * LONG_TTL_MS;

/// Proposes the timer's commands while the node leads, as the server does.
pub(crate) async fn run_timer(frontend: Frontend, mut rng: SeededRng) {
    let mut timer = ExpiryTimer::new(rng.next());
    let started = Instant::now();
    let mut offset = Duration::from_millis(rng.below(JUMP_MS_MAX));
    loop {
        sleep(ExpiryTimer::PERIOD).await;
        let jump = Duration::from_millis(rng.between(JUMP_MS_MIN, JUMP_MS_MAX));
        match rng.below(100) {
            0..4 => offset += jump,
            4..6 => offset = offset.saturating_sub(jump),
            _ => {}
        }
        while frontend.group.leads() {
            let Some(command) = timer.next_command(&frontend.state, || started.elapsed() + offset) else {
                break;
            };
            if frontend.group.propose(command).await.is_err() {
                break;
            }
        }
    }
}

/// Writes short-lived, long-lived and permanent records until `stop` is cancelled.
pub(crate) async fn run_client(net: Net, nodes: u64, mut rng: SeededRng, stop: CancellationToken) {
    let mut node = 1;
    let mut number = 0;
    while !stop.is_cancelled() {
        sleep(Duration::from_millis(rng.between(1, 120))).await;
        number += 1;
        let ttl_ms = match rng.below(10) {
            0 => 0,
            1 => LONG_TTL_MS,
            _ => rng.between(1, SHORT_TTL_MS_MAX),
        };
        let key = Bytes::from(format!("e{}", rng.below(KEYS)));
        let writes = vec![Write { key, op: Some(Op::Put(format!("{ttl_ms}/{number}").into())) }];
        let commit = CasCommit { namespace_id: EXPIRING.0, writes, ..CasCommit::default() };
        let request = ClientRequest::Expiring(ExpiringCommit { commit: Some(commit), ttls_ms: vec![ttl_ms] });
        node = match timeout(Duration::from_millis(500), net.send_request(node, request)).await {
            Ok(Ok(ClientResponse::Done(_))) => node,
            Ok(Ok(ClientResponse::NotLeader(Some(leader)))) => leader,
            _ => rng.between(1, nodes),
        };
    }
}

/// The time at which any replica first had each revision.
#[derive(Debug, Default)]
pub(crate) struct RevisionTimes(BTreeMap<u64, u64>);

impl RevisionTimes {
    pub(crate) fn observe(&mut self, state: &Region, now_ms: u64) {
        let revision = state.namespace(NAME).map_or(0, |info| info.revision);
        if self.0.last_key_value().is_none_or(|(last, _)| *last < revision) {
            self.0.insert(revision, now_ms);
        }
    }

    fn time_ms(&self, revision: u64) -> Result<u64> {
        Ok(*self.0.range(revision..).next().context("a revision was never observed")?.1)
    }
}

/// Checks, after the faults, that all short-lived records expire, and that no record expired early.
pub(crate) fn check(world: &mut World) -> Result<()> {
    // A jump of the clock costs the round in which it happens.
    let is_drained = world.run_until(2 * DRAIN_MS, |world| {
        world.leader().is_some_and(|(_, leader)| !has_short_lived_records(&leader.state))
    });
    let (_, leader) = world.leader().context("there is no leader")?;
    let mut ttls_ms = BTreeMap::new();
    for RevisionEvents { revision, events } in read_history(&leader.state)? {
        for event in events {
            if let Some(value) = event.value {
                ttls_ms.insert(revision, ttl_of(&value));
                continue;
            }
            let ttl_ms = *ttls_ms.get(&event.previous_version).context("a deletion follows no write")?;
            let age_ms =
                world.expiry_times.time_ms(revision)? - world.expiry_times.time_ms(event.previous_version)?;
            ensure!(ttl_ms > 0, "revision {revision} deletes the permanent record {:?}", event.key);
            if age_ms * CLOCK_RATE_MAX < ttl_ms * 1_000 {
                bail!("{:?} expired after {age_ms} ms, with a time to live of {ttl_ms} ms", event.key);
            }
        }
    }
    ensure!(is_drained || !world.checker.has_no_findings(), "records have not expired without faults");
    Ok(())
}

fn ttl_of(value: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(value);
    text.split('/').next().and_then(|ttl_ms| ttl_ms.parse().ok()).unwrap_or_default()
}

fn has_short_lived_records(state: &Region) -> bool {
    let Ok(page) = state.scan(EXPIRING, ScanRange::default()) else { return true };
    page.records.iter().any(|record| (1..=SHORT_TTL_MS_MAX).contains(&ttl_of(&record.value)))
}

fn read_history(state: &Region) -> Result<Vec<RevisionEvents>> {
    let mut revisions: Vec<RevisionEvents> = Vec::new();
    loop {
        let from = revisions.last().map_or(1, |last| last.revision + 1);
        let batch =
            state.events(EXPIRING, b"", from, EventLimits { revisions_max: 256, bytes_max: 1 << 20 })?;
        if batch.revisions.is_empty() {
            return Ok(revisions);
        }
        revisions.extend(batch.revisions);
    }
}
