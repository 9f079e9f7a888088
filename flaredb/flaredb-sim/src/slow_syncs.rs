//! Liveness on slow disks: after the leader dies, another is elected in bounded time and keeps its term.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use flaredb_proto::v1::{KvPut, flare_request::Command};

use crate::{frontend::EVENTUAL, rng::SeededRng, run::write, world::World};

/// Sync latencies, each with the time in which writes must resume, in milliseconds.
const LIMITS_MS: [(u64, u64); 3] = [(200, 5_000), (500, 10_000), (800, 15_000)];
const FAST_SYNC_MS: u64 = 2;
/// Writes during which the new leader must keep its term.
const STEADY_WRITES: usize = 3;

/// Kills the leader of a healthy cluster while syncs are slow. Afterwards all nodes run again, with fast
/// disks.
pub(crate) fn check_failover(world: &mut World, rng: &mut SeededRng) -> Result<()> {
    let (sync_ms, limit_ms) = LIMITS_MS[rng.index(LIMITS_MS.len())];
    world.trace.record(format_args!("syncs take {sync_ms} ms"));
    // A node with a fast disk cannot tell from its own syncs how long its peers need.
    let has_fast_disks = rng.permille(400);
    for host in &world.hosts {
        let is_fast = has_fast_disks && rng.permille(400);
        host.disk().set_sync_ms(if is_fast { FAST_SYNC_MS } else { sync_ms });
    }
    let (leader, _) = world.leader().context("there is no leader")?;
    let slot = world.hosts.iter().position(|host| host.id == leader).context("the leader has no host")?;
    world.hosts[slot].crash(rng.permille(500))?;

    check_writes(world, limit_ms).with_context(|| format!("with syncs of {sync_ms} ms"))?;

    for host in &world.hosts {
        host.disk().set_write_ms_max(FAST_SYNC_MS);
    }
    world.hosts[slot].start()
}

fn check_writes(world: &mut World, limit_ms: u64) -> Result<()> {
    let put = Command::KvPut(KvPut {
        namespace_id: EVENTUAL.0,
        key: Bytes::from_static(b"slow"),
        value: Bytes::from_static(b"syncs"),
        ts: 1,
        origin: 1,
    });
    let started_ms = world.now_ms;
    write(world, &put)?;
    let outage_ms = world.now_ms - started_ms;
    world.trace.record(format_args!("writes resumed after {outage_ms} ms"));
    ensure!(outage_ms <= limit_ms, "writes resumed after {outage_ms} ms; the limit is {limit_ms} ms");

    let initial = leader_and_term(world);
    for _ in 0..STEADY_WRITES {
        write(world, &put)?;
    }
    let current = leader_and_term(world);
    ensure!(current == initial, "leader and term changed from {initial:?} to {current:?} without a fault");
    Ok(())
}

fn leader_and_term(world: &World) -> Option<(u64, u64)> {
    world.leader().map(|(id, leader)| (id, leader.group.status().term))
}
