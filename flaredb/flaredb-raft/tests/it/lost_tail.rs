//! Voters whose log ends in a torn or damaged batch.

use std::{fs, time::Duration};

use flaredb_raft::Role;
use tokio::time::timeout;

use crate::cluster::{Cluster, wait_for};

/// Long enough for two voters to elect a leader.
const ELECTION_WINDOW: Duration = Duration::from_secs(2);

/// Stops a node and edits its only log file.
async fn stop_and_edit(cluster: &mut Cluster, id: u64, edit: impl FnOnce(&mut Vec<u8>)) {
    let path = cluster.kill_and_get_config(id).await.dir.join("log/0000000000000001.raftlog");
    let mut bytes = fs::read(&path).unwrap();
    edit(&mut bytes);
    fs::write(path, bytes).unwrap();
}

async fn wait_for_recovery(cluster: &Cluster, id: u64) {
    wait_for("the tail is recovered", async || (!cluster.group(id).is_recovering_tail()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn voter_with_a_damaged_tail_does_not_elect_a_lagging_voter() {
    let mut cluster = Cluster::start(1..=3).await;
    cluster.wait_for_convergence().await;
    let leader = cluster.leader().await;
    let damaged = leader % 3 + 1;
    let lagging = damaged % 3 + 1;
    cluster.kill(lagging).await;
    cluster.propose("precious").await.unwrap();
    cluster.kill(leader).await;
    stop_and_edit(&mut cluster, damaged, |bytes| {
        let offset = bytes.windows(8).position(|window| window == b"precious").unwrap();
        bytes[offset..].fill(0);
    })
    .await;

    // The second start finds a well-formed log, and must still remember the loss.
    cluster.restart(damaged).await;
    cluster.kill(damaged).await;
    cluster.restart(damaged).await;
    cluster.restart(lagging).await;
    let is_leader = |id| cluster.group(id).status().role == Role::Leader;
    let election = wait_for("a leader", async || (is_leader(damaged) || is_leader(lagging)).then_some(()));
    assert!(timeout(ELECTION_WINDOW, election).await.is_err(), "a leader without the write was elected");

    cluster.restart(leader).await;
    assert_eq!(cluster.wait_for_convergence().await, ["precious"]);
    wait_for_recovery(&cluster, damaged).await;
    cluster.kill(leader).await;
    cluster.propose("after").await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn cluster_recovers_from_torn_writes_on_all_voters() {
    let mut cluster = Cluster::start(1..=3).await;
    cluster.propose("before").await.unwrap();
    cluster.wait_for_convergence().await;
    for id in 1..=3 {
        stop_and_edit(&mut cluster, id, |bytes| bytes.extend_from_slice(b"half a batch")).await;
    }

    cluster.restart(1).await;
    assert!(cluster.group(1).is_recovering_tail());
    cluster.restart(2).await;
    cluster.restart(3).await;

    cluster.propose("after").await.unwrap();
    assert_eq!(cluster.wait_for_convergence().await, ["before", "after"]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn torn_voter_rejoins_through_the_leader_while_another_is_down() {
    let mut cluster = Cluster::start(1..=5).await;
    cluster.wait_for_convergence().await;
    cluster.kill(5).await;
    stop_and_edit(&mut cluster, 4, |bytes| bytes.extend_from_slice(b"half a batch")).await;

    cluster.restart(4).await;

    wait_for_recovery(&cluster, 4).await;
    cluster.shutdown().await;
}
