//! A service's records move from ChainFire to FlareDB, and back, while it reads, writes and watches.

mod balancing;
mod closed;
pub(crate) mod crash_point;
mod dns;
mod faults;
mod instances;
mod kills;
mod networks;
mod objects;
mod offline;
mod operator;
mod pauses;
mod refusals;
mod service;
mod speed;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use chainfire_client::Client;
use flaredb_proto::v1::LeaveRequest;
use futures::future::try_join_all;
use metadata_store::{
    Backend, Commit, MetadataStore, Namespace, SERVICES, Write,
    migrate::{Migration, Phase},
};
use tokio::{task::JoinSet, time::timeout};

use self::service::Service;
pub(super) use self::{
    balancing::load_balancers_move_from_chainfire_to_flaredb_under_load,
    closed::{
        closed_move_ends_or_is_taken_back_whatever_chainfire_has_forgotten,
        move_that_fails_when_chainfire_is_closed_lets_the_service_go_on,
    },
    dns::flashdns_answers_and_is_edited_while_its_zones_move,
    faults::records_move_and_go_back_whatever_breaks,
    instances::instances_move_from_chainfire_to_flaredb_under_load,
    kills::migrator_is_killed_at_every_step_and_another_one_goes_on,
    networks::networks_move_from_chainfire_to_flaredb_under_load,
    objects::objects_move_from_chainfire_to_flaredb_while_they_are_written,
    offline::{flashdns_refuses_each_backend_until_offline_copy, offline_copy_covers_every_pair_of_backends},
    pauses::paused_move_goes_on_although_chainfire_has_compacted,
    refusals::{plans_write_nothing_and_moves_refuse_what_is_in_their_way, records_move_from_etcd_and_back},
    speed::hundred_thousand_records_move_beside_a_mirror_of_etcdctls,
};
use super::{Run, prefixes::NAMES, say};
use crate::{
    cloud::{Cloud, Layout},
    etcd::{Etcd, free_ports},
    wait::Timeout,
};

/// How long a phase may take to come.
const PHASE_AT_MOST: Duration = Duration::from_secs(60);
/// Records that are there before, and writes between two steps.
const RECORDS: usize = 1_000;
const BATCH: usize = 100;
const WRITES: u64 = 300;

/// Both clusters, and the certificates of all five services.
struct House {
    folder: PathBuf,
    cloud: Cloud,
    keys: Etcd,
}

impl House {
    async fn start(folder: &Path, nodes: usize) -> Result<House> {
        let layout = Layout { dns: false, services: NAMES, nodes, ..Layout::default() };
        let cloud = Cloud::start(&folder.join("flaredb"), layout).await?;
        let keys = Etcd::start_chainfire(folder, &free_ports(nodes)?).await?;
        Ok(House { folder: folder.to_owned(), cloud, keys })
    }

    /// As a service opens it that is configured for ChainFire.
    async fn store(&self, namespace: Namespace) -> Result<Arc<dyn MetadataStore>> {
        self.cloud.store_at(Backend::Chainfire, self.keys.urls(), namespace).await
    }

    /// The step of a way back that is taken once the phase allows it, at a time when it may not do so any more.
    async fn leave(&self, namespace: Namespace) -> Result<()> {
        let database = self.cloud.rdb().await?;
        let known = database.namespaces().describe(namespace.name).await?;
        let request = LeaveRequest {
            namespace: known.name,
            epoch: known.r#move.map_or(0, |known| known.epoch),
            endpoints: self.keys.urls(),
        };
        database.moves().leave(request).await?;
        Ok(())
    }

    async fn migration(&self, namespace: Namespace) -> Result<Migration> {
        let target = (self.cloud.rdb().await?, self.cloud.database_urls());
        Ok(Migration::new(namespace, (self.keys.client().await?, self.keys.urls()), target))
    }
}

/// Each service moves on its own, under load: to FlareDB, back, to FlareDB again, for good.
pub(super) async fn records_move_while_their_service_writes(run: Run) -> Result<()> {
    let (house, mut pauses) = (House::start(&run.folder, 3).await?, Vec::new());
    for namespace in SERVICES {
        let moved = moved(&house, namespace, run.seed).await;
        pauses.extend(moved.with_context(|| format!("moving {}", namespace.name))?);
    }
    pauses.sort();
    let at = |part: usize| pauses.get((pauses.len() - 1) * part / 100).map_or(0, Duration::as_millis);
    say(&format!(
        "{} times another cluster took over; writes waited for that {} ms at most in half of them, and {} ms in the worst",
        pauses.len(),
        at(50),
        at(100)
    ));
    Ok(())
}

/// Returns how long the longest write waited for each of the cut-overs.
async fn moved(house: &House, namespace: Namespace, seed: u64) -> Result<[Duration; 3]> {
    let store = house.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(house, namespace, seed).await?;
    service.run_on(WRITES).await?;
    // What came before is not of the move.
    service.waits();
    let mut migrator = start(house.migration(namespace).await?);
    let looking = house.migration(namespace).await?;
    until(&looking, Phase::Moved, &mut migrator).await?;
    service.run_on(WRITES).await?;
    let there = service.waits();
    looking.roll_back().await?;
    ensure!(ended(&mut migrator).await? == Phase::Untouched, "the migrator went on after the way back");
    service.run_on(WRITES).await?;
    let back = service.waits();
    let mut migrator = start(house.migration(namespace).await?);
    until(&looking, Phase::Moved, &mut migrator).await?;
    service.run_on(WRITES).await?;
    let again = service.waits();
    looking.complete().await?;
    ensure!(ended(&mut migrator).await? == Phase::Completed, "the move was not completed");
    service.run_on(WRITES).await?;
    let seen = service.end().await?;
    // The way back is told as history that is no more; each follower lists once more for it.
    ensure!(seen.lists == 2, "the records were listed {} times", seen.lists);
    say(&format!(
        "{}: {} writes; the longest waited {} ms on the way there, {} ms on the way back, {} ms there again",
        namespace.name,
        seen.writes,
        there.longest.as_millis(),
        back.longest.as_millis(),
        again.longest.as_millis()
    ));
    only_the_gate_is_left(&house.keys.client().await?, namespace).await?;
    Ok([there.longest, back.longest, again.longest])
}

/// One operator has seen that the records can go back, and lets them, when another one has just ended that.
pub(super) async fn records_go_back_although_the_way_was_ended_meanwhile(run: Run) -> Result<()> {
    let (house, namespace) = (House::start(&run.folder, 1).await?, SERVICES[0]);
    let store = house.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let migration = house.migration(namespace).await?;
    let mut migrator = start(house.migration(namespace).await?);
    until(&migration, Phase::Moved, &mut migrator).await?;
    let new = format!("{}new", namespace.prefix);
    store.create(&new, "{}".into()).await?;
    migration.complete().await?;
    ended(&mut migrator).await?;
    only_the_gate_is_left(&house.keys.client().await?, namespace).await?;
    house.leave(namespace).await?;
    ensure!(migration.roll_back().await? == Phase::Untouched, "the records did not go back");
    let (status, records) = (migration.status().await?, u64::try_from(RECORDS)? + 1);
    ensure!(status.source_records == records, "{} records came back of {records}", status.source_records);
    store.fetch(&new).await?;
    Ok(())
}

/// Creates so many records with values of so many bytes.
async fn fill(store: &dyn MetadataStore, namespace: Namespace, records: usize, bytes: usize) -> Result<()> {
    let value = Bytes::from(format!("{{\"filling\":\"{}\"}}", "x".repeat(bytes.saturating_sub(14))));
    let batch = async |first: usize| {
        let put =
            |number| Write::Put { key: format!("{}old/{number:06}", namespace.prefix), value: value.clone() };
        let writes = (first..(first + BATCH).min(records)).map(put).collect();
        store.commit(Commit { writes, ..Commit::default() }).await
    };
    let firsts: Vec<_> = (0..records).step_by(BATCH).collect();
    for firsts in firsts.chunks(8) {
        try_join_all(firsts.iter().map(|first| batch(*first))).await?;
    }
    Ok(())
}

fn start(migration: Migration) -> JoinSet<Result<Phase>> {
    let mut migrator = JoinSet::new();
    migrator.spawn(async move { Ok(migration.run().await?) });
    migrator
}

async fn ended(migrator: &mut JoinSet<Result<Phase>>) -> Result<Phase> {
    let ended = timeout(PHASE_AT_MOST, migrator.join_next()).await.context("the migrator does not end")?;
    ended.context("there is no migrator")??
}

async fn until(looking: &Migration, wanted: Phase, migrator: &mut JoinSet<Result<Phase>>) -> Result<()> {
    let patience = Timeout::new("the next phase", PHASE_AT_MOST);
    while looking.phase().await? != wanted {
        if let Some(ended) = migrator.try_join_next() {
            bail!("the migrator ended: {:?}", ended?);
        }
        patience.look_again().await?;
    }
    Ok(())
}

async fn only_the_gate_is_left(client: &Client, namespace: Namespace) -> Result<()> {
    use chainfire_proto::{KeyRange, etcdserverpb::RangeRequest};
    let (key, range_end) = KeyRange::prefix(namespace.prefix.as_bytes().to_vec()).into_request();
    let left = client.range(RangeRequest { key, range_end, ..RangeRequest::default() }).await?.kvs;
    let keys: Vec<_> = left.iter().map(|record| String::from_utf8_lossy(&record.key).into_owned()).collect();
    ensure!(
        keys == [format!("{}{}", namespace.prefix, chainfire_proto::GATE)],
        "ChainFire still has {keys:?}"
    );
    Ok(())
}
