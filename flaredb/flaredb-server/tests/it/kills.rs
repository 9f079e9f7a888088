//! Nodes killed with SIGKILL: acknowledged writes survive, and writes resume quickly.

use std::time::{Duration, Instant};

use flaredb_client::{Error, RdbClient, Swap};
use flaredb_proto::v1::NamespaceMode;
use futures::TryStreamExt as _;
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    cloud::{Cloud, create_namespace},
    processes::{Processes, leader_index},
};

const WRITERS: usize = 8;
const ROUNDS: usize = 3;
/// How long writes may pause. On two busy cores, eight consecutive failovers took 0.7 to 0.83 s each; the
/// rest is a margin for slower hosts.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Writes new records until `stop` is cancelled. Returns the acknowledged keys with their acknowledgement
/// times.
async fn write(client: RdbClient, writer: usize, stop: CancellationToken) -> Vec<(String, Instant)> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if stop.is_cancelled() {
            break;
        }
        let key = format!("{writer}/{number}");
        match client.cas_put("notes", key.clone(), key.clone(), 0).await {
            Ok(Swap::Done(_)) => acknowledged.push((key, Instant::now())),
            Ok(conflict) => panic!("{key} existed before it was written: {conflict:?}"),
            Err(Error::Indeterminate { .. } | Error::Unavailable { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
    acknowledged
}

fn longest_pause(acknowledged: &[(String, Instant)]) -> Duration {
    let mut times: Vec<Instant> = acknowledged.iter().map(|(_, time)| *time).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle host"]
async fn leader_kill_pauses_briefly_and_loses_no_write() {
    let cloud = Cloud::new();
    let mut processes = Processes::start(&cloud, |_| ());
    let client = cloud.client_for_endpoints(processes.endpoints());
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let stop = CancellationToken::new();
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(write(client.clone(), writer, stop.clone()));
    }
    for _round in 0..ROUNDS {
        sleep(Duration::from_millis(1_500)).await;
        let victim = leader_index(&client).await;
        processes.kill(victim).await;
        sleep(Duration::from_millis(2_500)).await;
        processes.restart(victim);
    }
    stop.cancel();
    let acknowledged = writers.join_all().await.concat();
    let records: Vec<_> = client.scan_prefix("notes", "").try_collect().await.unwrap();
    for (key, _) in &acknowledged {
        let position = records.binary_search_by(|record| record.key[..].cmp(key.as_bytes()));
        assert!(position.is_ok(), "{key} was acknowledged and is lost");
    }
    let pause = longest_pause(&acknowledged);
    println!("{} writes, longest pause {pause:?}", acknowledged.len());
    photon_testkit::budget::time("the longest pause of writes", pause, PAUSE_MAX);
}
