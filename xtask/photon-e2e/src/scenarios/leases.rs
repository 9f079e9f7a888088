//! Leases and the sessions of users on real clusters: each lease ends when nobody keeps it alive any more, and no other one
//! does; who has a password stays who they are.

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

use super::{Run, say};
use crate::{
    budget,
    etcd::{Etcd, free_ports},
    trace::{DELAYED, Tracer, delay},
};

const NODES: usize = 3;
const LEASES: usize = 1_000;
/// Their holders share so many clients.
const CLIENTS: usize = 8;
/// Of so many, one is kept alive.
const KEPT: usize = 3;
/// The time of a session's lease.
const SESSION_S: i64 = 5;
/// An end may be so late.
const LATE_AT_MOST: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(30);
const FOLDER: &str = "sessions/";

/// What happens to the leases.
#[derive(Debug, Clone)]
struct Course {
    /// All begin within so many milliseconds.
    beginnings_ms: u64,
    ttls_s: RangeInclusive<i64>,
    /// For so many milliseconds, those that are kept alive are.
    kept_ms: Range<u64>,
    /// The leader is killed so long after the one before. Longer than half of any lease's time, so that none is given more
    /// than once the time that it had.
    leaders_live: Duration,
    leaders: usize,
    /// When all must have ended, from the start on.
    all_ended: Duration,
}

const SHORT: Course = Course {
    beginnings_ms: 8_000,
    ttls_s: 2..=6,
    kept_ms: 2_000..7_000,
    leaders_live: Duration::from_millis(3_500),
    leaders: 2,
    all_ended: Duration::from_secs(40),
};
const LONG: Course = Course {
    beginnings_ms: 240_000,
    ttls_s: 2..=20,
    kept_ms: 10_000..120_000,
    leaders_live: Duration::from_secs(25),
    leaders: 13,
    all_ended: Duration::from_secs(480),
};
const STEADY: Course = Course { leaders: 0, ..SHORT };
/// A sync of a disk that spins. More leases fall due meanwhile, whenever it begins.
const SLOW_SYNC: Duration = Duration::from_millis(30);

/// A lease with one key, as its holder knows it.
#[derive(Debug)]
struct Held {
    key: String,
    ttl: Duration,
    /// It must be there until then.
    promised: Instant,
    /// Nobody has kept it alive since.
    left: Instant,
    was_kept: bool,
}

/// While nobody led.
#[derive(Debug, Clone, Copy)]
struct Loss {
    from: Instant,
    until: Instant,
}

/// A thousand leases of random times, every third kept alive for a while, others beginning all the while, and leaders
/// killed.
pub(super) async fn thousand_leases_end_in_time_and_none_that_is_kept_alive(run: Run) -> Result<()> {
    leases_end_in_time(&mut start(&run).await?, run.seed, SHORT).await
}

/// The same for six minutes, with longer times.
pub(super) async fn sessions_of_a_thousand_holders_end_in_time_for_six_minutes(run: Run) -> Result<()> {
    leases_end_in_time(&mut start(&run).await?, run.seed, LONG).await
}

/// The leader always has more to say about the leases that run out, and ends those that are over all the same.
pub(super) async fn leases_end_in_time_on_slow_disks(run: Run) -> Result<()> {
    let mut cluster = start(&run).await?;
    let mut tracers = Vec::new();
    for process in cluster.processes() {
        tracers.push(Tracer::attach(process.pid(), &run.folder, &delay(SLOW_SYNC), "").await?);
    }
    leases_end_in_time(&mut cluster, run.seed, STEADY).await?;
    for tracer in tracers {
        ensure!(tracer.detach()?.contains(DELAYED), "no sync of a node was slow");
    }
    Ok(())
}

async fn start(run: &Run) -> Result<Etcd> {
    Etcd::start_chainfire(&run.folder, &free_ports(NODES)?).await
}

async fn leases_end_in_time(cluster: &mut Etcd, seed: u64, course: Course) -> Result<()> {
    let client = cluster.client().await?;
    let range = KeyRange::prefix(FOLDER);
    let watch = client.watch(WatchRequest { range, from: 0, prev_kv: false }).await?;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(cluster.client().await?);
    }
    let mut random = StdRng::seed_from_u64(seed);
    let mut holders = JoinSet::new();
    for (number, client) in (0..LEASES).zip(clients.iter().cycle()) {
        let random = StdRng::seed_from_u64(random.random());
        holders.spawn(hold(client.clone(), course.clone(), number, random));
    }
    let mut ends = JoinSet::new();
    let beginnings = Duration::from_millis(course.beginnings_ms) + LATE_AT_MOST;
    ends.spawn(timeout(budget::deadline(course.all_ended), ends_of(watch, beginnings)));
    let losses = lose_leaders(cluster, &client, &course).await?;
    let mut leases = Vec::new();
    while let Some(held) = holders.join_next().await {
        leases.extend(held?);
    }
    let ended = ends.join_next().await.context("nobody has watched")??;
    let ended = ended.context("not all leases have expired")??;
    judge(&leases, &losses, &ended)
}

/// A lease from its grant until its holder lets go of it; `None`: it has no key for certain.
async fn hold(client: Client, course: Course, number: usize, mut random: StdRng) -> Option<Held> {
    sleep(Duration::from_millis(random.random_range(0..course.beginnings_ms))).await;
    let asked = Instant::now();
    let (id, ttl_s) = client.grant(random.random_range(course.ttls_s)).await.ok()?;
    let (key, ttl) = (format!("{FOLDER}{number}"), Duration::from_secs(ttl_s.try_into().ok()?));
    let put = PutRequest { key: key.clone().into(), lease: id, ..PutRequest::default() };
    client.put(put).await.ok()?;
    let was_kept = number.is_multiple_of(KEPT);
    let mut held = Held { key, ttl, promised: asked + ttl, left: Instant::now(), was_kept };
    let keep_until = Instant::now() + Duration::from_millis(random.random_range(course.kept_ms));
    while was_kept && Instant::now() < keep_until {
        let asked = Instant::now();
        let renewed = client.keep_alive(id).renew().await;
        held.left = Instant::now();
        match renewed {
            Ok(ttl) => {
                held.promised = asked + ttl;
                sleep(ttl / 3).await;
            }
            Err(Error::NotFound { .. }) => break,
            Err(_) => sleep(PAUSE).await,
        }
    }
    Some(held)
}

/// Kills one leader after the other, and starts each again.
async fn lose_leaders(cluster: &mut Etcd, client: &Client, course: &Course) -> Result<Vec<Loss>> {
    let mut losses = Vec::new();
    for _ in 0..course.leaders {
        sleep(course.leaders_live).await;
        let from = Instant::now();
        let (node, _) = cluster.kill_leader().await?;
        while client.put(PutRequest { key: "probe".into(), ..PutRequest::default() }).await.is_err() {
            sleep(PAUSE).await;
        }
        losses.push(Loss { from, until: Instant::now() });
        cluster.start_node(node)?;
    }
    Ok(losses)
}

/// When each key's end was told, once all keys have gone that were there; the last one comes within `beginnings`.
async fn ends_of(mut watch: Watch, beginnings: Duration) -> Result<HashMap<String, Instant>> {
    let (mut there, mut ended) = (0, HashMap::new());
    let begun = Instant::now();
    while there > 0 || begun.elapsed() < beginnings {
        for event in watch.next().await.context("the watch has ended")??.events {
            let is_end = event.r#type() == EventType::Delete;
            there += if is_end { -1 } else { 1 };
            if is_end && let Some(kv) = event.kv {
                ended.insert(String::from_utf8_lossy(&kv.key).into_owned(), Instant::now());
            }
        }
    }
    Ok(ended)
}

fn judge(leases: &[Held], losses: &[Loss], ended: &HashMap<String, Instant>) -> Result<()> {
    let (mut late, mut with_a_loss) = (Vec::new(), Vec::new());
    for held in leases {
        let end = *ended.get(&held.key).with_context(|| format!("it never ended: {held:?}"))?;
        ensure!(end >= held.promised, "it ended {:?} too early: {held:?}", held.promised - end);
        let over = held.left + held.ttl;
        let by = latest_end(over + LATE_AT_MOST, held.ttl, losses);
        let led_for = losses.iter().rev().find(|loss| loss.until <= end).map(|loss| end - loss.until);
        let lateness = (end + LATE_AT_MOST).saturating_duration_since(by);
        budget::time("expiry", lateness, LATE_AT_MOST)
            .with_context(|| format!("under a leader of {led_for:?}: {held:?}"))?;
        let ends = if by == over + LATE_AT_MOST { &mut late } else { &mut with_a_loss };
        ends.push(end.saturating_duration_since(over).as_millis());
    }
    late.sort_unstable();
    let at =
        |part: usize| late.get(late.len() * part / 100).or_else(|| late.last()).copied().unwrap_or_default();
    let kept = leases.iter().filter(|held| held.was_kept).count();
    say(&format!("{} leases, {kept} kept alive for a while; {} leaders killed", leases.len(), losses.len()));
    say(&format!("{} ended late by: p50 {} ms, p99 {} ms, most {} ms", late.len(), at(50), at(99), at(100)));
    let most = with_a_loss.iter().max().copied().unwrap_or_default();
    say(&format!("{} whose leader was killed ended late by at most {most} ms", with_a_loss.len()));
    ensure!(leases.len() > LEASES * 9 / 10, "only {} leases have begun", leases.len());
    Ok(())
}

/// Whoever leads next gives a lease at most its whole time again.
fn latest_end(by: Instant, ttl: Duration, losses: &[Loss]) -> Instant {
    let later = |by: Instant, loss: &Loss| match loss.from <= by {
        true => by.max(loss.until + ttl + LATE_AT_MOST),
        false => by,
    };
    losses.iter().fold(by, later)
}

/// A session as etcd's own clients have it, with one stream to one node, goes on when the leader behind that node is stopped
/// and never answers.
pub(super) async fn leases_are_kept_through_a_follower_whose_leader_is_stopped(run: Run) -> Result<()> {
    let cluster = start(&run).await?;
    let leader = cluster.leading().await?;
    let urls = cluster.urls();
    let url = urls.get((leader + 1) % NODES).context("there is no follower")?;
    let mut leases = LeaseClient::new(cluster.credentials().endpoint(url)?.connect().await?);
    let LeaseGrantResponse { id, ttl, .. } =
        leases.lease_grant(LeaseGrantRequest { ttl: SESSION_S, id: 0 }).await?.into_inner();
    let ttl = Duration::from_secs(ttl.try_into()?);
    let requests = stream::unfold((), move |()| async move {
        sleep(ttl / 3).await;
        Some((LeaseKeepAliveRequest { id }, ()))
    });
    let mut answers = leases.lease_keep_alive(requests).await?.into_inner();
    answers.message().await?.context("the stream has ended")?;
    cluster.signal(leader, Signal::SIGSTOP)?;
    let (stopped, mut kept) = (Instant::now(), Vec::new());
    while stopped.elapsed() < 3 * ttl {
        let asked = Instant::now();
        let answer = timeout(ttl, answers.message()).await.context("the lease was not kept alive in time")?;
        ensure!(answer?.context("the stream has ended")?.ttl > 0, "the lease has ended");
        kept.push(asked.elapsed().saturating_sub(ttl / 3).as_millis());
    }
    cluster.signal(leader, Signal::SIGCONT)?;
    say(&format!("answers came after {kept:?} ms"));
    Ok(())
}

/// etcd keeps tokens in its memory, and refuses the watch only after it has taken the call.
pub(super) async fn watch_with_a_password_goes_on_when_etcd_has_forgotten_the_token(run: Run) -> Result<()> {
    let mut etcd = Etcd::start(&run.folder, 1, None).await?;
    ask_for_passwords(&etcd).await?;
    let client = |name: &str| {
        let user = User { name: name.to_owned(), password: name.to_owned() };
        Client::new(ClientConfig { endpoints: etcd.urls(), user: Some(user), ..ClientConfig::default() })
    };
    // Each has a token of its own, so that none gets another one for the other.
    let (watcher, writer) = (client("root")?, client("root")?);
    let mut watch =
        watcher.watch(WatchRequest { range: KeyRange::prefix("a"), from: 0, prev_kv: false }).await?;
    tells(&writer, &mut watch, "a1").await?;
    etcd.crash().await?;
    tells(&writer, &mut watch, "a2").await
}

/// That a watch tells of a new key next.
async fn tells(writer: &Client, watch: &mut Watch, key: &'static str) -> Result<()> {
    writer.put(PutRequest { key: key.into(), ..PutRequest::default() }).await?;
    let seen = async {
        loop {
            let revision = watch.next().await.context("the watch has ended")??;
            if let Some(kv) = revision.events.into_iter().find_map(|event| event.kv) {
                return anyhow::Ok(kv.key);
            }
        }
    };
    let seen = timeout(TIMEOUT, seen).await.context("the watch is silent")??;
    ensure!(seen == key, "the watch told of {seen:?} and not of {key}");
    Ok(())
}

async fn ask_for_passwords(etcd: &Etcd) -> Result<()> {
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
