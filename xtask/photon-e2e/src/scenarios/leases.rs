//! Leases and authenticated sessions on real clusters. A lease must expire if and only if it is no longer
//! renewed, and a client with a password must reauthenticate by itself.

use std::{
    collections::HashMap,
    ops::{Range, RangeInclusive},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chainfire_client::{Client, ClientConfig, Error, User, Watch, WatchRequest};
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, PutRequest, auth_client::AuthClient,
        lease_client::LeaseClient,
    },
    mvccpb::event::EventType,
};
use futures::{StreamExt as _, stream};
use nix::sys::signal::Signal;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{Run, print_note};
use crate::{
    budget,
    etcd::{Etcd, free_ports},
    trace::{DELAYED, Tracer, delay},
};

const NODES: usize = 3;
const LEASES: usize = 1_000;
/// The number of clients that the lease holders share.
const CLIENTS: usize = 8;
/// One lease in this many is kept alive.
const KEEP_ALIVE_ONE_IN: usize = 3;
const SESSION_TTL_S: i64 = 5;
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(30);
const KEY_PREFIX: &str = "sessions/";

/// The schedule of lease grants, renewals and leader kills.
#[derive(Debug, Clone)]
struct Schedule {
    /// The window in which all leases are granted.
    grant_window_ms: u64,
    ttls_s: RangeInclusive<i64>,
    /// How long the holders that renew their lease keep doing so.
    keep_alive_ms: Range<u64>,
    /// The time between leader kills. It exceeds half of every TTL, so that failovers extend no lease by more
    /// than one TTL.
    kill_interval: Duration,
    leader_kills: usize,
    /// The time from the start by which all leases must have expired.
    expiry_deadline: Duration,
}

const SHORT: Schedule = Schedule {
    grant_window_ms: 8_000,
    ttls_s: 2..=6,
    keep_alive_ms: 2_000..7_000,
    kill_interval: Duration::from_millis(3_500),
    leader_kills: 2,
    expiry_deadline: Duration::from_secs(40),
};
const LONG: Schedule = Schedule {
    grant_window_ms: 240_000,
    ttls_s: 2..=20,
    keep_alive_ms: 10_000..120_000,
    kill_interval: Duration::from_secs(25),
    leader_kills: 13,
    expiry_deadline: Duration::from_secs(480),
};
const STEADY: Schedule = Schedule { leader_kills: 0, ..SHORT };
/// The fsync latency of a spinning disk. It is long enough for more leases to expire during every sync.
const SLOW_SYNC: Duration = Duration::from_millis(30);

/// A lease with one key, as seen by its holder.
#[derive(Debug)]
struct HeldLease {
    key: String,
    ttl: Duration,
    /// The lease must not expire before this time.
    valid_until: Instant,
    /// When the grant or the last renewal attempt completed.
    last_renewal: Instant,
    was_kept_alive: bool,
}

/// A period without a leader.
#[derive(Debug, Clone, Copy)]
struct Outage {
    from: Instant,
    until: Instant,
}

/// Grants a thousand leases with random start times and TTLs, renews every third for a while, and kills
/// leaders meanwhile.
pub(super) async fn thousand_leases_expire_on_time(run: Run) -> Result<()> {
    run_schedule(&mut start(&run).await?, run.seed, SHORT).await
}

/// The long version, with longer TTLs and more leader kills.
pub(super) async fn thousand_leases_expire_on_time_for_six_minutes(run: Run) -> Result<()> {
    run_schedule(&mut start(&run).await?, run.seed, LONG).await
}

/// The leader must revoke expired leases on time, even though it always has more lease updates to commit.
pub(super) async fn leases_expire_on_time_on_slow_disks(run: Run) -> Result<()> {
    let mut cluster = start(&run).await?;
    let mut tracers = Vec::new();
    for process in cluster.processes() {
        tracers.push(Tracer::attach(process.pid(), &run.dir, &delay(SLOW_SYNC), "").await?);
    }
    run_schedule(&mut cluster, run.seed, STEADY).await?;
    for tracer in tracers {
        ensure!(tracer.detach()?.contains(DELAYED), "no sync was delayed on one of the nodes");
    }
    Ok(())
}

async fn start(run: &Run) -> Result<Etcd> {
    Etcd::start_chainfire(&run.dir, &free_ports(NODES)?).await
}

async fn run_schedule(cluster: &mut Etcd, seed: u64, schedule: Schedule) -> Result<()> {
    let client = cluster.client().await?;
    let range = KeyRange::prefix(KEY_PREFIX);
    let watch = client.watch(WatchRequest { range, from: 0, prev_kv: false }).await?;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(cluster.client().await?);
    }
    let mut rng = StdRng::seed_from_u64(seed);
    let mut holders = JoinSet::new();
    for (number, client) in (0..LEASES).zip(clients.iter().cycle()) {
        let rng = StdRng::seed_from_u64(rng.random());
        holders.spawn(hold_lease(client.clone(), schedule.clone(), number, rng));
    }
    let mut watcher = JoinSet::new();
    let grant_window = Duration::from_millis(schedule.grant_window_ms) + EXPIRY_DELAY_MAX;
    watcher.spawn(timeout(budget::deadline(schedule.expiry_deadline), collect_expiries(watch, grant_window)));
    let outages = kill_leaders(cluster, &client, &schedule).await?;
    let mut leases = Vec::new();
    while let Some(lease) = holders.join_next().await {
        leases.extend(lease?);
    }
    let expiries = watcher.join_next().await.context("the watch task is missing")??;
    let expiries = expiries.context("not all leases have expired")??;
    check_expiries(&leases, &outages, &expiries)
}

/// Grants a lease, attaches a key, and possibly renews it for a while. Returns `None` if the grant or the put
/// failed.
async fn hold_lease(client: Client, schedule: Schedule, number: usize, mut rng: StdRng) -> Option<HeldLease> {
    sleep(Duration::from_millis(rng.random_range(0..schedule.grant_window_ms))).await;
    let sent_at = Instant::now();
    let (id, ttl_s) = client.grant(rng.random_range(schedule.ttls_s)).await.ok()?;
    let key = format!("{KEY_PREFIX}{number}");
    let ttl = Duration::from_secs(ttl_s.try_into().ok()?);
    let put = PutRequest { key: key.clone().into(), lease: id, ..PutRequest::default() };
    client.put(put).await.ok()?;
    let was_kept_alive = number.is_multiple_of(KEEP_ALIVE_ONE_IN);
    let mut lease =
        HeldLease { key, ttl, valid_until: sent_at + ttl, last_renewal: Instant::now(), was_kept_alive };
    let keep_until = Instant::now() + Duration::from_millis(rng.random_range(schedule.keep_alive_ms));
    while was_kept_alive && Instant::now() < keep_until {
        let sent_at = Instant::now();
        let result = client.keep_alive(id).renew().await;
        lease.last_renewal = Instant::now();
        match result {
            Ok(ttl) => {
                lease.valid_until = sent_at + ttl;
                sleep(ttl / 3).await;
            }
            Err(Error::NotFound { .. }) => break,
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
    Some(lease)
}

/// Repeatedly kills and restarts the leader.
async fn kill_leaders(cluster: &mut Etcd, client: &Client, schedule: &Schedule) -> Result<Vec<Outage>> {
    let mut outages = Vec::new();
    for _ in 0..schedule.leader_kills {
        sleep(schedule.kill_interval).await;
        let from = Instant::now();
        let (node, _) = cluster.kill_leader().await?;
        while client.put(PutRequest { key: "probe".into(), ..PutRequest::default() }).await.is_err() {
            sleep(RETRY_DELAY).await;
        }
        outages.push(Outage { from, until: Instant::now() });
        cluster.start_node(node)?;
    }
    Ok(outages)
}

/// Returns the time at which the watch reported each key's deletion. Runs until `grant_window` has passed and
/// no key is left.
async fn collect_expiries(mut watch: Watch, grant_window: Duration) -> Result<HashMap<String, Instant>> {
    let mut live_keys = 0;
    let mut expiries = HashMap::new();
    let start = Instant::now();
    while live_keys > 0 || start.elapsed() < grant_window {
        for event in watch.next().await.context("the watch was closed")??.events {
            let is_delete = event.r#type() == EventType::Delete;
            live_keys += if is_delete { -1 } else { 1 };
            if is_delete && let Some(kv) = event.kv {
                expiries.insert(String::from_utf8_lossy(&kv.key).into_owned(), Instant::now());
            }
        }
    }
    Ok(expiries)
}

fn check_expiries(
    leases: &[HeldLease],
    outages: &[Outage],
    expiries: &HashMap<String, Instant>,
) -> Result<()> {
    let mut delays_ms = Vec::new();
    let mut failover_delays_ms = Vec::new();
    for lease in leases {
        let expired_at =
            *expiries.get(&lease.key).with_context(|| format!("the lease never expired: {lease:?}"))?;
        ensure!(
            expired_at >= lease.valid_until,
            "the lease expired {:?} too early: {lease:?}",
            lease.valid_until - expired_at
        );
        let due = lease.last_renewal + lease.ttl;
        let deadline = extend_deadline(due + EXPIRY_DELAY_MAX, lease.ttl, outages);
        let since_failover = outages
            .iter()
            .rev()
            .find(|outage| outage.until <= expired_at)
            .map(|outage| expired_at - outage.until);
        let lateness = (expired_at + EXPIRY_DELAY_MAX).saturating_duration_since(deadline);
        budget::time("expiry", lateness, EXPIRY_DELAY_MAX)
            .with_context(|| format!("{since_failover:?} after the last failover: {lease:?}"))?;
        let samples =
            if deadline == due + EXPIRY_DELAY_MAX { &mut delays_ms } else { &mut failover_delays_ms };
        samples.push(expired_at.saturating_duration_since(due).as_millis());
    }
    delays_ms.sort_unstable();
    let percentile = |percent: usize| {
        delays_ms
            .get(delays_ms.len() * percent / 100)
            .or_else(|| delays_ms.last())
            .copied()
            .unwrap_or_default()
    };
    let renewed_count = leases.iter().filter(|lease| lease.was_kept_alive).count();
    print_note(&format!(
        "{} leases, {renewed_count} kept alive for a while; {} leaders killed",
        leases.len(),
        outages.len()
    ));
    print_note(&format!(
        "{} expired late by: p50 {} ms, p99 {} ms, max {} ms",
        delays_ms.len(),
        percentile(50),
        percentile(99),
        percentile(100)
    ));
    let max_ms = failover_delays_ms.iter().max().copied().unwrap_or_default();
    print_note(&format!(
        "{} whose leader was killed expired late by at most {max_ms} ms",
        failover_delays_ms.len()
    ));
    ensure!(leases.len() > LEASES * 9 / 10, "only {} leases were granted", leases.len());
    Ok(())
}

/// Extends an expiry deadline for each outage, because a new leader may restart a lease's full TTL.
fn extend_deadline(deadline: Instant, ttl: Duration, outages: &[Outage]) -> Instant {
    let extend = |deadline: Instant, outage: &Outage| match outage.from <= deadline {
        true => deadline.max(outage.until + ttl + EXPIRY_DELAY_MAX),
        false => deadline,
    };
    outages.iter().fold(deadline, extend)
}

/// A single keep-alive stream to a follower, as etcd's clients use, keeps working when the leader is paused.
pub(super) async fn keep_alive_through_follower_survives_paused_leader(run: Run) -> Result<()> {
    let cluster = start(&run).await?;
    let leader = cluster.leader_index().await?;
    let urls = cluster.urls();
    let url = urls.get((leader + 1) % NODES).context("there is no follower")?;
    let mut leases = LeaseClient::new(cluster.credentials().endpoint(url)?.connect().await?);
    let LeaseGrantResponse { id, ttl, .. } =
        leases.lease_grant(LeaseGrantRequest { ttl: SESSION_TTL_S, id: 0 }).await?.into_inner();
    let ttl = Duration::from_secs(ttl.try_into()?);
    let requests = stream::unfold((), move |()| async move {
        sleep(ttl / 3).await;
        Some((LeaseKeepAliveRequest { id }, ()))
    });
    let mut responses = leases.lease_keep_alive(requests).await?.into_inner();
    responses.message().await?.context("the stream was closed")?;
    cluster.signal(leader, Signal::SIGSTOP)?;
    let paused_at = Instant::now();
    let mut latencies_ms = Vec::new();
    while paused_at.elapsed() < 3 * ttl {
        let sent_at = Instant::now();
        let response =
            timeout(ttl, responses.message()).await.context("the lease was not kept alive in time")?;
        ensure!(response?.context("the stream was closed")?.ttl > 0, "the lease has expired");
        latencies_ms.push(sent_at.elapsed().saturating_sub(ttl / 3).as_millis());
    }
    cluster.signal(leader, Signal::SIGCONT)?;
    print_note(&format!("keep-alive responses took {latencies_ms:?} ms"));
    Ok(())
}

/// etcd holds tokens only in memory, and rejects the watch only after it has accepted the stream.
pub(super) async fn watch_reauthenticates_after_etcd_restart(run: Run) -> Result<()> {
    let mut etcd = Etcd::start(&run.dir, 1, None).await?;
    enable_auth(&etcd).await?;
    let client = |name: &str| {
        let user = User { name: name.to_owned(), password: name.to_owned() };
        Client::new(ClientConfig { endpoints: etcd.urls(), user: Some(user), ..ClientConfig::default() })
    };
    // Separate clients have separate tokens, so the writer cannot refresh the watcher's.
    let watcher = client("root")?;
    let writer = client("root")?;
    let mut watch =
        watcher.watch(WatchRequest { range: KeyRange::prefix("a"), from: 0, prev_kv: false }).await?;
    put_and_expect_event(&writer, &mut watch, "a1").await?;
    etcd.crash().await?;
    put_and_expect_event(&writer, &mut watch, "a2").await
}

/// Puts `key` and checks that it is the watch's next event.
async fn put_and_expect_event(writer: &Client, watch: &mut Watch, key: &'static str) -> Result<()> {
    writer.put(PutRequest { key: key.into(), ..PutRequest::default() }).await?;
    let next_key = async {
        loop {
            let revision = watch.next().await.context("the watch was closed")??;
            if let Some(kv) = revision.events.into_iter().find_map(|event| event.kv) {
                return anyhow::Ok(kv.key);
            }
        }
    };
    let next_key = timeout(TIMEOUT, next_key).await.context("the watch delivered no event")??;
    ensure!(next_key == key, "the watch reported {next_key:?} instead of {key}");
    Ok(())
}

async fn enable_auth(etcd: &Etcd) -> Result<()> {
    let url = etcd.urls().into_iter().next().context("there is no node")?;
    let mut auth = AuthClient::new(etcd.credentials().endpoint(&url)?.connect().await?);
    let root = || "root".to_owned();
    auth.role_add(AuthRoleAddRequest { name: root() }).await?;
    let user = AuthUserAddRequest { name: root(), password: root(), ..AuthUserAddRequest::default() };
    auth.user_add(user).await?;
    auth.user_grant_role(AuthUserGrantRoleRequest { user: root(), role: root() }).await?;
    auth.auth_enable(AuthEnableRequest {}).await?;
    Ok(())
}
